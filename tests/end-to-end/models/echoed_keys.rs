//! Providers that repeat their key, as a debugging proxy does.

use std::sync::{Mutex, mpsc};

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, Sidecar};
use serde_json::{Value, json};

use super::{CHAT, DEFAULT_LIMIT, KEY, MESSAGES, RESPONSES, chat, chunk, entry, start, stream};
use crate::governance::assert_has;

const TOKEN: &str = "Z2F0ZXdheQ/+dG9rZW4=";

fn mesh(server: &Scripted) -> Mesh {
    let headers =
        json!({ "x-gateway-authorization": format!("Basic {TOKEN}"), "x-title": "team-portal" });
    let openai = entry(server, &json!({ "headers": headers }));
    let anthropic = entry(server, &json!({ "headers": headers, "api": "anthropic" }));
    start(
        &json!({ "providers": { "o": openai, "a": anthropic } }),
        DEFAULT_LIMIT,
    )
}

#[test]
fn a_key_is_masked_in_the_answer_of_every_route() {
    let server = Scripted::start(|request, reply| {
        let text = format!("team-portal sent {KEY} and {TOKEN}");
        let status = if request.json()["model"] == "refused" {
            400
        } else {
            200
        };
        reply.head(
            status,
            &[("content-type", "application/json"), ("x-request-id", KEY)],
        );
        let body =
            json!({ "id": "resp_1", "object": "response", "data": [{ "id": "m", "note": text }] });
        // Encoders differ in the characters that they escape.
        reply.write(&body.to_string().replace('/', r"\/").replace('+', r"\u002B"));
    });
    let mesh = mesh(&server);
    let ada = mesh.client_of("ada");
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let input = json!({ "model": "m", "input": "hi" });
    for answer in [
        ada.post(CHAT, &chat("m", &json!({}))),
        ada.post(CHAT, &chat("m", &json!({ "stream": true }))),
        sidecar.client().post(CHAT, &chat("m", &json!({}))),
        ada.post(MESSAGES, &chat("m", &json!({}))),
        ada.post("/v1/messages/count_tokens", &chat("m", &json!({}))),
        ada.post("/v1/embeddings", &input),
        ada.post(RESPONSES, &input),
        ada.get("/v1/responses/resp_1"),
        ada.get("/v1/models"),
    ] {
        assert_has(answer.text(), "team-portal sent *** and ***");
        assert_ne!(answer.header("x-request-id"), Some(KEY));
    }
    let refused = ada.post(CHAT, &chat("refused", &json!({})));
    assert_has(refused.text(), "*** sent *** and ***");
}

/// Streams `metadata.say` as deltas, which `|` separates. Chat has a second choice between them.
fn spell(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let deltas = body["metadata"]["say"].as_str().unwrap().split('|');
    let events = deltas.flat_map(|text| match request.path.rsplit('/').next().unwrap() {
        "messages" => vec![json!({ "type": "content_block_delta", "index": 0, "delta": { "type": "text_delta", "text": text } })],
        "responses" => vec![json!({ "type": "response.output_text.delta", "output_index": 0, "delta": text })],
        _ => vec![
            json!({ "choices": [{ "index": 0, "delta": { "tool_calls": [{ "index": 0, "function": { "arguments": text } }] } }] }),
            json!({ "choices": [{ "index": 1, "delta": { "content": "other" } }] }),
        ],
    });
    stream(reply, &events.collect::<Vec<_>>());
    reply.write("data: [DONE]\n\n");
}

#[test]
fn a_key_is_masked_however_a_stream_splits_it() {
    let server = Scripted::start(spell);
    let mesh = mesh(&server);
    let ada = mesh.client_of("ada");
    for (path, pointer) in [
        (CHAT, "/choices/0/delta/tool_calls/0/function/arguments"),
        (RESPONSES, "/delta"),
        (MESSAGES, "/delta/text"),
    ] {
        let deltas = |say: &str| {
            let more = json!({ "stream": true, "input": "hi", "metadata": { "say": say } });
            let answer = ada.post(path, &chat("m", &more)).text();
            let data = answer
                .lines()
                .filter_map(|line| line.strip_prefix("data: "));
            let events = data.filter_map(|data| serde_json::from_str::<Value>(data).ok());
            let texts = events.filter_map(|it| Some(it.pointer(pointer)?.as_str()?.to_owned()));
            texts.collect::<Vec<_>>()
        };
        for at in 0..=KEY.len() {
            let (start, end) = KEY.split_at(at);
            let sent = if at < 4 { start } else { "" };
            assert_eq!(
                deltas(&format!("é {start}|{end} é")).concat(),
                format!("é {sent}*** é"),
                "{path}"
            );
        }
        let letters: Vec<_> = format!("{KEY}{TOKEN}.").chars().map(String::from).collect();
        assert_eq!(
            deltas(&letters.join("|")).concat(),
            "sk-***Z2F***.",
            "{path}"
        );
        assert_eq!(
            deltas("a sk-pro|ject|sk-prov"),
            ["a sk-pro", "ject", "sk-prov"],
            "{path}"
        );
    }
}

#[test]
fn text_that_ends_like_a_public_prefix_is_not_delayed() {
    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let server = Scripted::start(move |_, reply| {
        stream(reply, &[chunk("keys start with sk-")]);
        let _ = released.lock().unwrap().recv();
    });
    let mesh = mesh(&server);
    let request = mesh.client_of("ada").request("POST", CHAT);
    let mut events = request.json(&chat("m", &json!({ "stream": true }))).open();
    assert_eq!(events.event().unwrap(), chunk("keys start with sk-"));
    drop(release);
}
