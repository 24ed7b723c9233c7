//! A call reserves what its hosted tools are likely to use.

use std::sync::{Arc, RwLock};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use super::{CHAT, MESSAGES, RESPONSES, chat, entry, merged, settled, start};
use crate::governance::assert_has;

/// A provider that reports the input in `metadata.tokens`, and a search if there is `metadata.search`.
/// A request with `metadata.hold` waits while the gate is locked.
fn provider() -> (Scripted, Arc<RwLock<()>>) {
    let gate = Arc::new(RwLock::new(()));
    let passage = Arc::clone(&gate);
    let server = Scripted::start(move |request, reply| {
        let metadata = request.json()["metadata"].take();
        if metadata["hold"] == true {
            drop(passage.read());
        }
        reply.json(&json!({ "usage": {
            "input_tokens": metadata["tokens"].as_u64().unwrap_or(10), "output_tokens": 1,
            "server_tool_use": { "web_search_requests": u64::from(metadata["search"] == true) },
        } }));
    });
    (server, gate)
}

fn mesh(server: &Scripted, limits: &str) -> Mesh {
    let keys = json!({
        "prices": { "m": { "input": 5, "output": 5 }, "free": { "input": 0, "output": 0 } },
        "features": { "tools=web_search*": { "fee": 0.1 } },
    });
    let anthropic = merged(keys.clone(), &json!({ "api": "anthropic" }));
    let providers = json!({ "o": entry(server, &keys), "a": entry(server, &anthropic) });
    start(
        &json!({ "reservations": "estimate", "providers": providers }),
        limits,
    )
}

/// A request to the Responses API that offers web search.
fn offer(input: &str, metadata: &Value) -> Value {
    json!({
        "model": "m", "input": input, "max_output_tokens": 100, "metadata": metadata,
        "tools": [{ "type": "web_search" }],
    })
}

#[test]
fn the_first_search_in_each_api_keeps_a_second_from_overrunning_a_small_budget() {
    let (server, gate) = provider();
    let mesh = mesh(
        &server,
        "tokens: 9000000, window: total, perUser: {tokens: 1000000,cost: 1}",
    );
    let hold = json!({ "hold": true });
    let request = |model, tools: Value| {
        chat(
            model,
            &merged(json!({ "max_tokens": 100, "metadata": hold }), &tools),
        )
    };
    let anthropic = json!({ "tools": [{ "type": "web_search_20250305", "name": "web_search" }] });
    let cases = [
        ("responses", RESPONSES, offer("what is new?", &hold)),
        ("messages", MESSAGES, request("m", anthropic.clone())),
        ("fees", MESSAGES, request("free", anthropic)),
        ("mcp", MESSAGES, request("m", json!({ "mcp_servers": [] }))),
        (
            "chat",
            CHAT,
            request("m", json!({ "web_search_options": {} })),
        ),
    ];
    let clients = cases
        .each_ref()
        .map(|(user, ..)| mesh.client_of(&format!("{user}@example.com")));
    std::thread::scope(|scope| {
        let closed = gate.write().unwrap();
        let send_all = |is_held: bool| {
            let calls = cases.iter().zip(&clients).map(|((_, path, body), client)| {
                let body = merged(body.clone(), &json!({ "metadata": { "hold": is_held } }));
                scope.spawn(move || client.post(path, &body))
            });
            calls.collect::<Vec<_>>()
        };
        let first = send_all(true);
        until("the first calls", || {
            (server.received().len() == cases.len()).then_some(())
        });
        for second in send_all(false) {
            assert_has(
                second.join().unwrap().text(),
                "calls in flight have reserved the rest",
            );
        }
        drop(closed);
        for first in first {
            assert_eq!(first.join().unwrap().status, 200);
        }
    });
}

/// Returns the tokens that a call with this input reserves, and runs `meanwhile` while it is in flight.
fn reserved(mesh: &Mesh, gate: &RwLock<()>, input: &str, meanwhile: impl FnOnce()) -> u64 {
    settled(mesh);
    let ada = mesh.client_of("ada");
    let body = offer(input, &json!({ "hold": true }));
    std::thread::scope(|scope| {
        let _closed = gate.write().unwrap();
        scope.spawn(|| assert_eq!(ada.post(RESPONSES, &body).status, 200));
        let tokens = until("the reservation", || {
            let tokens = mesh.json(&["budget", "show", "mesh"])["reserved"].as_u64();
            tokens.filter(|tokens| *tokens > 0)
        });
        meanwhile();
        tokens
    })
}

#[test]
fn an_agent_that_only_offers_a_search_is_not_refused_and_reserves_little() {
    let (server, gate) = provider();
    let mesh = mesh(&server, "tokens: 100000, window: total");
    let ada = mesh.client_of("ada");
    let context = "the ".repeat(2000);
    let turn = || {
        let answer = ada.post(RESPONSES, &offer(&context, &json!({ "tokens": 2000 })));
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(
            server.received().last().unwrap().json()["max_output_tokens"],
            100
        );
    };
    (0..16).for_each(|_| turn());
    assert!(reserved(&mesh, &gate, &context, turn) < 12_000);
    // A question is expected to search, whatever the turns did.
    assert!(reserved(&mesh, &gate, "what is new?", || ()) > 30_000);
}

#[test]
fn a_search_reserves_as_much_as_a_larger_one_has_used() {
    let (server, gate) = provider();
    let mesh = mesh(&server, "tokens: 9000000, window: total");
    let deep = offer(
        "what is new?",
        &json!({ "tokens": 700_000, "search": true }),
    );
    assert_eq!(mesh.client_of("ada").post(RESPONSES, &deep).status, 200);
    assert!(reserved(&mesh, &gate, "what else?", || ()) >= 700_000);
}
