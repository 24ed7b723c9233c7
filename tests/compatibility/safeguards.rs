//! Checks a stored masking rule, a removed user and a paused agent.

use std::fs;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh};
use serde_json::{Value, json};

use super::expected::Safeguards;
use super::stored::bind;
use crate::governance::assert_has;

fn provider(stored: &Safeguards) -> Scripted {
    Scripted::on(bind(stored.provider_address), |request, reply| {
        let message = json!({"role": "assistant", "content": "done"});
        reply.json(&json!({
            "id": "chat", "object": "chat.completion", "model": request.json()["model"],
            "choices": [{"index": 0, "message": message, "finish_reason": "stop"}],
        }));
    })
}

/// This makes a model call, which changes the user's account.
pub fn check(mesh: &Mesh, stored: &Safeguards) {
    let provider = provider(stored);
    let kept = fs::read(mesh.scratch().join(&stored.file)).unwrap();
    let kept: Value = serde_json::from_slice(&kept).unwrap();
    let with_key = |user: &str| Client::new(mesh.url(), Some(kept["keys"][user].as_str().unwrap()));
    let user = with_key(&stored.user);

    // Another placeholder would break prompt caches and running conversations.
    let message = json!({"role": "user", "content": stored.secret_parts.concat()});
    let request = json!({"model": stored.model, "messages": [message]});
    let answer = user.post("/v1/chat/completions", &request);
    assert_eq!(answer.status, 200, "{}", answer.text());
    let received = provider.received().pop().unwrap().json();
    assert_eq!(received["messages"][0]["content"], kept["masked"]);

    let refused = user.say(&format!("/agents/{}", stored.paused_agent), "hello");
    assert_has(refused.refusal().message, "paused");

    let removed = &stored.removed_user;
    assert_eq!(with_key(removed).say("/agents/echo", "hello").status, 401);
    let refused = mesh.client_of(removed).say("/agents/echo", "hello");
    assert_has(refused.refusal().message, "was removed");
}
