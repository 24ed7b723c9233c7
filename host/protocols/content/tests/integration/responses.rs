//! The places of a whole response, and of a failure.

use kgents_content::{Delivery, Protocol, ResponseFilter};
use kgents_types::{AgentError, Dialect, Failure, FailureKind, Payload, ProviderError};

use crate::rule::{self, CHAT, MASK, MESSAGES, RESPONSES, SECRET, edits, payload, source};

fn filtered(protocol: Protocol, delivery: Delivery, response: Payload) -> Payload {
    let mut scans = Vec::new();
    let sent =
        ResponseFilter::new(protocol, delivery).push(response, true, &mut |text, is_last| {
            scans.push(is_last);
            Ok(edits(&text))
        });
    assert_eq!(scans, [true]);
    let [sent] = sent.unwrap().try_into().unwrap();
    sent
}

fn check(protocol: Protocol, before: &str, after: &str) {
    for delivery in [Delivery::Incremental, Delivery::Whole] {
        assert_eq!(
            source(&filtered(protocol, delivery, payload(before))),
            after
        );
    }
}

fn check_template(protocol: Protocol, template: &str) {
    let (before, after) = rule::fill(template);
    check(protocol, &before, &after);
}

#[test]
fn every_place_of_a_task_is_redacted() {
    let task = r#"{"id":"^","metadata":{"id":"$"},"history":[{"messageId":"^","parts":[{"text":"$"}]}],
        "status":{"state":"TASK_STATE_FAILED","message":{"parts":[{"text":"$"}]}},
        "artifacts":[{"artifactId":"^","name":"$","parts":[{"text":"$"},{"data":["$"]}]}]}"#;
    check_template(Protocol::A2a, task);
    check_template(Protocol::A2a, &format!(r#"{{"task":{task}}}"#));
    check_template(
        Protocol::A2a,
        &format!(r#"{{"tasks":[{task},{task}],"nextPageToken":"^"}}"#),
    );
}

#[test]
fn adjacent_parts_of_an_artifact_are_one_text() {
    let task = |state: &str, texts: [&str; 3]| {
        let parts = texts.map(|text| serde_json::json!({ "text": text }));
        let artifacts = [serde_json::json!({ "artifactId": "a", "parts": parts })];
        serde_json::json!({ "status": { "state": state }, "artifacts": artifacts }).to_string()
    };
    let pieces = ["a key", "-12", "34 key-1"];
    let masked = format!("a {MASK}");
    let ended = "TASK_STATE_COMPLETED";
    let running = "TASK_STATE_WORKING";
    check(
        Protocol::A2a,
        &task(ended, pieces),
        &task(ended, [&masked, "", " key-1"]),
    );
    let before = task(running, pieces);
    let after = task(running, [&masked, "", " "]);
    check(Protocol::A2a, &before, &after);
    let list = |task: &str| format!(r#"{{"tasks":[{task},{task}]}}"#);
    check(Protocol::A2a, &list(&before), &list(&after));
}

// In another guard, `structuredContent` reached the client unscanned.
#[test]
fn every_place_of_an_mcp_event_is_redacted() {
    let events = [
        r#"{"result":{"structuredContent":{"type":"$"},"isError":true,"content":[
            {"type":"text","text":"$"},{"type":"image","data":"^","mimeType":"image/png"},
            {"type":"resource","resource":{"uri":"a:$","text":"$"}},{"type":"resource_link","name":"$"}]}}"#,
        r#"{"result":{"contents":[{"text":"$"}],"messages":[{"role":"user","content":{"text":"$"}}]}}"#,
        r#"{"result":{"taskId":"^","statusMessage":"$","result":{"content":[{"text":"$"}]}}}"#,
        r#"{"result":{"requestState":"^","inputRequests":{"^":{"method":"^","params":{"message":"$"}}}}}"#,
        r#"{"method":"notifications/progress","params":{"progressToken":"^","message":"$"}}"#,
        r#"{"method":"notifications/message","params":{"logger":"$","data":{"level":"$"}}}"#,
    ];
    for event in events {
        check_template(Protocol::Mcp, event);
    }
}

// In another guard, the tool calls of the Responses API were skipped.
#[test]
fn every_place_of_a_models_answer_is_redacted() {
    check_template(
        RESPONSES,
        r#"{"id":"^","instructions":"$","error":{"code":"$"},"output":[
        {"type":"function_call","arguments":"{\"a\":\"%\"}"},{"type":"custom_tool_call","input":"$"},
        {"type":"mcp_call","arguments":"{\"%\":1}","output":"$"},
        {"type":"message","content":[{"text":"$","annotations":[{"url":"https://h/$"}]}]}]}"#,
    );
    check_template(
        CHAT,
        r#"{"id":"^","choices":[{"message":{"content":"$"}},{"message":{"refusal":"$"}}]}"#,
    );
    check_template(
        MESSAGES,
        r#"{"content":[{"thinking":"$","signature":"^"},{"type":"tool_use","input":{"name":"$"}}]}"#,
    );
}

#[test]
fn logprobs_are_emptied_only_if_the_text_changes() {
    let answer = |text: &str, logprobs: &str| {
        format!(r#"{{"choices":[{{"message":{{"content":"{text}"}},"logprobs":{logprobs}}}]}}"#)
    };
    let logprobs = r#"{"content":[{"token":"key"},{"token":"-1234"}]}"#;
    check(
        CHAT,
        &answer(SECRET, logprobs),
        &rule::fill(&answer("$", "null")).1,
    );
    check(CHAT, &answer("fine", logprobs), &answer("fine", logprobs));
}

#[test]
fn an_untouched_response_keeps_its_dialect() {
    for json in [r#"{"message":{"parts":[{"text":"fine key"}]}}"#, "{}"] {
        let response = payload(json).translated_from(Dialect::Protobuf, "old".into());
        let sent = filtered(Protocol::A2a, Delivery::Incremental, response);
        assert_eq!(sent.dialect(), Dialect::Protobuf);
    }
}

#[test]
fn an_unreadable_response_is_refused() {
    let mut filter = ResponseFilter::new(CHAT, Delivery::Whole);
    let broken = Payload::trusted(r#"{"a":"key-1234"#.into());
    let failure = filter
        .push(broken, true, &mut |text, _| Ok(edits(&text)))
        .unwrap_err();
    assert_eq!(failure.kind, FailureKind::InvalidAgentResponse);
}

#[test]
fn every_text_of_a_failure_is_redacted() {
    let failure = |text: &str, json: &str, body: &str| Failure {
        agent_error: Some(Box::new(AgentError {
            code: 1,
            data: Some(payload(json)),
        })),
        provider_error: Some(Box::new(ProviderError {
            status: 400,
            body: body.to_owned(),
        })),
        ..Failure::new(FailureKind::Agent, text)
            .hint(text)
            .fact("a", text)
            .fact("b", json)
    };
    let (json, masked) = rule::fill(r#"{"type": ["\n$"]}"#);
    for (before, after) in [(&*json, &*masked), (SECRET, MASK)] {
        let mut filter = ResponseFilter::new(CHAT, Delivery::Incremental);
        let result = filter.fail(failure(SECRET, &json, before), &mut |text, is_last| {
            assert!(is_last);
            Ok(edits(&text))
        });
        assert_eq!(result, Ok(failure(MASK, &masked, after)));
    }
}
