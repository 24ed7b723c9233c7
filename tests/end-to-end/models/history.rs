//! A history that the provider stores is input of each call that continues it.

use kgents_tests::scripted::Scripted;
use serde_json::{Value, json};

use super::estimates::scripted;
use super::{MESSAGES, RESPONSES, chat, entry, merged, start, stream};
use crate::governance::assert_has;

/// A request whose answer has this id, and reports so much input.
fn turn(id: &str, input: u64, fields: &Value) -> Value {
    let answer = json!({ "id": id, "usage": { "input_tokens": input, "output_tokens": 5 } });
    let own = json!({ "max_tokens": 20, "max_output_tokens": 20, "metadata": answer });
    chat("m", &merged(own, fields))
}

fn settings(server: &Scripted, reservations: &str) -> Value {
    let keys = json!({
        "shared_ids": ["conv_*"], "context_tokens": 50_000,
        "prices": { "m": { "input": 1, "cached_input": 0.01 } },
    });
    let anthropic = merged(keys.clone(), &json!({ "api": "anthropic" }));
    let providers = json!({ "o": entry(server, &keys), "a": entry(server, &anthropic) });
    json!({ "reservations": reservations, "providers": providers })
}

#[test]
fn a_thread_or_a_conversation_reserves_its_recorded_size() {
    let server = Scripted::start(scripted);
    let create = json!({ "thread": { "type": "create" } });
    let thread = |id: &str| json!({ "thread": { "type": "continue", "previous_message_id": id } });
    let conversation = json!({ "conversation": "conv_1" });
    let by_object = json!({ "conversation": { "id": "conv_1" } });
    // The route, the fields of the first two turns and of the third, and who sends the third.
    let cases = [
        (
            MESSAGES,
            [create, thread("turn_1"), thread("turn_2")],
            "ada",
        ),
        (
            RESPONSES,
            [conversation.clone(), conversation, by_object],
            "bob",
        ),
    ];
    for mode in ["worst-case", "estimate"] {
        for (path, [first, second, third], last_caller) in &cases {
            let mesh = start(&settings(&server, mode), "tokens: 500000, cost: 10");
            let ada = mesh.client_of("ada");
            for body in [turn("turn_1", 1000, first), turn("turn_2", 300_000, second)] {
                let got = ada.post(path, &body);
                assert_eq!(got.status, 200, "{mode} {body}: {}", got.text());
            }
            let last = mesh.client_of(last_caller);
            let refused = last.post(path, &turn("turn_3", 1, third));
            assert_eq!(refused.status, 429, "{mode} {third}: {}", refused.text());
            assert_eq!(last.post(path, &turn("other", 1, &json!({}))).status, 200);
        }
    }
}

#[test]
fn a_thread_is_reserved_as_cached_only_if_the_request_marks_it() {
    let server = Scripted::start(scripted);
    let mesh = start(&settings(&server, "estimate"), "tokens: 9000000, cost: 0.5");
    let ada = mesh.client_of("ada");
    let first = turn(
        "turn_1",
        300_000,
        &json!({ "thread": { "type": "create" } }),
    );
    assert_eq!(ada.post(MESSAGES, &first).status, 200);
    let thread = json!({ "thread": { "type": "continue", "previous_message_id": "turn_1" } });
    let next = turn("turn_2", 1, &thread);
    assert_has(ada.post(MESSAGES, &next).text(), "cost limit");
    let marked = merged(next, &json!({ "cache_control": { "type": "ephemeral" } }));
    assert_eq!(ada.post(MESSAGES, &marked).status, 200);
    assert_eq!(mesh.client_of("bob").post(MESSAGES, &marked).status, 400);
}

#[test]
fn a_history_of_unknown_size_reserves_a_context_or_half_of_a_small_budget() {
    let server = Scripted::start(|_, reply| {
        stream(
            reply,
            &[json!({ "type": "response.output_text.delta", "delta": "a" })],
        );
        reply.wait_for_close();
    });
    for (limits, expected) in [
        ("tokens: 500000", 50_000..60_000),
        ("tokens: 40000", 20_000..25_000),
        ("tokens: 500000, cost: 0.04", 20_000..25_000),
    ] {
        let mesh = start(&settings(&server, "estimate"), limits);
        let fields = json!({ "conversation": "conv_1", "stream": true });
        let request = mesh.client_of("ada").request("POST", RESPONSES);
        let _open = request.json(&turn("turn_1", 1, &fields)).open();
        let account = mesh.json(&["budget", "show", "mesh"]);
        let reserved = account["reserved"].as_u64().unwrap();
        assert!(expected.contains(&reserved), "{limits}: {reserved}");
    }
}
