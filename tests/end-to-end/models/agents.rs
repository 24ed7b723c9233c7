//! The gateway's compatibility with coding agents and their providers.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Sidecar};
use serde_json::{Value, json};

use super::estimates::{scripted, settings};
use super::{CHAT, DEFAULT_LIMIT, MESSAGES, RESPONSES, answer, chat, entry, refuse, start, stream};
use crate::governance::assert_has;

#[test]
fn a_spent_budget_names_its_reset_and_asks_for_no_long_sleep() {
    let server = Scripted::start(scripted);
    for (limit, retry_after) in [
        ("tokens: 9", Some("60")),
        ("tokens: 9999, cost: 0.000001", None),
    ] {
        let limits = format!("{limit}, window: month");
        let mesh = start(&settings(&server, "worst-case"), &limits);
        let sidecar = Sidecar::join(&mesh, "writer", None);
        for client in [mesh.client_of("ada"), sidecar.client()] {
            for (path, is_stream) in [(CHAT, false), (RESPONSES, true), (MESSAGES, true)] {
                let got = client.post(path, &chat("m", &json!({ "stream": is_stream })));
                assert_eq!((got.status, got.header("retry-after")), (429, retry_after));
                assert_eq!(got.header("x-should-retry"), Some("false"));
                assert_eq!(
                    got.header("kgents-retry-after").is_some(),
                    retry_after.is_some()
                );
                assert_has(got.text(), "-01T00:00:00Z");
            }
        }
    }
}

#[test]
fn a_provider_gets_the_operators_headers_and_no_caller_sees_them() {
    const SECRET: &str = "portal-secret";
    let server = Scripted::start(|request, reply| refuse(reply, 400, request.header("x-portal")));
    let headers = json!({
        "X-Portal": { "file": "portal" }, "x-title": "${UNSET_TITLE:-team}", "anthropic-beta": "ours",
    });
    let provider = entry(&server, &json!({ "api": "anthropic", "headers": headers }));
    let mesh = start(&json!({ "providers": { "p": provider } }), DEFAULT_LIMIT);
    let ada = mesh.client_of("ada").with("anthropic-beta", "hers");
    let call = || ada.post(MESSAGES, &chat("m", &json!({})));
    assert_has(call().text(), "cannot use the headers of the provider `p`");
    mesh.write("portal", &format!("{SECRET}\n"));
    assert_eq!(call().json()["error"]["message"], "***");
    let got = server.received().pop().unwrap();
    let values = ["x-portal", "x-title", "anthropic-beta"].map(|name| got.header(name));
    assert_eq!(values, [SECRET, "team", "hers,ours"]);
    assert!(got.header("user-agent").starts_with("kgents/"));
    assert!(!mesh.log().contains(SECRET));
}

#[test]
fn a_session_id_is_stable_and_differs_between_sessions_and_callers() {
    let server = Scripted::start(answer);
    let provider = entry(&server, &json!({ "session_header": "x-opencode-session" }));
    let mut mesh = start(&json!({ "providers": { "p": provider } }), DEFAULT_LIMIT);
    let arrives = |client: Client, session: &str| {
        let client = client.with("x-session-affinity", session);
        assert_eq!(client.post(CHAT, &chat("m", &json!({}))).status, 200);
        let got = server.received().pop().unwrap();
        let id = got.header("x-opencode-session").to_owned();
        assert_eq!(
            (id.len(), got.header("x-session-affinity")),
            (32, if session.is_empty() { "" } else { &id })
        );
        id
    };
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let ids = [
        arrives(mesh.client_of("ada"), "ada-1"),
        arrives(mesh.client_of("ada"), "ada-2"),
        arrives(mesh.client_of("ada"), ""),
        arrives(mesh.client_of("bob"), "ada-1"),
        arrives(sidecar.client(), "ada-1"),
        arrives(sidecar.client(), "ada-2"),
    ];
    assert_eq!(
        std::collections::HashSet::from(ids.clone()).len(),
        ids.len()
    );
    mesh.restart();
    assert_eq!(arrives(mesh.client_of("ada"), "ada-1"), ids[0]);
}

#[test]
fn an_emoji_that_a_provider_splits_between_events_arrives_whole() {
    let halves = [r"\ud83d", r"\ude80"];
    let chunks =
        halves.map(|half| format!(r#"{{"choices":[{{"delta":{{"content":"{half}"}}}}]}}"#));
    let events = format!(
        "data: {}\n\ndata: {}\n\ndata: [DONE]\n\n",
        chunks[0], chunks[1]
    );
    let sent = events.clone();
    let server = Scripted::start(move |_, reply| {
        stream(reply, &[]);
        reply.write(&sent);
    });
    let mesh = start(&settings(&server, "estimate"), DEFAULT_LIMIT);
    let body = chat("m", &json!({ "stream": true }));
    assert_has(mesh.client_of("ada").post(CHAT, &body).text(), &events);
}

#[test]
fn only_the_caller_for_whom_a_provider_made_a_file_can_send_it() {
    let server = Scripted::start(scripted);
    let mesh = start(&settings(&server, "estimate"), DEFAULT_LIMIT);
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    let block = |id: &str| {
        let output = json!({ "type": "code_execution_output", "file_id": id });
        json!({ "type": "code_execution_tool_result", "content": { "content": [output] } })
    };
    let history =
        |id: &str| json!({ "messages": [{ "role": "assistant", "content": [block(id)] }] });
    let cited = |id: &str| json!({ "type": "container_file_citation", "file_id": id });
    let input = |id: &str| json!({ "input": [{ "role": "user", "content": [{ "type": "input_file", "file_id": id }] }] });
    // The route, the provider's response or events, and a request that names the file.
    #[rustfmt::skip]
    let cases: [(_, Value, _); 4] = [
        (MESSAGES, json!({ "content": [block("file_1")] }), history("file_1")),
        (MESSAGES, json!([{ "content_block": block("file_2") }, { "type": "message_stop" }]), history("file_2")),
        (RESPONSES, json!({ "output": [{ "content": [{ "annotations": [cited("cfile_3")] }] }] }), input("cfile_3")),
        (RESPONSES, json!([{ "annotation": cited("cfile_4") }, { "type": "response.completed" }]), input("cfile_4")),
    ];
    for (path, made, naming) in cases {
        let status = |client: &Client| client.post(path, &chat("m", &naming)).status;
        assert_eq!(status(&ada), 400);
        let making = json!({ "stream": made.is_array(), "metadata": made });
        assert_eq!(ada.post(path, &chat("m", &making)).status, 200);
        assert_eq!([status(&ada), status(&bob)], [200, 400], "{naming}");
    }
}
