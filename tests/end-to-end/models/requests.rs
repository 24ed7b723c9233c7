//! How calls reach a provider, from the nucleus and through a sidecar.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Sidecar, until};
use serde_json::json;

use super::{
    CHAT, DEFAULT_LIMIT, KEY, MESSAGES, answer, chat, chunk, entry, refuse, settled, start, stream,
};
use crate::governance::assert_has;

#[test]
fn a_disconnect_closes_the_providers_connection_and_is_charged() {
    let closed = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&closed);
    let server = Scripted::start(move |request, reply| {
        if request.json()["stream"] == true {
            stream(reply, &[chunk("begun")]);
        }
        reply.wait_for_close();
        counter.fetch_add(1, Ordering::SeqCst);
    });
    let settings = json!({ "providers": { "p": entry(&server, &json!({})) } });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let mut calls = 0;
    for client in [mesh.client_of("ada"), sidecar.client()] {
        for is_stream in [true, false] {
            let body = chat("m", &json!({ "stream": is_stream, "max_tokens": 100 }));
            let connection = client.request("POST", CHAT).json(&body).start().unwrap();
            calls += 1;
            if is_stream {
                assert_eq!(connection.stream().unwrap().event(), Some(chunk("begun")));
            } else {
                until("the call", || {
                    (server.received().len() == calls).then_some(())
                });
                drop(connection);
            }
            until("the provider's connection to close", || {
                (closed.load(Ordering::SeqCst) == calls).then_some(())
            });
        }
    }
    until("four estimates in the audit trail", || {
        let trail = mesh.trail();
        let estimates = trail
            .iter()
            .filter(|event| event["spec"]["processing"]["inference"]["estimated"] == true);
        (estimates.count() == calls).then_some(())
    });
}

#[test]
fn a_sidecar_waits_for_the_providers_timeout_and_passes_its_errors() {
    let server = Scripted::start(|request, reply| match request.json()["model"].as_str() {
        Some("hangs") => reply.wait_for_close(),
        _ => refuse(reply, 429, "Slow down"),
    });
    let providers = json!({
        "slow": entry(&server, &json!({ "models": ["hangs"], "timeout": "4s" })),
        "busy": entry(&server, &json!({ "models": ["limited"] })),
    });
    let settings = json!({ "upstreams": { "timeout": "2s" }, "providers": providers });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let late = sidecar.client().post(CHAT, &chat("hangs", &json!({})));
    assert_eq!(late.status, 504);
    assert_has(late.text(), "`slow` took longer than 4 s");
    for is_stream in [false, true] {
        let body = chat("limited", &json!({ "stream": is_stream }));
        let got = sidecar.client().post(CHAT, &body);
        assert_eq!(got.status, 429);
        assert_eq!(got.json(), json!({ "error": { "message": "Slow down" } }));
        for (name, value) in [
            ("x-request-id", "req_1"),
            ("retry-after", "300"),
            ("kgents-provider", "busy"),
            ("kgents-error-code", "RATE_LIMITED"),
            ("kgents-error-source", "provider"),
        ] {
            assert_eq!(got.header(name), Some(value), "{name}");
        }
    }
}

#[test]
fn a_photo_of_ten_megabytes_arrives_unchanged() {
    let server = Scripted::start(answer);
    let settings = json!({ "providers": { "p": entry(&server, &json!({})) } });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let url = format!("data:image/jpeg;base64,{}", "/9j/".repeat(10_000_000 / 3));
    let content = json!([{ "type": "image_url", "image_url": { "url": url } }]);
    let body = json!({ "model": "m", "messages": [{ "role": "user", "content": content }] });
    let body = body.to_string();
    for client in [mesh.client_of("ada"), sidecar.client()] {
        let request = client.request("POST", CHAT).body(body.as_str());
        let got = request.header("content-type", "application/json").send();
        assert_eq!(got.status, 200, "{}", got.text());
        let is_unchanged = server.received().pop().unwrap().body == body;
        assert!(is_unchanged);
    }
}

#[test]
fn an_api_key_works_in_each_vendors_header_and_never_reaches_the_provider() {
    let server = Scripted::start(answer);
    let providers = json!({
        "openai": entry(&server, &json!({})),
        "anthropic": entry(&server, &json!({ "api": "anthropic" })),
    });
    let mesh = start(&json!({ "providers": providers }), DEFAULT_LIMIT);
    let created = mesh.cli(&["keys", "create", "--user", "ada"]).ended(0);
    let key = created.stdout.trim();
    let bearer = format!("Bearer {KEY}");
    let azure = "/openai/deployments/m/chat/completions?api-version=2024-10-21";
    // The caller's header and route, and the provider's header with its value.
    let cases = [
        ("x-api-key", MESSAGES, "x-api-key", KEY),
        ("x-api-key", CHAT, "authorization", bearer.as_str()),
        ("api-key", azure, "authorization", bearer.as_str()),
    ];
    let body = chat("m", &json!({ "max_tokens": 50 }));
    for (header, path, provider_header, provider_key) in cases {
        let status = |key: &str| {
            mesh.anonymous_client()
                .with(header, key)
                .post(path, &body)
                .status
        };
        assert_eq!((status("wrong"), status(key)), (401, 200), "{path}");
        let sent = server.received().pop().unwrap();
        assert_eq!(sent.header(provider_header), provider_key);
        assert!(sent.headers.values().all(|value| !value.contains(key)));
    }
    assert_eq!(server.received().len(), cases.len());
}

#[test]
fn a_gemini_model_has_the_same_policy_and_price_with_and_without_its_prefix() {
    let server = Scripted::start(|request, reply| match request.method.as_str() {
        "GET" => {
            reply.json(&json!({ "data": [{ "id": "models/flash" }, { "id": "models/large" }] }))
        }
        _ => answer(request, reply),
    });
    let prices = json!({ "flash": { "input": 1000, "output": 1000 } });
    let keys = json!({ "models": ["f*", "large"], "prices": prices });
    let settings = json!({ "providers": { "p": entry(&server, &keys) } });
    let mesh = start(&settings, "tokens: 1000000, cost: 10");
    let bob = mesh.client_of("bob");
    let listed = bob.get("/v1/models").json();
    assert_eq!(listed["data"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["data"][0]["id"], "flash");
    for (model, status) in [("flash", 200), ("models/flash", 200), ("models/large", 403)] {
        let got = bob.post(CHAT, &chat(model, &json!({ "max_tokens": 50 })));
        assert_eq!(got.status, status, "{model}: {}", got.text());
    }
    assert_eq!(
        server.received().pop().unwrap().json()["model"],
        "models/flash"
    );
    assert_eq!(settled(&mesh)["cost_used"], 0.03);
}
