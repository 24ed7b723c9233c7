//! What a call is charged, and how it is audited.

use kgents_tests::scripted::Scripted;
use serde_json::json;

use super::{
    CHAT, DEFAULT_LIMIT, MESSAGES, RESPONSES, answer, audited, chat, chunk, entry, refuse, settled,
    start, stream,
};

#[test]
fn a_failure_without_output_is_free_and_a_missing_usage_is_a_marked_estimate() {
    let server = Scripted::start(|request, reply| {
        let failure =
            json!({ "status": "failed", "usage": null, "error": { "code": "server_error" } });
        let stop = json!({ "choices": [{ "delta": {}, "finish_reason": "stop" }] });
        match request.json()["model"].as_str().unwrap() {
            "refuses" => refuse(reply, 400, "Invalid"),
            "crashes" => refuse(reply, 500, "Internal error"),
            "closes" => {}
            "error-event" => stream(reply, &[chunk(""), json!({ "error": { "code": 503 } })]),
            "failed" => stream(
                reply,
                &[json!({ "type": "response.failed", "response": failure })],
            ),
            "no-usage" => stream(reply, &[chunk(&"word ".repeat(60)), stop]),
            "breaks-off" => stream(reply, &[chunk(&"word ".repeat(60))]),
            _ => answer(request, reply),
        }
    });
    let settings = json!({ "providers": { "p": entry(&server, &json!({})) } });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let client = mesh.client_of("ada");
    let mut total = 0_u64;
    // The model, the audited outcome, the tokens, and whether they are an estimate.
    let cases = [
        ("refuses", "FAILED", 0..=0_u64, false),
        ("crashes", "FAILED", 0..=0, false),
        ("closes", "FAILED", 0..=0, false),
        ("error-event", "FAILED", 0..=0, false),
        ("failed", "FAILED", 0..=0, false),
        ("no-usage", "ALLOWED", 100..=150, true),
        ("breaks-off", "FAILED", 300..=700, true),
        ("reports", "ALLOWED", 15..=15, false),
    ];
    for (model, outcome, range, is_estimate) in cases {
        let got = match model {
            "failed" => client.post(
                RESPONSES,
                &json!({ "model": model, "input": "hi", "stream": true }),
            ),
            _ => client.post(
                CHAT,
                &chat(model, &json!({ "stream": true, "max_tokens": 500 })),
            ),
        };
        let event = audited(&mesh, &got);
        let tokens = event["processing"]["tokens"].as_u64().unwrap_or(0);
        let is_marked = event["processing"]["inference"]["estimated"] == true;
        assert_eq!(event["decision"]["outcome"], outcome, "{event}");
        assert!(
            range.contains(&tokens) && is_marked == is_estimate,
            "{event}"
        );
        total += tokens;
    }
    assert_eq!(settled(&mesh)["used"], total);
}

#[test]
fn cached_input_cache_writes_reasoning_and_tiers_have_their_own_prices() {
    // The request's `metadata` is the answer.
    let server = Scripted::start(|request, reply| reply.json(&request.json()["metadata"]));
    let prices = json!({ "*": {
        "input": 10, "cached_input": 1, "output": 40, "reasoning": 60,
        "service_tiers": { "priority": 2, "flex": 0.5 },
    } });
    let providers = json!({
        "openai": entry(&server, &json!({ "prices": prices })),
        "anthropic": entry(&server, &json!({ "prices": prices, "api": "anthropic" })),
    });
    let mesh = start(
        &json!({ "providers": providers }),
        "tokens: 1000000, cost: 10",
    );
    let client = mesh.client_of("ada");
    let mut total = 0_u32;
    let plain = json!({ "prompt_tokens": 100, "completion_tokens": 10 });
    // The route, the tier that the caller asks for, the answer, and its cost in millionths.
    #[rustfmt::skip]
    let cases = [
        (CHAT, "auto", json!({ "usage": plain }), 1400_u32),
        (CHAT, "priority", json!({ "usage": plain, "service_tier": "priority" }), 2800),
        (CHAT, "priority", json!({ "usage": plain, "service_tier": "default" }), 1400),
        (CHAT, "flex", json!({ "usage": plain, "service_tier": "flex" }), 700),
        (CHAT, "auto", json!({ "usage": { "prompt_tokens": 100, "prompt_tokens_details": { "cached_tokens": 80 } } }), 280),
        (CHAT, "auto", json!({ "usage": { "prompt_tokens": 1, "completion_tokens": 10, "completion_tokens_details": { "reasoning_tokens": 4 } } }), 490),
        (MESSAGES, "auto", json!({ "usage": { "input_tokens": 20, "cache_read_input_tokens": 80 } }), 280),
        (MESSAGES, "auto", json!({ "usage": { "input_tokens": 20, "cache_creation_input_tokens": 80 } }), 1200),
        (MESSAGES, "auto", json!({ "usage": { "input_tokens": 20, "cache_creation_input_tokens": 80, "cache_creation": { "ephemeral_1h_input_tokens": 80 } } }), 1800),
    ];
    for (path, tier, response, micros) in cases {
        let fields = json!({ "max_tokens": 50, "service_tier": tier, "metadata": response });
        let event = audited(&mesh, &client.post(path, &chat("m", &fields)));
        let cost = &event["processing"]["inference"]["cost_micros"];
        assert_eq!(
            cost.as_u64(),
            Some(u64::from(micros)),
            "{response}: {event}"
        );
        total += micros;
    }
    let cost = settled(&mesh)["cost_used"].as_f64().unwrap();
    assert!((cost * 1e6 - f64::from(total)).abs() < 0.5, "{cost}");
}
