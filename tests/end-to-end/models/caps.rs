//! The mesh adds or lowers an output cap only if it must, and says so.

use std::sync::{Arc, Barrier};

use kgents_tests::scripted::Scripted;
use kgents_tests::until;
use serde_json::{Value, json};

use super::{CHAT, MESSAGES, answer, chat, entry, refuse, start};

#[test]
fn a_cap_changes_only_for_the_budget_or_the_operator_and_a_header_says_so() {
    let server = Scripted::start(answer);
    let providers = json!({
        "long": entry(&server, &json!({ "models": ["long"] })),
        "short": entry(&server, &json!({ "models": ["short"], "output_tokens": 8000 })),
        "capped": entry(&server, &json!({ "models": ["capped"], "max_output_tokens": 300 })),
        "renamed": entry(&server, &json!({ "models": ["renamed"], "cap_field": "max_tokens" })),
    });
    let mesh = start(&json!({ "providers": providers }), "tokens: 100000");
    let client = mesh.client_of("ada");
    let old = "max_tokens";
    let new = "max_completion_tokens";
    // The model, the caller's cap, the field and range of the provider's cap, and whether the header is set.
    #[rustfmt::skip]
    let cases = [
        ("short", json!({}), None, false),
        ("long", json!({ old: 500 }), Some((old, 500..=500_u64)), false),
        ("long", json!({ new: 500 }), Some((new, 500..=500)), false),
        ("renamed", json!({ new: 500 }), Some((old, 500..=500)), false),
        ("capped", json!({ old: 500 }), Some((old, 500..=500)), false),
        ("capped", json!({}), Some((old, 300..=300)), true),
        ("long", json!({}), Some((old, 24_000..=25_000)), true),
        ("long", json!({ new: 120_000 }), Some((new, 99_000..=100_000)), true),
    ];
    for (model, cap, expected, is_announced) in cases {
        let got = client.post(CHAT, &chat(model, &cap));
        assert_eq!(got.status, 200, "{model} {cap}: {}", got.text());
        let sent = server.received().pop().unwrap().json();
        let Some((field, range)) = expected else {
            assert_eq!(sent, chat(model, &cap));
            assert_eq!(got.header("kgents-output-cap"), None);
            continue;
        };
        let tokens = sent[field].as_u64().unwrap_or(0);
        assert!(range.contains(&tokens), "{cap}: {sent}");
        assert_eq!(sent, chat(model, &json!({ field: tokens })));
        let header = is_announced.then(|| tokens.to_string());
        assert_eq!(got.header("kgents-output-cap"), header.as_deref(), "{sent}");
    }
}

#[test]
fn a_call_waits_for_other_reservations_and_keeps_its_cap() {
    let release = Arc::new(Barrier::new(2));
    let held = Arc::clone(&release);
    let server = Scripted::start(move |request, reply| {
        if request.json()["model"] == "held" {
            held.wait();
        }
        answer(request, reply);
    });
    let settings = json!({ "providers": { "p": entry(&server, &json!({})) } });
    let mesh = start(&settings, "tokens: 2000");
    let client = mesh.client_of("ada");
    let request = |model: &str, cap: u64| {
        let body = chat(model, &json!({ "max_tokens": cap }));
        client.request("POST", CHAT).json(&body)
    };
    let first = request("held", 1000).start().unwrap();
    until("the first call", || server.received().pop());
    let second = request("waiting", 1000).start().unwrap();
    assert_eq!(request("small", 20).send().status, 200);
    assert_eq!(server.received().len(), 2, "only the small call fits");
    release.wait();
    for connection in [first, second] {
        let got = connection.stream().unwrap();
        assert_eq!((got.status, got.header("kgents-output-cap")), (200, None));
    }
    assert_eq!(server.received()[2].json()["max_tokens"], 1000);
}

#[test]
fn a_provider_that_refuses_an_addition_of_the_mesh_is_asked_again() {
    let server = Scripted::start(|request, reply| {
        let body = request.json();
        let cap = body["max_tokens"].as_u64();
        let objection = match body["model"].as_str().unwrap() {
            "small" if cap > Some(4096) => "max_tokens is too large: at most 4096",
            "vague" if cap > Some(5000) => "max_tokens is too large",
            "reasoning" if cap.is_some() => "use max_completion_tokens, not max_tokens",
            "strict" if body.get("stream_options").is_some() => "unknown field stream_options",
            _ => return answer(request, reply),
        };
        refuse(reply, 400, objection);
    });
    let keys = json!({ "max_output_tokens": 16_000 });
    let settings = json!({ "providers": { "p": entry(&server, &keys) } });
    let mesh = start(&settings, "tokens: 100000");
    let client = mesh.client_of("ada");
    // The model, the caller's fields, the status, and the fields of the last attempt.
    #[rustfmt::skip]
    let cases: [(&str, Value, u16, Value); 5] = [
        ("small", json!({}), 200, json!({ "max_tokens": 4096 })),
        ("vague", json!({}), 200, json!({ "max_tokens": 4000 })),
        ("reasoning", json!({}), 200, json!({ "max_completion_tokens": 16_000 })),
        ("strict", json!({ "stream": true }), 200, json!({ "stream": true, "max_tokens": 16_000 })),
        ("small", json!({ "max_tokens": 5000 }), 400, json!({ "max_tokens": 5000 })),
    ];
    for (model, fields, status, last) in cases {
        let got = client.post(CHAT, &chat(model, &fields));
        assert_eq!(got.status, status, "{model}: {}", got.text());
        assert_eq!(server.received().pop().unwrap().json(), chat(model, &last));
    }
}

#[test]
fn a_cap_of_zero_is_not_raised() {
    let server = Scripted::start(answer);
    let keys = json!({ "api": "anthropic", "max_output_tokens": 300 });
    let settings = json!({ "providers": { "p": entry(&server, &keys) } });
    let mesh = start(&settings, "tokens: 2000");
    // Anthropic's clients fill the prompt cache with such a request.
    let body = chat("m", &json!({ "max_tokens": 0 }));
    assert_eq!(mesh.client_of("ada").post(MESSAGES, &body).status, 200);
    assert_eq!(server.received()[0].json(), body);
}
