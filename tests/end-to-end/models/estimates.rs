//! What `reservations: estimate` admits and charges, beside the worst case.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Mesh};
use serde_json::{Value, json};

use super::{CHAT, MESSAGES, RESPONSES, audited, chat, entry, merged, settled, start, stream};

/// Answers with the request's `metadata`: a response, or a stream's events, after which it hangs.
pub fn scripted(request: &Received, reply: &mut Reply) {
    match &request.json()["metadata"] {
        Value::Array(events) => {
            stream(reply, events);
            reply.wait_for_close();
        }
        Value::Null => reply.json(&json!({ "usage": { "input_tokens": 10, "output_tokens": 5 } })),
        response => reply.json(response),
    }
}

/// The mesh.yaml for a provider of both APIs. The prices of `large` are five times those of `m`.
pub fn settings(server: &Scripted, reservations: &str) -> Value {
    let keys = json!({
        "prices": {
            "m": { "input": 1, "cached_input": 0.1, "output": 5 },
            "large": { "input": 5, "output": 25 },
        },
        "features": { "tools=web_search*": { "fee": 0.01 }, "web_search_options": { "fee": 0.01 } },
    });
    let anthropic = merged(keys.clone(), &json!({ "api": "anthropic" }));
    let providers = json!({ "o": entry(server, &keys), "a": entry(server, &anthropic) });
    json!({ "reservations": reservations, "providers": providers })
}

pub fn cost_micros(mesh: &Mesh, answer: &Answer) -> u64 {
    assert_eq!(answer.status, 200, "{}", answer.text());
    let event = audited(mesh, answer);
    event["processing"]["inference"]["cost_micros"]
        .as_u64()
        .unwrap()
}

/// Reads a stream's first event and leaves. Returns the tokens and millionths that this cost.
fn interrupt(mesh: &Mesh, path: &str, body: &Value) -> [f64; 2] {
    let before = settled(mesh);
    let body = merged(body.clone(), &json!({ "stream": true }));
    let mut events = mesh
        .client_of("ada")
        .request("POST", path)
        .json(&body)
        .open();
    assert_eq!(events.status, 200);
    assert!(events.event().is_some());
    drop(events);
    let after = settled(mesh);
    let grown = |field: &str| after[field].as_f64().unwrap() - before[field].as_f64().unwrap();
    [grown("used"), grown("cost_used") * 1e6]
}

#[test]
fn free_fields_pass_a_cost_limit_and_unknown_ones_do_with_estimates() {
    let server = Scripted::start(scripted);
    let item = |item| json!({ "input": [item], "store": false });
    let turn = json!({ "turn_id": "0199a213-81c0-7800-8aa1-bbab2a035a53" });
    let tab = json!({ "type": "browser_state", "tabs": [{ "tab_id": "tab-0001" }] });
    // The route, the fields, and the statuses for the worst case and for estimates.
    #[rustfmt::skip]
    let cases = [
        (RESPONSES, item(json!({ "role": "user", "content": "hi", "internal_chat_message_metadata_passthrough": turn })), [200, 200]),
        (RESPONSES, item(json!({ "type": "compaction_trigger" })), [200, 200]),
        (RESPONSES, item(json!({ "type": "configuration_update", "reasoning": { "effort": "high" } })), [200, 200]),
        (MESSAGES, json!({ "messages": [{ "content": [{ "type": "tool_result", "content": [tab] }] }] }), [200, 200]),
        (MESSAGES, json!({ "safeguards": [{ "type": "dangerous_tool_use" }], "speed": "standard" }), [200, 200]),
        (MESSAGES, json!({ "diagnostics": { "previous_message_id": null } }), [200, 200]),
        (CHAT, json!({ "next_month": { "trace_id": "trace-0001" } }), [422, 200]),
        (RESPONSES, json!({ "tools": [{ "type": "next_month" }, { "type": "file_search" }] }), [422, 200]),
        (MESSAGES, json!({ "messages": [{ "content": [{ "type": "next_month" }] }] }), [422, 200]),
        (MESSAGES, json!({ "speed": "fast" }), [422, 422]),
        (RESPONSES, json!({ "background": true }), [400, 400]),
    ];
    for (index, mode) in ["worst-case", "estimate"].into_iter().enumerate() {
        let mesh = start(&settings(&server, mode), "tokens: 1000000, cost: 100");
        for (path, fields, statuses) in &cases {
            let body = chat("m", fields);
            let got = mesh.client_of("ada").post(path, &body);
            assert_eq!(got.status, statuses[index], "{mode} {body}: {}", got.text());
            if got.status == 200 {
                assert_eq!(server.received().pop().unwrap().json(), body);
                assert_eq!(cost_micros(&mesh, &got), 35);
            }
        }
    }
}

#[test]
fn a_long_context_uses_its_budget_and_an_overrun_is_recorded_and_stops_calls() {
    let server = Scripted::start(scripted);
    let mesh = start(&settings(&server, "estimate"), "tokens: 1000000");
    let turn = |cached: u64| {
        let usage = json!({ "input_tokens": 500, "cache_read_input_tokens": cached });
        let messages = json!([{ "role": "user", "content": "the ".repeat(100_000) }]);
        let fields =
            json!({ "max_tokens": 32_000, "messages": messages, "metadata": { "usage": usage } });
        mesh.client_of("ada")
            .post(MESSAGES, &chat("m", &fields))
            .status
    };
    assert_eq!([99_500; 8].map(turn), [200; 8]);
    assert_eq!(turn(249_500), 200);
    assert_eq!(settled(&mesh)["used"], 1_050_000);
    let small = chat("m", &json!({ "max_tokens": 20 }));
    assert_eq!(mesh.client_of("ada").post(CHAT, &small).status, 429);
}

#[test]
fn an_interrupted_call_is_charged_its_likely_input_and_not_for_a_tool_that_never_ran() {
    let server = Scripted::start(scripted);
    let delta = json!({ "type": "response.output_text.delta", "delta": "word " });
    let body = |words: usize, answer: &Value| {
        let input = "the ".repeat(words);
        let tools = json!([{ "type": "web_search" }]);
        json!({ "model": "m", "input": input, "tools": tools, "metadata": answer })
    };
    let mesh = start(&settings(&server, "estimate"), "tokens: 1000000");
    let [tokens, _] = interrupt(&mesh, RESPONSES, &body(50_000, &json!([delta])));
    assert!((50_000.0..55_000.0).contains(&tokens), "{tokens}");

    // This provider counts more, and has the prefix in its cache.
    let usage =
        json!({ "input_tokens": 60_000, "input_tokens_details": { "cached_tokens": 59_000 } });
    let whole = body(50_000, &json!({ "id": "resp_1", "usage": usage }));
    assert_eq!(mesh.client_of("ada").post(RESPONSES, &whole).status, 200);
    let follow_up = json!({ "previous_response_id": "resp_1" });
    for next in [
        body(51_000, &json!([delta])),
        merged(body(1000, &json!([delta])), &follow_up),
    ] {
        let [tokens, micros] = interrupt(&mesh, RESPONSES, &next);
        assert!((60_500.0..62_500.0).contains(&tokens), "{tokens}");
        assert!((6500.0..10_000.0).contains(&micros), "{micros}");
    }

    let mesh = start(&settings(&server, "worst-case"), "tokens: 1000000");
    let [tokens, _] = interrupt(&mesh, RESPONSES, &body(1000, &json!([delta])));
    assert!((4000.0..8000.0).contains(&tokens), "{tokens}");
}

#[test]
fn a_fee_is_for_each_use_and_in_the_worst_case_at_least_for_one() {
    let server = Scripted::start(scripted);
    let usage = json!({ "input_tokens": 10 });
    let searches = |count: u64| {
        let uses = json!({ "server_tool_use": { "web_search_requests": count } });
        let answer = json!({ "usage": merged(usage.clone(), &uses) });
        json!({ "tools": [{ "type": "web_search_20250305" }], "metadata": answer })
    };
    let items = |ids: &[&str]| {
        let call = |id| json!({ "type": "web_search_call", "id": id });
        let answer = json!({ "usage": usage, "output": Vec::from_iter(ids.iter().map(call)) });
        json!({ "tools": [{ "type": "web_search" }], "metadata": answer })
    };
    let uncounted = json!({ "web_search_options": {}, "metadata": { "usage": usage } });
    // The route, the fields, and the fees for the worst case and for estimates.
    let cases = [
        (MESSAGES, searches(0), [1, 0]),
        (MESSAGES, searches(5), [5, 5]),
        (RESPONSES, items(&[]), [1, 0]),
        (RESPONSES, items(&["ws_1", "ws_2"]), [2, 2]),
        (CHAT, uncounted, [1, 1]),
    ];
    for (index, mode) in ["worst-case", "estimate"].into_iter().enumerate() {
        let mesh = start(&settings(&server, mode), "tokens: 1000000, cost: 100");
        for (path, fields, fees) in &cases {
            let got = mesh.client_of("ada").post(path, &chat("m", fields));
            assert_eq!(
                cost_micros(&mesh, &got),
                fees[index] * 10_000 + 10,
                "{mode} {fields}"
            );
        }
    }
}
