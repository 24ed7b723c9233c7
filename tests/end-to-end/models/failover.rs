//! Which provider gets a call: failover, ejection, aliases and stored responses.

use std::sync::{Arc, Barrier};

use kgents_tests::Sidecar;
use kgents_tests::scripted::{Received, Reply, Scripted};
use serde_json::{Map, json};

use super::{
    CHAT, DEFAULT_LIMIT, RESPONSES, answer, audited, chat, chunk, entry, refuse, settled, start,
    stream,
};
use crate::governance::assert_has;

/// Fails in the way that the model's name says.
fn fail(request: &Received, reply: &mut Reply) {
    let error = json!({ "error": { "message": "overloaded", "type": "server_error" } });
    match request.json()["model"].as_str().unwrap() {
        "hangs" => reply.wait_for_close(),
        "stalls" => {
            stream(reply, &[chunk("")]);
            reply.wait_for_close();
        }
        "closes" => {}
        "overloaded" => refuse(reply, 529, "Overloaded"),
        "limited" => refuse(reply, 429, "Rate limit reached"),
        "no-credit" => refuse(reply, 400, "Your credit balance is too low"),
        "bad-key" => refuse(reply, 401, "No such key"),
        "absent" => refuse(reply, 404, "No such deployment"),
        "fails-early" => stream(reply, &[chunk(""), error]),
        "fails-late" => stream(reply, &[chunk("begun"), error]),
        _ => refuse(reply, 400, "Your request is invalid"),
    }
}

#[test]
fn a_call_fails_over_until_its_first_token_and_the_provider_is_ejected() {
    // The fault, whether the second provider answers, and whether one such fault ejects the first.
    let cases = [
        ("hangs", true, true),
        ("stalls", true, true),
        ("closes", true, false),
        ("overloaded", true, true),
        ("limited", true, true),
        ("no-credit", true, true),
        ("bad-key", true, true),
        ("absent", true, false),
        ("fails-early", true, false),
        ("fails-late", false, false),
        ("invalid", false, false),
    ];
    let faulty = Scripted::start(fail);
    let healthy = Scripted::start(answer);
    let mut providers = Map::new();
    for (fault, ..) in cases {
        let mut keys = json!({ "models": [fault] });
        match fault {
            "hangs" => keys["timeout"] = json!("1s"),
            "stalls" => keys["first_token_timeout"] = json!("1s"),
            _ => {}
        }
        providers.insert(fault.to_owned(), entry(&faulty, &keys));
    }
    providers.insert(
        "spare".to_owned(),
        entry(&healthy, &json!({ "priority": 1 })),
    );
    let mesh = start(&json!({ "providers": providers }), DEFAULT_LIMIT);
    let client = mesh.client_of("ada");
    let ask = |model: &str| client.post(CHAT, &chat(model, &json!({ "stream": true })));
    for (fault, fails_over, is_ejected) in cases {
        let got = ask(fault);
        let provider = if fails_over { "spare" } else { fault };
        // The head of a stream does not wait long for a failover.
        if !matches!(fault, "stalls" | "fails-early") {
            assert_eq!(got.header("kgents-provider"), Some(provider), "{fault}");
        }
        let text = got.text();
        assert_eq!(text.contains("fine"), fails_over, "{fault}: {text}");
        assert_eq!(text.contains("error"), !fails_over, "{fault}: {text}");
        let ejection = format!("ejections_total{{provider=\"{fault}\"}} 1");
        assert_eq!(mesh.metrics().contains(&ejection), is_ejected, "{fault}");
    }
    // These take three faults in a row, as at an agent.
    for fault in ["closes", "fails-early", "fails-late"] {
        let attempts = faulty.received().len();
        let texts = [(); 3].map(|()| ask(fault).text());
        assert_has(&texts[2], "fine");
        assert_eq!(faulty.received().len(), attempts + 2, "{fault}");
    }
    // These are ejected for the five minutes of their `Retry-After`.
    let attempts = faulty.received().len();
    for fault in ["overloaded", "limited", "no-credit", "bad-key"] {
        assert_has(ask(fault).text(), "fine");
    }
    assert_eq!(faulty.received().len(), attempts);
}

#[test]
fn a_stream_is_kept_alive_before_its_first_token_and_can_still_fail_over() {
    let step = Arc::new(Barrier::new(2));
    let next = Arc::clone(&step);
    let first = Scripted::start(move |_, reply| {
        stream(reply, &[]);
        next.wait();
        reply.write(": working\n\n");
        next.wait();
        reply.write("data: {\"choices\": []}\n\n");
        next.wait();
    });
    let second = Scripted::start(|request, reply| match request.json()["user"].as_str() {
        Some("refused") => refuse(reply, 400, "Too long"),
        _ => answer(request, reply),
    });
    // The timeout ends a call before the periodic heartbeat could stand in for a keep-alive.
    let providers = json!({
        "a": entry(&first, &json!({ "models": ["a"], "first_token_timeout": "14s" })),
        "b": entry(&first, &json!({ "models": ["b"], "first_token_timeout": "14s" })),
        "spare": entry(&second, &json!({})),
    });
    let mesh = start(&json!({ "providers": providers }), DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let error = json!({ "error": { "message": "Too long" } });
    for (client, model, user, expected) in [
        (mesh.client_of("ada"), "a", "refused", error),
        (sidecar.client(), "b", "served", chunk("fine")),
    ] {
        let body = chat(model, &json!({ "stream": true, "user": user }));
        let mut events = client.request("POST", CHAT).json(&body).open();
        assert_eq!(events.status, 200);
        for _ in 0..2 {
            step.wait();
            assert!(events.comment().unwrap().is_some());
        }
        step.wait();
        assert_eq!(events.event(), Some(expected));
    }
}

#[test]
fn an_alias_tries_its_models_in_order_except_those_that_are_forbidden() {
    let faulty = Scripted::start(fail);
    let healthy = Scripted::start(answer);
    let settings = json!({
        "providers": {
            "down": entry(&faulty, &json!({ "models": ["overloaded"] })),
            "up": entry(&healthy, &json!({ "models": ["large", "unlisted"] })),
        },
        "aliases": { "best": ["overloaded", "large", "unlisted"], "only": ["large"] },
    });
    let mesh = start(&settings, DEFAULT_LIMIT);
    // No policy permits `unlisted`, and one forbids `large` to bob.
    let cases = [
        ("ada", "best", Some("large")),
        ("bob", "best", Some("unlisted")),
        ("bob", "only", None),
        ("bob", "unlisted", None),
    ];
    for (user, name, model) in cases {
        let before = healthy.received().len();
        let got = mesh.client_of(user).post(CHAT, &chat(name, &json!({})));
        let status = if model.is_some() { 200 } else { 403 };
        assert_eq!((got.status, got.header("kgents-model")), (status, model));
        let sent = healthy.received().get(before).map(Received::json);
        assert_eq!(sent, model.map(|model| chat(model, &json!({}))));
    }
}

fn store(_: &Received, reply: &mut Reply) {
    let usage = json!({ "input_tokens": 10, "output_tokens": 10 });
    reply.json(&json!({ "id": "resp_1", "output": [], "usage": usage }));
}

#[test]
fn a_stored_response_stays_with_its_provider_and_its_caller() {
    // A 404 moves a call on, and leaves this provider first.
    let first = Scripted::start(|_, reply| refuse(reply, 404, "Not found"));
    let second = Scripted::start(store);
    let providers = json!({ "a": entry(&first, &json!({})), "b": entry(&second, &json!({})) });
    // Too little for a follow-up of unknown size.
    let mesh = start(&json!({ "providers": providers }), "tokens: 2000");
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    let mut body = json!({ "model": "m", "input": "hi" });
    assert_eq!(ada.post(RESPONSES, &body).json()["id"], "resp_1");
    body["previous_response_id"] = json!("resp_1");
    for (client, statuses) in [(bob, [400, 404, 404, 404]), (ada, [200; 4])] {
        let got = [
            client.post(RESPONSES, &body),
            client.get("/v1/responses/resp_1"),
            client.get("/v1/responses/resp_1/input_items"),
            client.request("DELETE", "/v1/responses/resp_1").send(),
        ];
        assert_eq!(got.map(|answer| answer.status), statuses);
    }
    assert_eq!((first.received().len(), second.received().len()), (1, 5));
    assert_eq!(settled(&mesh)["used"], 40, "reading a response is free");
    let unknown = mesh.client_of("ada").get("/v1/responses/resp_2");
    let decision = audited(&mesh, &unknown)["decision"].clone();
    assert_eq!(decision["reason"], "TASK_NOT_FOUND");
    assert_eq!(decision["policy"], "ownership");
}

#[test]
fn a_history_can_be_counted_for_free_and_compacted_for_its_usage() {
    let server = Scripted::start(store);
    let settings = json!({ "providers": { "p": entry(&server, &json!({})) } });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let item = json!({ "type": "reasoning", "id": "rs_unknown", "encrypted_content": "e" });
    let body = json!({ "model": "m", "input": [item] });
    for (path, used) in [("/responses/input_tokens", 0), ("/responses/compact", 20)] {
        let got = mesh.client_of("ada").post(&format!("/v1{path}"), &body);
        assert_eq!(got.status, 200, "{}", got.text());
        let sent = server.received().pop().unwrap();
        let item = json!({ "type": "reasoning", "encrypted_content": "e" });
        assert_eq!(sent.path, path);
        assert_eq!(sent.json(), json!({ "model": "m", "input": [item] }));
        assert_eq!(settled(&mesh)["used"], used);
    }
}
