//! The model gateway, against scripted providers.

mod agents;
mod caps;
mod ceiling;
mod charges;
mod coding_session;
pub mod differential;
mod echoed_keys;
mod ejection;
mod estimates;
mod failover;
mod history;
mod hosted_tools;
mod names;
mod prices;
mod regions;
mod reports;
mod requests;
mod transport;

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Mesh, Setup, until};
use serde_json::{Value, json};

use crate::governance::budget;

const CHAT: &str = "/v1/chat/completions";
const RESPONSES: &str = "/v1/responses";
const MESSAGES: &str = "/v1/messages";
/// The limit of most tests.
const DEFAULT_LIMIT: &str = "tokens: 1000000";
const KEY: &str = "sk-provider-key";
const POLICIES: &str = r#"
    @id("models") permit (principal, action == Action::"infer", resource) when { context.model != "unlisted" };
    @id("not-large") forbid (principal == User::"bob", action == Action::"infer", resource) when { context.model == "large" };"#;

/// A mesh with this mesh.yaml and these limits of its budget. The user `eve` has 50 tokens.
fn start(settings: &impl ToString, limits: &str) -> Mesh {
    let files = [
        ("key", KEY.to_owned()),
        ("budgets/mesh.yaml", budget("mesh", limits)),
        ("budgets/eve.yaml", budget("eve", "tokens: 50")),
        ("policies/models.cedar", POLICIES.to_owned()),
    ];
    Mesh::with(Setup {
        yaml: settings.to_string(),
        files: files.map(|(path, text)| (path.to_owned(), text)).into(),
        ..Setup::default()
    })
}

/// `base` with the members of `more`.
fn merged(mut base: Value, more: &Value) -> Value {
    let members = more.as_object().unwrap().clone();
    base.as_object_mut().unwrap().extend(members);
    base
}

/// An entry of `providers`. It serves every model, unless `keys` says otherwise.
fn entry(server: &Scripted, keys: &Value) -> Value {
    let base = json!({ "url": server.url, "models": ["*"], "key_file": "key" });
    merged(base, keys)
}

/// A request for a chat completion or a message.
fn chat(model: &str, more: &Value) -> Value {
    let base = json!({ "model": model, "messages": [{ "role": "user", "content": "hi" }] });
    merged(base, more)
}

/// A chunk of a chat stream.
fn chunk(text: &str) -> Value {
    json!({ "choices": [{ "delta": { "content": text } }] })
}

/// Starts a stream with these events.
fn stream(reply: &mut Reply, events: &[Value]) {
    reply.head(200, &[("content-type", "text/event-stream")]);
    for event in events {
        reply.write(&format!("data: {event}\n\n"));
    }
}

/// Sends an error in OpenAI's shape.
fn refuse(reply: &mut Reply, status: u16, message: &str) {
    reply.head(status, &[("x-request-id", "req_1"), ("retry-after", "300")]);
    reply.write(&json!({ "error": { "message": message } }).to_string());
}

/// Answers a chat completion with "fine", for 15 tokens.
fn answer(request: &Received, reply: &mut Reply) {
    let usage = json!({ "prompt_tokens": 10, "completion_tokens": 5 });
    if request.json()["stream"] != true {
        let choice = json!({ "message": { "content": "fine" }, "finish_reason": "stop" });
        return reply.json(&json!({ "choices": [choice], "usage": usage }));
    }
    let last = json!({ "choices": [], "usage": usage });
    stream(reply, &[chunk("fine"), last]);
    reply.write("data: [DONE]\n\n");
}

/// The mesh's budget, once no call is in flight.
fn settled(mesh: &Mesh) -> Value {
    until("all reservations to end", || {
        Some(mesh.json(&["budget", "show", "mesh"])).filter(|account| account["reserved"] == 0)
    })
}

/// The `spec` of a call's audit event.
fn audited(mesh: &Mesh, answer: &Answer) -> Value {
    mesh.event(answer.header("kgents-event").unwrap())["spec"].clone()
}
