//! A model call through a sidecar is masked for its provider, and its answer is restored.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{reflex, setup};

const ADDRESS: &str = "ann@acme.test";
const INFER: &str = r#"permit (principal is Agent, action == Action::"infer", resource);"#;
const MASK: &str = "  trigger: { request: { calls: [models] } }\n  \
    then: [{ redact: { detect: [email], restore: true } }]\n";
/// Sidecars get this rule, because it sees messages too. A second run would add another `!`.
const MARK: &str = "  trigger: { request: { calls: [models, messages] } }\n  \
    then: [{ redact: { pattern: '[?]', with: '?!' } }]\n";

/// A provider that repeats the user's text, in a stream in pieces of five bytes.
fn provider() -> Scripted {
    Scripted::start(|request, reply| {
        let request = request.json();
        let text = request["messages"][0]["content"]
            .as_str()
            .unwrap_or_default();
        if request["stream"] != true {
            return reply.json(&json!({ "choices": [{ "message": { "content": text } }] }));
        }
        reply.head(200, &[("content-type", "text/event-stream")]);
        for piece in text.as_bytes().chunks(5) {
            let delta = json!({ "content": String::from_utf8_lossy(piece) });
            let chunk = json!({ "choices": [{ "index": 0, "delta": delta }] });
            reply.write(&format!("data: {chunk}\n\n"));
        }
        let last = json!({ "choices": [{ "index": 0, "delta": {}, "finish_reason": "stop" }] });
        reply.write(&format!("data: {last}\n\ndata: [DONE]\n\n"));
    })
}

fn streamed_text(events: &str) -> String {
    let piece = |line: &str| {
        let chunk: Value = serde_json::from_str(line.strip_prefix("data: ")?).ok()?;
        let content = chunk.pointer("/choices/0/delta/content")?;
        content.as_str().map(str::to_owned)
    };
    events.lines().filter_map(piece).collect()
}

#[test]
#[ignore = "slow"]
fn through_a_sidecar_the_provider_sees_placeholders_and_the_agent_gets_the_values_back() {
    let provider = provider();
    let mut setup = setup(&format!(
        "providers: {{ p: {{ url: '{}/v1', models: [small] }} }}",
        provider.url
    ));
    setup.files.extend([
        ("policies/infer.cedar".to_owned(), INFER.to_owned()),
        ("reflexes/mark.yaml".to_owned(), reflex("mark", MARK)),
        ("reflexes/mask.yaml".to_owned(), reflex("mask", MASK)),
    ]);
    let mesh = Mesh::with(setup);
    let mut writer = Sidecar::join(&mesh, "writer", None);
    let question = format!("Is {ADDRESS} right?");
    for is_stream in [false, true] {
        let messages = json!([{ "role": "user", "content": question }]);
        let request = json!({ "model": "small", "max_tokens": 50, "stream": is_stream, "messages": messages });
        let answer = writer.client().post("/v1/chat/completions", &request);
        let text = if is_stream {
            json!(streamed_text(&answer.text()))
        } else {
            answer.json()["choices"][0]["message"]["content"].take()
        };
        assert_eq!(text, format!("{question}!"), "{}", answer.text());

        let sent = provider.received().pop().unwrap().body;
        assert_eq!(sent.matches("MASKED_EMAIL_").count(), 1, "{sent}");
        assert!(!sent.contains(ADDRESS), "{sent}");
    }
    writer.stop();
    let trail = until("both calls in the trail", || {
        let trail = json!(mesh.trail()).to_string();
        (trail.matches(r#""name":"mask""#).count() == 2).then_some(trail)
    });
    assert!(!trail.contains(ADDRESS) && !writer.log().contains(ADDRESS));
}
