//! Decodes raw requests of every binding to calls or refusals.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use kgents_codecs::{Decoded, Refusal, ReplyBinding, RequestHead, accepts, decode, needs_body};
use kgents_types::{FailureKind, FeedbackDraft, Operation, RouteCall, Target, Verdict};
use proptest::prelude::*;
use serde_json::{Value, json};

struct Request<'a> {
    method: &'a str,
    path: &'a str,
    headers: &'a [(&'static str, &'a str)],
    body: &'a [u8],
}

const HEADERS: &[(&str, &str)] = &[("content-type", "application/json"), ("a2a-version", "1.0")];

fn send(request: &Request<'_>) -> Result<Decoded, Refusal> {
    let method: Method = request.method.parse().unwrap();
    let (path, query) = match request.path.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (request.path, None),
    };
    let headers: HeaderMap = request
        .headers
        .iter()
        .map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_str(value).unwrap(),
            )
        })
        .collect();
    let head = RequestHead {
        method: &method,
        path,
        query,
        headers: &headers,
    };
    decode(&head, Bytes::copy_from_slice(request.body))
}

fn http(method: &str, path: &str, body: &str) -> Result<Decoded, Refusal> {
    send(&Request {
        method,
        path,
        headers: HEADERS,
        body: body.as_bytes(),
    })
}

fn rpc(body: &str) -> Result<Decoded, Refusal> {
    http("POST", "/", body)
}

fn message() -> Value {
    json!({"messageId": "m1", "role": "ROLE_USER", "parts": [{"text": "hi"}]})
}

fn call(method: &str, params: &Value) -> String {
    json!({"jsonrpc": "2.0", "id": 7, "method": method, "params": params}).to_string()
}

/// A refusal as (kind, message, JSON-RPC id or "-").
fn refused(result: Result<Decoded, Refusal>) -> (FailureKind, String, String) {
    let refusal = match result {
        Ok(decoded) => panic!("accepted: {decoded:?}"),
        Err(refusal) => refusal,
    };
    let id = match &refusal.reply.binding {
        ReplyBinding::JsonRpc { id } => String::from_utf8(id.as_bytes().to_vec()).unwrap(),
        _ => "-".to_owned(),
    };
    (refusal.failure.kind, refusal.failure.message.clone(), id)
}

#[test]
fn a_json_rpc_message_is_decoded_and_keeps_its_bytes() {
    let params = r#"{ "message" : {"messageId":"m1","role":"ROLE_USER","contextId":"c","taskId":"t",
        "referenceTaskIds":["r1","r2"],"future":{"a":[1.50,"\u0041"]},
        "parts":[{"text":"one\n\u00e9"},{"data":{"x":1e2},"mediaType":"application/json"},{"text":"two"},{"url":"http://x/"}]},
        "configuration":{"historyLength":3,"unknown":null},"vendor":{"k":[]}}"#;
    let body =
        format!(r#"{{"id":"a\u0062c","jsonrpc":"2.0","params":{params},"method":"SendMessage"}}"#);
    let decoded = http("POST", "/agents/b-gent/", &body).unwrap();
    assert_eq!(decoded.call.target, Target::Agent("b-gent".into()));
    let ReplyBinding::JsonRpc { id } = &decoded.reply.binding else {
        panic!()
    };
    assert_eq!(id.as_bytes().as_ref(), br#""a\u0062c""#);
    assert!(!decoded.reply.stream);
    let Operation::SendMessage(message) = decoded.call.operation else {
        panic!()
    };
    assert_eq!(message.params.as_bytes().as_ref(), params.as_bytes());
    assert_eq!(message.text, "one\né\ntwo");
    assert_eq!(message.data.unwrap().as_bytes().as_ref(), br#"{"x":1e2}"#);
    assert_eq!(message.task_id.as_deref(), Some("t"));
    assert_eq!(message.context_id.as_deref(), Some("c"));
    assert_eq!(message.message_id, "m1");
    assert_eq!(message.reference_task_ids, ["r1", "r2"]);
}

#[test]
fn every_json_rpc_method_is_dispatched() {
    let sent = json!({"message": message()});
    let task = json!({"id": "t1", "historyLength": 2});
    assert!(matches!(
        rpc(&call("SendMessage", &sent)).unwrap().call.operation,
        Operation::SendMessage(_)
    ));
    let streamed = rpc(&call("SendStreamingMessage", &sent)).unwrap();
    assert!(matches!(
        streamed.call.operation,
        Operation::StreamMessage(_)
    ));
    assert!(streamed.reply.stream);
    for method in ["GetTask", "CancelTask", "SubscribeToTask"] {
        let call = match rpc(&call(method, &task)).unwrap().call.operation {
            Operation::GetTask(call) if method == "GetTask" => call,
            Operation::CancelTask(call) if method == "CancelTask" => call,
            Operation::SubscribeToTask(call) if method == "SubscribeToTask" => call,
            other => panic!("{other:?}"),
        };
        assert_eq!(call.task_id, "t1");
        assert_eq!(call.params.as_bytes().as_ref(), task.to_string().as_bytes());
    }
    for (method, kind) in [
        ("message/send", FailureKind::UnknownMethod),
        ("sendmessage", FailureKind::UnknownMethod),
    ] {
        let (found, _, id) = refused(rpc(&call(method, &json!({}))));
        assert_eq!((found, id.as_str()), (kind, "7"), "{method}");
    }
    let old = rpc(&call("message/send", &json!({}))).unwrap_err();
    assert_eq!(
        old.failure.hint.as_deref(),
        Some("in A2A 1.0 this is `SendMessage`; for 0.3 send the header A2A-Version: 0.3")
    );
}

#[test]
fn both_bindings_decode_task_lists_and_push_configurations() {
    let operation = |decoded: Result<Decoded, _>| decoded.unwrap().call.operation;
    let list =
        json!({"contextId": "c", "pageSize": 3, "pageToken": "p", "status": "TASK_STATE_WORKING"});
    let query = "/tasks?contextId=c&pageSize=3&pageToken=p&status=TASK_STATE_WORKING";
    for found in [rpc(&call("ListTasks", &list)), http("GET", query, "")] {
        let Operation::ListTasks(found) = operation(found) else {
            panic!("expected ListTasks");
        };
        let wanted = (Some("c"), Some(3), Some("p"));
        let context = found.context_id.as_deref();
        let token = found.page_token.as_deref();
        assert_eq!((context, found.page_size, token), wanted);
        assert_eq!(
            serde_json::from_slice::<Value>(found.params.as_bytes()).unwrap(),
            list
        );
    }
    let bare = json!({"jsonrpc": "2.0", "id": 7, "method": "ListTasks"});
    assert!(rpc(&bare.to_string()).is_ok(), "all members are optional");
    let config = json!({"taskId": "t", "url": "https://caller.example/hook"});
    let path = "/tasks/t/pushNotificationConfigs";
    let body = json!({"url": "https://caller.example/hook"}).to_string();
    for (method, params, found) in [
        ("Create", config, http("POST", path, &body)),
        ("List", json!({"taskId": "t"}), http("GET", path, "")),
        (
            "Get",
            json!({"taskId": "t", "id": "p"}),
            http("GET", &format!("{path}/p"), ""),
        ),
        (
            "Delete",
            json!({"taskId": "t", "id": "p"}),
            http("DELETE", &format!("{path}/p"), ""),
        ),
    ] {
        let plural = if method == "List" { "s" } else { "" };
        let name = format!("{method}TaskPushNotificationConfig{plural}");
        for found in [rpc(&call(&name, &params)), found] {
            let Operation::PushConfig(found) = operation(found) else {
                panic!("expected PushConfig: {name}");
            };
            assert_eq!(found.verb.method(), name);
            let read: Value = serde_json::from_slice(found.params.as_bytes()).unwrap();
            assert_eq!(read, params, "{name}");
            let id = params.get("id").and_then(Value::as_str);
            assert_eq!((found.task_id.as_str(), found.id.as_deref()), ("t", id));
        }
    }
    for (method, params, wrong) in [
        ("ListTasks", json!({"pageSize": 0}), "`pageSize`"),
        (
            "ListTasks",
            json!({"page_size": 1, "pageSize": 1}),
            "`pageSize` is given twice",
        ),
        ("ListTasks", json!({"PageSize": 1}), "`PageSize`"),
        (
            "GetTaskPushNotificationConfig",
            json!({"taskId": "t"}),
            "`id`",
        ),
        ("ListTaskPushNotificationConfigs", json!({}), "`taskId`"),
    ] {
        let (kind, message, _) = refused(rpc(&call(method, &params)));
        assert_eq!(kind, FailureKind::InvalidParams, "{method}");
        assert!(message.contains(wrong), "{method}: {message}");
    }
    // The snake_case names are accepted: ProtoJSON allows them, and these bytes are never forwarded.
    let list = json!({"context_id": "c", "page_size": 2, "include_artifacts": false});
    let Operation::ListTasks(found) = operation(rpc(&call("ListTasks", &list))) else {
        panic!("expected ListTasks");
    };
    assert_eq!(
        (found.context_id.as_deref(), found.page_size),
        (Some("c"), Some(2))
    );
    assert_eq!(
        serde_json::from_slice::<Value>(found.params.as_bytes()).unwrap(),
        json!({"contextId": "c", "pageSize": 2, "includeArtifacts": false})
    );
    let config = json!({"task_id": "t", "id": "p", "url": "https://caller.example/hook"});
    let create = call("CreateTaskPushNotificationConfig", &config);
    let Operation::PushConfig(found) = operation(rpc(&create)) else {
        panic!("expected PushConfig");
    };
    assert_eq!(found.task_id, "t");
    assert_eq!(
        found.params.member("taskId").unwrap().as_bytes().as_ref(),
        b"\"t\""
    );
    let other = json!({"taskId": "u", "url": "https://caller.example/hook"});
    assert_eq!(
        refused(http("POST", path, &other.to_string())).0,
        FailureKind::InvalidParams
    );
}

#[test]
fn an_invalid_request_gets_the_json_rpc_error_of_the_specification() {
    let good = r#""jsonrpc":"2.0","method":"GetTask","params":{"id":"t"}"#;
    let cases = [
        (String::new(), FailureKind::Malformed, "null"),
        ("{".into(), FailureKind::Malformed, "null"),
        (
            format!(r#"{{{good},"id":1}} x"#),
            FailureKind::Malformed,
            "null",
        ),
        ("[".into(), FailureKind::Malformed, "null"),
        ("[1,]".into(), FailureKind::Malformed, "null"),
        ("[]".into(), FailureKind::InvalidRequest, "null"),
        (
            format!(r#"[{{{good},"id":1}}]"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        ("7".into(), FailureKind::InvalidRequest, "null"),
        ("null".into(), FailureKind::InvalidRequest, "null"),
        (format!("{{{good}}}"), FailureKind::InvalidRequest, "null"),
        (
            format!(r#"{{{good},"id":true}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":{{}}}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":[1]}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":1,"id":2}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":1,"Id":2}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":1,"method":"CancelTask"}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":1,"METHOD":"CancelTask"}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":1,"param\u017f":{{}}}}"#),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            format!(r#"{{{good},"id":"{}"}}"#, "x".repeat(600)),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            r#"{"jsonrpc":"1.0","id":1,"method":"GetTask"}"#.into(),
            FailureKind::InvalidRequest,
            "1",
        ),
        (
            r#"{"id":1.5,"method":"GetTask"}"#.into(),
            FailureKind::InvalidRequest,
            "1.5",
        ),
        (
            r#"{"jsonrpc":2.0,"id":1,"method":"GetTask"}"#.into(),
            FailureKind::InvalidRequest,
            "1",
        ),
        (
            r#"{"jsonrpc":"2.0","id":"a"}"#.into(),
            FailureKind::InvalidRequest,
            "\"a\"",
        ),
        (
            r#"{"jsonrpc":"2.0","id":null,"method":7}"#.into(),
            FailureKind::InvalidRequest,
            "null",
        ),
        (
            r#"{"jsonrpc":"2.0","id":1,"method":""}"#.into(),
            FailureKind::InvalidRequest,
            "1",
        ),
        (
            r#"{"jsonrpc":"2.0","id":1,"method":"GetTask"}"#.into(),
            FailureKind::InvalidParams,
            "1",
        ),
        (
            r#"{"jsonrpc":"2.0","id":1,"method":"GetTask","params":["t"]}"#.into(),
            FailureKind::InvalidParams,
            "1",
        ),
        (
            r#"{"jsonrpc":"2.0","id":1,"method":"GetTask","params":null}"#.into(),
            FailureKind::InvalidParams,
            "1",
        ),
    ];
    for (body, kind, id) in cases {
        let (found, message, found_id) = refused(rpc(&body));
        assert_eq!((found, found_id.as_str()), (kind, id), "{body}: {message}");
    }
    let deep = format!(
        r#"{{"jsonrpc":"2.0","id":1,"method":"GetTask","params":{{"id":"t","x":{}{}}}}}"#,
        "[".repeat(100_000),
        "]".repeat(100_000)
    );
    assert_eq!(refused(rpc(&deep)).0, FailureKind::Malformed);
    let in_string = format!(r#"{{{good},"id":1,"x":"{}\""}}"#, "[".repeat(500));
    assert!(rpc(&in_string).is_ok());
    let bytes = send(&Request {
        method: "POST",
        path: "/",
        headers: HEADERS,
        body: b"{\"a\":\"\xff\"}",
    });
    assert_eq!(refused(bytes).0, FailureKind::Malformed);
}

/// Covers the ways in which the mesh and an agent could read one request differently.
#[test]
fn an_ambiguous_field_is_refused() {
    let with = |message: &str| format!(r#"{{"message":{{{message}}}}}"#);
    let good = r#""messageId":"m","role":"ROLE_USER","parts":[{"text":"hi"}]"#;
    let cases = [
        (
            with(&format!(r#"{good},"taskId":"a","taskId":"b""#)),
            "`message.taskId` is given twice",
        ),
        (
            with(&format!(r#"{good},"taskId":"a","task_id":"b""#)),
            "`message.task_id` could be mistaken for",
        ),
        (
            with(&format!(r#"{good},"task_id":"b""#)),
            "`message.task_id` could be mistaken for `message.taskId`",
        ),
        (
            with(&format!(r#"{good},"TASKID":"b""#)),
            "`message.TASKID` could be mistaken",
        ),
        (
            with(&format!(r#"{good},"ta\u017f\u212aId":"b""#)),
            "could be mistaken for `message.taskId`",
        ),
        (
            with(&format!(r#"{good},"taskId\u0000x":"b""#)),
            "could be mistaken for `message.taskId`",
        ),
        (
            with(&format!(r#"{good},"task\u0049d":"a","taskId":"b""#)),
            "given twice",
        ),
        (
            with(&format!(r#"{good},"context-id":"b""#)),
            "could be mistaken for `message.contextId`",
        ),
        (
            with(&format!(r#"{good},"message_id":"b""#)),
            "could be mistaken for `message.messageId`",
        ),
        (
            with(&format!(r#"{good},"Parts":[]"#)),
            "could be mistaken for `message.parts`",
        ),
        (
            with(&format!(r#"{good},"parts":[{{"text":"x"}}]"#)),
            "`message.parts` is given twice",
        ),
        (
            with(&format!(r#"{good},"reference_task_ids":["x"]"#)),
            "`message.referenceTaskIds`",
        ),
        (
            with(r#""messageId":"m","role":"ROLE_USER","parts":[{"text":"a","text":"b"}]"#),
            "`message.parts[].text` is given twice",
        ),
        (
            with(r#""messageId":"m","role":"ROLE_USER","parts":[{"text":"a","Text":"b"}]"#),
            "`message.parts[].Text` could be mistaken",
        ),
        (
            with(
                r#""messageId":"m","role":"ROLE_USER","parts":[{"text":"a"},{"text":"a","data":1}]"#,
            ),
            "`message.parts[1]` has more than one",
        ),
        (
            format!(r#"{{"message":{{{good}}},"message":{{{good}}}}}"#),
            "`message` is given twice",
        ),
        (
            format!(r#"{{"message":{{{good}}},"Message":{{}}}}"#),
            "`Message` could be mistaken for `message`",
        ),
        (
            format!(r#"{{"message":{{{good}}},"tenant":"acme"}}"#),
            "`tenant` is not supported",
        ),
        (
            format!(r#"{{"message":{{{good}}},"Tenant":"acme"}}"#),
            "`Tenant` could be mistaken",
        ),
        (
            format!(r#"{{"message":{{{good}}},"configuration":{{}},"configuration":{{}}}}"#),
            "`configuration` is given twice",
        ),
        (
            format!(
                r#"{{"message":{{{good}}},"configuration":{{"task_push_notification_config":{{"url":"http://x"}}}}}}"#
            ),
            "could be mistaken for `configuration.taskPush",
        ),
    ];
    for (params, expected) in cases {
        for body in [
            format!(r#"{{"jsonrpc":"2.0","id":7,"method":"SendMessage","params":{params}}}"#),
            format!(
                r#"{{"jsonrpc":"2.0","id":7,"method":"SendStreamingMessage","params":{params}}}"#
            ),
        ] {
            let (kind, message, id) = refused(rpc(&body));
            assert_eq!(
                (kind, id.as_str()),
                (FailureKind::InvalidParams, "7"),
                "{body}"
            );
            assert!(message.contains(expected), "{params}: {message}");
        }
        let (kind, message, _) = refused(http("POST", "/message:send", &params));
        assert_eq!(kind, FailureKind::InvalidParams, "{params}");
        assert!(message.contains(expected), "{params}: {message}");
    }
    for params in [
        r#"{"id":"a","id":"b"}"#,
        r#"{"id":"a","ID":"b"}"#,
        r#"{"id":"a","_id":"b"}"#,
        r#"{"id":"a","tenant":"x"}"#,
    ] {
        let body = format!(r#"{{"jsonrpc":"2.0","id":7,"method":"GetTask","params":{params}}}"#);
        assert_eq!(
            refused(rpc(&body)).0,
            FailureKind::InvalidParams,
            "{params}"
        );
        assert_eq!(
            refused(http("POST", "/tasks/a:cancel", params)).0,
            FailureKind::InvalidParams,
            "{params}"
        );
    }
}

#[test]
fn a_value_of_the_wrong_type_is_named_with_a_matching_hint() {
    for (method, params) in [
        ("SendMessage", "[1]"),
        ("SendStreamingMessage", "null"),
        ("GetTask", "\"t\""),
        ("CancelTask", "7"),
    ] {
        let body = format!(r#"{{"jsonrpc":"2.0","id":7,"method":"{method}","params":{params}}}"#);
        let failure = rpc(&body).unwrap_err().failure;
        assert_eq!(failure.kind, FailureKind::InvalidParams, "{body}");
        assert_eq!(failure.message, "`params` must be an object", "{body}");
        let hint = failure.hint.unwrap();
        assert!(hint.contains("by name"), "{hint}");
    }
    let failure = http("POST", "/message:send", "[1]").unwrap_err().failure;
    assert_eq!(failure.message, "the body must be an object");
    assert_eq!(failure.hint.as_deref(), Some("send one JSON object"));
    let twice = http("POST", "/tasks/a:cancel", r#"{"id":"a","id":"b"}"#).unwrap_err();
    let hint = twice.failure.hint.unwrap();
    assert!(hint.contains("each field once"), "{hint}");
}

#[test]
fn an_incomplete_message_is_refused_by_field() {
    let mut cases = vec![
        (json!({}), "`message`"),
        (json!({"message": null}), "`message`"),
        (json!({"message": "hi"}), "`message` must be an object"),
        (json!({"message": []}), "`message` must be an object"),
    ];
    for (field, value, expected) in [
        (
            "messageId",
            json!(""),
            "`message.messageId` is missing or empty",
        ),
        (
            "messageId",
            json!(null),
            "`message.messageId` is missing or empty",
        ),
        (
            "messageId",
            json!(7),
            "`message.messageId` must be a string",
        ),
        (
            "messageId",
            json!("a".repeat(300)),
            "`message.messageId` is longer",
        ),
        (
            "messageId",
            json!("a\nb"),
            "`message.messageId` contains a control character",
        ),
        ("taskId", json!(["t"]), "`message.taskId` must be a string"),
        (
            "contextId",
            json!({}),
            "`message.contextId` must be a string",
        ),
        ("role", json!(null), "`message.role` is missing"),
        ("role", json!(""), "`message.role` is missing"),
        ("role", json!(1), "`message.role` must be a string"),
        ("parts", json!([]), "`message.parts` is missing or empty"),
        ("parts", json!(null), "`message.parts` is missing or empty"),
        (
            "parts",
            json!({"text": "x"}),
            "`message.parts` must be an array",
        ),
        ("parts", json!("x"), "`message.parts` must be an array"),
        ("parts", json!(["x"]), "`message.parts[]` must be an object"),
        (
            "parts",
            json!([null]),
            "`message.parts[]` must be an object",
        ),
        (
            "parts",
            json!([{"text": 7}]),
            "`message.parts[].text` must be",
        ),
        (
            "referenceTaskIds",
            json!("x"),
            "`message.referenceTaskIds` must be",
        ),
        (
            "referenceTaskIds",
            json!([7]),
            "`message.referenceTaskIds` must be",
        ),
    ] {
        let mut message = message();
        message.as_object_mut().unwrap().insert(field.into(), value);
        cases.push((json!({"message": message}), expected));
    }
    for field in ["messageId", "role", "parts"] {
        let mut message = message();
        message.as_object_mut().unwrap().remove(field);
        cases.push((json!({"message": message}), "is missing"));
    }
    for (params, expected) in cases {
        let (kind, message, _) = refused(rpc(&call("SendMessage", &params)));
        assert_eq!(kind, FailureKind::InvalidParams, "{params}");
        assert!(message.contains(expected), "{params}: {message}");
        assert_eq!(
            refused(http("POST", "/message:stream", &params.to_string())).0,
            kind
        );
    }
    let push = json!({"message": message(), "configuration": {"taskPushNotificationConfig": {"url": "http://x/"}}});
    let Operation::SendMessage(sent) = rpc(&call("SendMessage", &push)).unwrap().call.operation
    else {
        panic!("expected SendMessage");
    };
    assert_eq!(
        sent.push.unwrap().as_bytes().as_ref(),
        br#"{"url":"http://x/"}"#
    );
    let nulls = json!({"tenant": "", "message": {"messageId": "m", "role": "ROLE_USER", "taskId": null,
        "contextId": "", "parts": [{"text": "x", "data": null, "raw": null}]},
        "configuration": {"taskPushNotificationConfig": null}});
    let Operation::SendMessage(sent) = rpc(&call("SendMessage", &nulls)).unwrap().call.operation
    else {
        panic!()
    };
    assert_eq!(
        (sent.task_id, sent.context_id, sent.data),
        (None, None, None)
    );
}

#[test]
fn only_the_a2a_bindings_require_a_version() {
    let good = call("SendMessage", &json!({"message": message()}));
    let plain = json!({"message": message()}).to_string();
    let json = ("content-type", "application/json");
    let try_with = |path: &str, headers: &[(&'static str, &str)], body: &str| {
        let method = if body.is_empty() { "GET" } else { "POST" };
        match send(&Request {
            method,
            path,
            headers,
            body: body.as_bytes(),
        }) {
            Ok(_) => None,
            Err(refusal) => Some(refusal.failure.kind),
        }
    };
    for (value, fits) in [
        ("1.0", true),
        (" 1.0 ", true),
        ("1.0.1", true),
        ("", false),
        ("0.3", false),
        ("1", false),
        ("1.1", false),
        ("1.00", false),
        ("1.0.", false),
        ("1.0.x", false),
        ("2.0", false),
    ] {
        let expected = (!fits).then_some(FailureKind::VersionNotSupported);
        let headers = [json, ("a2a-version", value)];
        assert_eq!(try_with("/", &headers, &good), expected, "{value:?}");
        assert_eq!(
            try_with("/message:send", &headers, &plain),
            expected,
            "{value:?}"
        );
        assert_eq!(try_with("/tasks/t", &headers, ""), expected, "{value:?}");
        let query = value.trim();
        assert_eq!(
            try_with(&format!("/?A2A-Version={query}"), &[json], &good),
            expected
        );
        assert_eq!(
            try_with(&format!("/tasks/t?a2a-version={query}"), &[], ""),
            expected
        );
    }
    assert_eq!(
        try_with("/", &[json], &good),
        Some(FailureKind::VersionNotSupported)
    );
    let twice = [json, ("a2a-version", "1.0"), ("a2a-version", "0.3")];
    assert_eq!(
        try_with("/", &twice, &good),
        Some(FailureKind::VersionNotSupported)
    );
    let one = [json, ("a2a-version", "1.0")];
    assert_eq!(try_with("/?A2A-Version=1.0", &one, &good), None);
    assert_eq!(
        try_with("/?A2A-Version=0.3", &one, &good),
        Some(FailureKind::VersionNotSupported)
    );
    assert_eq!(try_with("/.well-known/agent-card.json", &[], ""), None);
    assert_eq!(try_with("/v1/agents", &[], ""), None);
    assert_eq!(try_with("/v1/route", &[json], r#"{"text":"x"}"#), None);
    let refusal = send(&Request {
        method: "POST",
        path: "/",
        headers: &[json],
        body: good.as_bytes(),
    })
    .unwrap_err();
    assert_eq!(
        refusal.failure.hint.as_deref(),
        Some("send the header A2A-Version: 1.0")
    );
    assert!(
        matches!(refusal.reply.binding, ReplyBinding::JsonRpc { id } if id.as_bytes().as_ref() == b"7")
    );
}

#[test]
fn a_body_requires_a_json_content_type() {
    let good = call("SendMessage", &json!({"message": message()}));
    for (kind, fits) in [
        ("application/json", true),
        ("Application/JSON; charset=utf-8", true),
        ("application/a2a+json", true),
        ("text/plain", false),
        ("application/x-www-form-urlencoded", false),
        ("multipart/form-data", false),
        ("json", false),
        ("", false),
    ] {
        let headers = [("content-type", kind), ("a2a-version", "1.0")];
        let result = send(&Request {
            method: "POST",
            path: "/",
            headers: &headers,
            body: good.as_bytes(),
        });
        match result {
            Ok(_) => assert!(fits, "{kind}"),
            Err(refusal) => assert_eq!(
                (refusal.failure.kind, fits),
                (FailureKind::MediaType, false),
                "{kind}"
            ),
        }
    }
    let headers = [("a2a-version", "1.0")];
    let absent = Request {
        method: "POST",
        path: "/v1/route",
        headers: &headers,
        body: b"{}",
    };
    assert_eq!(refused(send(&absent)).0, FailureKind::MediaType);
}

#[test]
fn http_json_tasks_come_from_path_and_query() {
    let get = |path: &str| match http("GET", path, "") {
        Ok(Decoded { call, .. }) => match call.operation {
            Operation::GetTask(task) => Ok((
                task.task_id,
                String::from_utf8(task.params.as_bytes().to_vec()).unwrap(),
            )),
            other => panic!("{other:?}"),
        },
        Err(refusal) => Err((refusal.failure.kind, refusal.failure.message.clone())),
    };
    let found = |id: &str, params: &str| Ok((id.to_owned(), params.to_owned()));
    assert_eq!(get("/tasks/t1"), found("t1", r#"{"id":"t1"}"#));
    assert_eq!(
        get("/agents/x/tasks/urn:a%3Ab%22?historyLength=10&A2A-Version=1.0&new=a%20b&tenant="),
        found(
            "urn:a:b\"",
            r#"{"id":"urn:a:b\"","historyLength":10,"new":"a b"}"#
        )
    );
    for query in [
        "historyLength=x",
        "historyLength=1&historyLength=2",
        "history_length=1",
        "id=other",
        "ID=other",
        "tenant=a",
        "a=%zz",
        "historyLength=99999999999",
    ] {
        let kind = get(&format!("/tasks/t?{query}")).map_err(|(kind, _)| kind);
        assert_eq!(kind, Err(FailureKind::InvalidParams), "{query}");
    }
    for id in ["a%2Fb", "%2e%2e", ".", "a%00b", "%ff", "%"] {
        let kind = get(&format!("/tasks/{id}")).map_err(|(kind, _)| kind);
        assert_eq!(kind, Err(FailureKind::TaskNotFound), "{id}");
    }
    assert_eq!(
        get(&format!("/tasks/{}", "a".repeat(300))).map_err(|(kind, _)| kind),
        Err(FailureKind::InvalidParams)
    );

    let cancel = |path: &str, body: &str| match http("POST", path, body) {
        Ok(Decoded { call, .. }) => match call.operation {
            Operation::CancelTask(task) => Ok((
                task.task_id,
                String::from_utf8(task.params.as_bytes().to_vec()).unwrap(),
            )),
            other => panic!("{other:?}"),
        },
        Err(refusal) => Err((refusal.failure.kind, refusal.failure.message.clone())),
    };
    assert_eq!(cancel("/tasks/t:cancel", ""), found("t", r#"{"id":"t"}"#));
    assert_eq!(
        cancel("/tasks/t:cancel", " {} "),
        found("t", r#"{"id":"t"}"#)
    );
    assert_eq!(
        cancel("/tasks/t:cancel/", r#"{"metadata":{"a":1.0},"id":null}"#),
        found("t", r#"{"id":"t","metadata":{"a":1.0}}"#)
    );
    assert_eq!(
        cancel("/tasks/a%3Acancel:cancel", r#"{"id": "a:cancel"}"#),
        found("a:cancel", r#"{"id": "a:cancel"}"#)
    );
    for body in [
        r#"{"id":"other"}"#,
        "[]",
        "7",
        r#"{"id":7}"#,
        r#"{"tenant":"x"}"#,
    ] {
        assert_eq!(
            cancel("/tasks/t:cancel", body).map_err(|(kind, _)| kind),
            Err(FailureKind::InvalidParams),
            "{body}"
        );
    }
    assert_eq!(
        cancel("/tasks/t:cancel", "{").map_err(|(kind, _)| kind),
        Err(FailureKind::Malformed)
    );
}

#[test]
fn every_path_is_classified_before_its_body() {
    use FailureKind::*;
    let cases: &[(&str, &str, Result<bool, FailureKind>)] = &[
        ("POST", "/", Ok(true)),
        ("POST", "//", Ok(true)),
        ("POST", "/agents/a", Ok(true)),
        ("POST", "/agents/a/", Ok(true)),
        ("POST", "/agents/a//", Ok(true)),
        ("GET", "/", Err(MethodNotAllowed)),
        ("DELETE", "/agents/a/", Err(MethodNotAllowed)),
        ("GET", "/.well-known/agent-card.json", Ok(false)),
        ("GET", "/agents/a/.well-known/agent-card.json", Ok(false)),
        ("HEAD", "/.well-known/agent-card.json", Ok(false)),
        ("HEAD", "/tasks/t", Ok(false)),
        ("HEAD", "/v1/agents", Ok(false)),
        ("HEAD", "/v1/agents/a", Ok(false)),
        ("HEAD", "/", Err(MethodNotAllowed)),
        ("HEAD", "/message:send", Err(MethodNotAllowed)),
        (
            "POST",
            "/.well-known/agent-card.json",
            Err(MethodNotAllowed),
        ),
        ("POST", "/message:send", Ok(true)),
        ("POST", "/message:send/", Ok(true)),
        ("POST", "/agents/a/message:stream", Ok(true)),
        ("GET", "/message:send", Err(MethodNotAllowed)),
        ("GET", "/tasks/t", Ok(false)),
        ("POST", "/tasks/t:cancel", Ok(true)),
        ("GET", "/tasks/t:cancel", Err(MethodNotAllowed)),
        ("POST", "/tasks/t", Err(MethodNotAllowed)),
        ("GET", "/tasks/t:subscribe", Ok(true)),
        ("POST", "/tasks/t:subscribe", Ok(true)),
        ("PUT", "/tasks/t:subscribe", Err(MethodNotAllowed)),
        ("GET", "/tasks", Ok(false)),
        ("POST", "/tasks", Err(MethodNotAllowed)),
        ("POST", "/tasks/t/pushNotificationConfigs", Ok(true)),
        ("DELETE", "/tasks/t/pushNotificationConfigs/c", Ok(false)),
        (
            "PATCH",
            "/tasks/t/pushNotificationConfigs/c",
            Err(MethodNotAllowed),
        ),
        ("GET", "/tasks/t/other", Err(UnknownMethod)),
        (
            "GET",
            "/tasks/t/pushNotificationConfigs/c/d",
            Err(UnknownMethod),
        ),
        ("GET", "/extendedAgentCard", Ok(false)),
        ("POST", "/acme/message:send", Err(UnknownMethod)),
        ("GET", "/agents/a/acme/tasks/t", Err(UnknownMethod)),
        ("GET", "/agents", Err(UnknownMethod)),
        ("GET", "/nothing", Err(UnknownMethod)),
        ("GET", "/healthz", Err(UnknownMethod)),
        ("POST", "/agents/A", Err(UnknownAgent)),
        ("POST", "/agents/a_b/message:send", Err(UnknownAgent)),
        ("POST", "/agents/%2e%2e/", Err(UnknownAgent)),
        ("POST", "/agents/%61", Ok(true)),
        ("POST", "/agents//message:send", Err(UnknownAgent)),
        ("POST", "/v1/route", Ok(true)),
        ("GET", "/v1/route", Err(MethodNotAllowed)),
        ("GET", "/v1/agents/", Ok(false)),
        ("POST", "/v1/agents", Ok(true)),
        ("PUT", "/v1/agents", Err(MethodNotAllowed)),
        ("GET", "/v1/agents/a", Ok(false)),
        ("DELETE", "/v1/agents/a", Ok(false)),
        ("POST", "/v1/agents/a", Err(MethodNotAllowed)),
        ("GET", "/v1/agents/a/b", Err(UnknownMethod)),
        ("GET", "/v1/agents/a//", Err(UnknownMethod)),
        ("GET", "/v1/agents/a/card", Ok(false)),
        ("PUT", "/v1/agents/a/card", Err(MethodNotAllowed)),
        ("GET", "/.well-known/jwks.json", Ok(false)),
        ("POST", "/.well-known/jwks.json", Err(MethodNotAllowed)),
        ("GET", "/agents/a/.well-known/jwks.json", Err(UnknownMethod)),
        ("GET", "/v1/agents/A", Err(UnknownAgent)),
        ("HEAD", "/v1/openapi.json", Ok(false)),
        ("POST", "/v1/openapi.json", Err(MethodNotAllowed)),
        ("GET", "/v1/pheromones", Ok(false)),
        ("POST", "/v1/pheromones", Ok(true)),
        ("DELETE", "/v1/pheromones", Err(MethodNotAllowed)),
        ("GET", "/v1/nothing", Err(UnknownMethod)),
        ("GET", "", Err(MethodNotAllowed)),
    ];
    for (method, path, expected) in cases {
        let method: Method = method.parse().unwrap();
        let found = accepts(&method, path).map(|route| route.needs_body());
        assert_eq!(
            found.map_err(|refusal| refusal.failure.kind),
            *expected,
            "{method} {path}"
        );
        assert_eq!(
            needs_body(&method, path),
            *expected == Ok(true),
            "{method} {path}"
        );
    }
    for path in [
        "/agents/../v1/agents",
        "/agents/a/acme/tasks/t",
        "/tasks/t/other",
        "/v1/agents/a/b",
        "/nothing/",
    ] {
        let refusal = http("GET", path, "").unwrap_err();
        assert_eq!(refusal.failure.message, format!("no such path: `{path}`"));
    }
    let tenant = http("POST", "/acme/message:send", "{}").unwrap_err();
    assert!(tenant.failure.hint.as_deref().unwrap().contains("tenant"));
}

#[test]
fn routing_feedback_is_created_listed_and_deleted() {
    let rest = |method: &str, path: &str, body: &str| {
        http(method, path, body).map(|decoded| decoded.call.operation)
    };
    let body =
        r#"{"decision":"d-1","verdict":"wrong","shouldBe":"b","skill":"s","text":"x","agent":"a"}"#;
    let some = |text: &str| Some(text.to_owned());
    let draft = FeedbackDraft {
        decision: "d-1".into(),
        verdict: Verdict::Wrong,
        should_be: some("b"),
        skill: some("s"),
        text: some("x"),
        agent: some("a"),
    };
    let given = rest("POST", "/v1/router/feedback", body).unwrap();
    assert_eq!(given, Operation::GiveFeedback(draft));
    let listed = rest("GET", "/v1/router/feedback", "").unwrap();
    assert_eq!(listed, Operation::ListFeedback);
    let undone = rest("DELETE", "/v1/router/feedback/e%2D1", "").unwrap();
    assert_eq!(undone, Operation::UndoFeedback { id: "e-1".into() });
    let long = format!(r#"{{"decision":"{}","verdict":"right"}}"#, "d".repeat(257));
    for (body, field) in [
        (r#"{"verdict":"right"}"#, "`decision`"),
        (r#"{"decision":"","verdict":"right"}"#, "`decision`"),
        (long.as_str(), "`decision`"),
        (r#"{"decision":"d","verdict":"maybe"}"#, "`verdict`"),
        (
            r#"{"decision":"d","verdict":"wrong","shouldBe":"A B"}"#,
            "`shouldBe`",
        ),
        (
            r#"{"decision":"d","verdict":"wrong","should_be":"b"}"#,
            "`should_be`",
        ),
        (
            r#"{"decision":"d","verdict":"wrong","agent":""}"#,
            "`agent`",
        ),
    ] {
        let (_, message, _) = refused(http("POST", "/v1/router/feedback", body));
        assert!(message.contains(field), "{body}: {message}");
    }
    for (method, path, allow) in [
        ("PUT", "/v1/router/feedback", "GET, POST"),
        ("GET", "/v1/router/feedback/e", "DELETE"),
    ] {
        let refusal = http(method, path, "").unwrap_err();
        assert_eq!(refusal.failure.kind, FailureKind::MethodNotAllowed);
        let hint = refusal.failure.hint.unwrap();
        assert!(hint.ends_with(allow), "{path}: {hint}");
    }
    for path in [
        "/v1/router",
        "/v1/router/feedback/a/b",
        "/v1/router/feedback/..",
    ] {
        let refusal = http("DELETE", path, "").unwrap_err();
        assert_eq!(refusal.failure.kind, FailureKind::UnknownMethod, "{path}");
    }
}

#[test]
fn the_rest_api_accepts_only_documented_input() {
    let rest = |method: &str, path: &str, body: &str| {
        http(method, path, body).map(|decoded| (decoded.call.target, decoded.call.operation))
    };
    let (target, operation) = rest("POST", "/v1/route", r#"{"text":" who? "}"#).unwrap();
    assert_eq!(
        (target, operation),
        (
            Target::Mesh,
            Operation::Route(RouteCall {
                text: " who? ".into(),
                ..RouteCall::default()
            })
        )
    );
    let question = r#"{"text":"and tomorrow?","contextId":"c-1","explain":true}"#;
    let (_, operation) = rest("POST", "/v1/route", question).unwrap();
    let follow_up = RouteCall {
        text: "and tomorrow?".into(),
        context_id: Some("c-1".into()),
        explain: true,
    };
    assert_eq!(operation, Operation::Route(follow_up));
    let long = format!(r#"{{"text":"x","contextId":"{}"}}"#, "c".repeat(257));
    for (body, field) in [
        (long.as_str(), "`contextId`"),
        (r#"{"text":"x","explain":"yes"}"#, "`explain`"),
        (r#"{"text":"x","context_id":"c"}"#, "`context_id`"),
    ] {
        let (_, message, _) = refused(http("POST", "/v1/route", body));
        assert!(message.contains(field), "{message}");
    }
    let (target, operation) = rest("DELETE", "/v1/agents/a-b", "").unwrap();
    assert_eq!(
        (target, operation),
        (Target::Agent("a-b".into()), Operation::RemoveAgent)
    );
    let (_, operation) = rest("GET", "/v1/agents/a", "").unwrap();
    assert_eq!(operation, Operation::DescribeAgent);
    let (target, operation) = rest("GET", "/v1/agents/a/card", "").unwrap();
    assert_eq!(
        (target, operation),
        (Target::Agent("a".into()), Operation::OriginalCard)
    );
    let card = r#"{"name": "x", "n": 1.50}"#;
    let (_, operation) = rest(
        "POST",
        "/v1/agents",
        &format!(r#"{{"name":"a","card": {card}}}"#),
    )
    .unwrap();
    let Operation::RegisterAgent(registration) = operation else {
        panic!()
    };
    assert_eq!(
        registration.card.unwrap().as_bytes().as_ref(),
        card.as_bytes()
    );
    let server = r#"{"mcp":"http://127.0.0.1:9/mcp"}"#;
    let (_, operation) = rest("POST", "/v1/agents", server).unwrap();
    let Operation::RegisterAgent(registration) = operation else {
        panic!()
    };
    assert_eq!(registration.mcp.as_deref(), Some("http://127.0.0.1:9/mcp"));
    let emit = r#"{"type":"WARNING","intensity":0.5,"halfLifeMinutes":1,"target":"a","ttlSeconds":9,"payload":[1.0]}"#;
    let (_, operation) = rest("POST", "/v1/pheromones", emit).unwrap();
    let Operation::Emit(draft) = operation else {
        panic!()
    };
    assert_eq!(
        (
            draft.kind.as_str(),
            draft.payload.unwrap().as_bytes().as_ref()
        ),
        ("WARNING", b"[1.0]".as_slice())
    );
    let (_, operation) = rest(
        "GET",
        "/v1/pheromones?type=WARNING&target=a&min_intensity=0.5&limit=7",
        "",
    )
    .unwrap();
    let Operation::Sense(filter) = operation else {
        panic!()
    };
    assert_eq!(
        (filter.kind.as_deref(), filter.target.as_deref()),
        (Some("WARNING"), Some("a"))
    );
    assert_eq!((filter.min_intensity, filter.limit), (0.5, Some(7)));

    let big = format!(r#"{{"type":"A","payload":"{}"}}"#, "x".repeat(70_000));
    for (method, path, body, expected) in [
        ("POST", "/v1/route", "{}", "missing field `text`"),
        ("POST", "/v1/route", r#"{"text":""}"#, "`text` is empty"),
        ("POST", "/v1/route", r#"{"text":7}"#, "invalid `text`"),
        ("POST", "/v1/route", r#"{"text":"a","more":1}"#, "`more`"),
        (
            "POST",
            "/v1/route",
            r#"{"text":"a","text":"b"}"#,
            "duplicate field `text`",
        ),
        ("POST", "/v1/route", "[]", "invalid body"),
        (
            "POST",
            "/v1/route",
            r#" ["weather",null,false]"#,
            "expected an object",
        ),
        (
            "POST",
            "/v1/agents",
            r#"[null,"http://x",null,null]"#,
            "expected an object",
        ),
        ("POST", "/v1/agents", "{}", "one of `url`, `card` and `mcp`"),
        (
            "POST",
            "/v1/agents",
            r#"{"url":"http://x","card":{}}"#,
            "one of `url`, `card` and `mcp`",
        ),
        (
            "POST",
            "/v1/agents",
            r#"{"url":"http://x","name":"A b"}"#,
            "`name` is not an RFC 1123 label",
        ),
        ("POST", "/v1/pheromones", "{}", "missing field `type`"),
        (
            "POST",
            "/v1/pheromones",
            r#"{"type":"A","half_life_minutes":1}"#,
            "`half_life_minutes`",
        ),
        ("POST", "/v1/pheromones", &big, "`payload` is too large"),
        (
            "GET",
            "/v1/pheromones?kind=A",
            "",
            "no such parameter: `kind`",
        ),
        ("GET", "/v1/pheromones?limit=0", "", "`limit` must be"),
        ("GET", "/v1/pheromones?limit=1001", "", "`limit` must be"),
        (
            "GET",
            "/v1/pheromones?min_intensity=NaN",
            "",
            "`min_intensity` must be",
        ),
        (
            "GET",
            "/v1/pheromones?min_intensity=1.1",
            "",
            "`min_intensity` must be",
        ),
        (
            "GET",
            "/v1/pheromones?type=A&type=B",
            "",
            "`type` is given twice",
        ),
        ("GET", "/v1/pheromones?type=%", "", "percent-escape"),
    ] {
        let (kind, message, _) = refused(http(method, path, body));
        assert_eq!(
            kind,
            FailureKind::InvalidParams,
            "{path} {body:.80}: {message}"
        );
        assert!(message.contains(expected), "{path} {body:.80}: {message}");
    }
    assert_eq!(
        refused(http("POST", "/v1/route", "{")).0,
        FailureKind::Malformed
    );
    assert_eq!(
        refused(http("POST", "/v1/route", r#"{"text":"a"} x"#)).0,
        FailureKind::Malformed
    );
}

#[test]
fn rules_see_custom_headers_but_no_credentials() {
    let sent = |headers: &[(&'static str, &str)]| {
        let headers = [HEADERS, headers].concat();
        let request = Request {
            method: "GET",
            path: "/v1/agents",
            headers: &headers,
            body: b"",
        };
        send(&request)
    };
    let seen = |headers: &[(&'static str, &str)]| sent(headers).unwrap().call.headers;
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(
        seen(&[("accept", "*/*"), ("authorization", "Bearer x")]),
        []
    );
    let response = seen(&[
        ("x-team", "blue"),
        ("user-agent", "curl/8"),
        ("x-api-key", "s"),
        ("x-auth-request-user", "s"),
        ("x-session-id", "s"),
        ("x-sid", "s"),
        ("x-bearer", "s"),
        ("x-csrf-token", "s"),
        ("x-jwt", "s"),
        ("x-goog-iap-jwt-assertion", "s"),
        ("x-amzn-oidc-data", "s"),
        ("x-forwarded-client-cert", "s"),
        ("x-amzn-mtls-clientcert-leaf", "s"),
        ("x-github-otp", "s"),
        ("x-shopify-hmac-sha256", "s"),
        ("cookie", "s"),
    ]);
    assert_eq!(
        response,
        [pair("user-agent", "curl/8"), pair("x-team", "blue")]
    );
    // Headers after a long one are kept: the last may have been added by a proxy.
    let long = "l".repeat(15_000);
    let response = seen(&[("x-environment", "test"), ("x-a", &long), ("cookie", &long)]);
    assert_eq!(
        response,
        [pair("x-a", &long), pair("x-environment", "test")]
    );
    let (kind, message, _) = refused(sent(&[
        ("x-environment", "test"),
        ("x-a", &long),
        ("x-b", &long),
    ]));
    assert_eq!(kind, FailureKind::TooLarge);
    assert_eq!(message, "`x-` headers exceed 16384 bytes");
}

#[test]
fn headers_that_rules_see_are_joined_and_sorted() {
    let mut headers = HeaderMap::new();
    for number in 0..40 {
        let name = HeaderName::try_from(format!("x-{number:02}")).unwrap();
        headers.append(name.clone(), HeaderValue::from_static("a"));
        headers.append(name, HeaderValue::from_static("b"));
    }
    let head = RequestHead {
        method: &Method::GET,
        path: "/v1/agents",
        query: None,
        headers: &headers,
    };
    let response = decode(&head, Bytes::new()).unwrap().call.headers;
    assert_eq!(response.len(), 40);
    assert_eq!(response[39], ("x-39".to_owned(), "a, b".to_owned()));
}

#[test]
fn invalid_utf_8_does_not_hide_a_header_from_rules() {
    let mut headers = HeaderMap::new();
    for value in ["staging \u{e9}".as_bytes(), b"staging \xe9"] {
        let value = HeaderValue::from_bytes(value).unwrap();
        headers.append("x-environment", value);
    }
    let head = RequestHead {
        method: &Method::GET,
        path: "/v1/agents",
        query: None,
        headers: &headers,
    };
    let response = decode(&head, Bytes::new()).unwrap().call.headers;
    let seen = "staging \u{e9}, staging \u{fffd}".to_owned();
    assert_eq!(response, [("x-environment".to_owned(), seen)]);
}

#[test]
fn the_skill_is_read_from_message_metadata() {
    let skill = |metadata: &str| {
        let body = format!(
            r#"{{"message":{{"messageId":"m","role":"ROLE_USER","parts":[{{"text":"x"}}],"metadata":{metadata}}}}}"#
        );
        http("POST", "/message:send", &body).map(|decoded| match decoded.call.operation {
            Operation::SendMessage(message) => message.skill,
            other => panic!("{other:?}"),
        })
    };
    let long = format!(r#"{{"skillId":"{}"}}"#, "s".repeat(300));
    for (metadata, expected) in [
        ("null", None),
        ("{}", None),
        (
            r#"{"skill_id":"a","skillId":"translate"}"#,
            Some("translate"),
        ),
        (r#"{"skill\u0049d":"translate"}"#, Some("translate")),
        (r#"{"skillId":7}"#, None),
        (r#"{"skillId":""}"#, None),
        (long.as_str(), None),
    ] {
        assert_eq!(skill(metadata).unwrap().as_deref(), expected, "{metadata}");
    }
    let (kind, message, _) = refused(http(
        "POST",
        "/message:send",
        r#"{"message":{"messageId":"m","role":"ROLE_USER","parts":[{"text":"x"}],"metadata":{"skillId":"a","skillId":"b"}}}"#,
    ));
    assert_eq!(kind, FailureKind::InvalidParams);
    assert_eq!(message, "`message.metadata.skillId` is given twice");
}

#[test]
fn reflexes_are_listed_and_described() {
    let operation_of = |method: &str, path: &str| http(method, path, "").map(|a| a.call.operation);
    assert_eq!(
        operation_of("GET", "/v1/reflexes"),
        Ok(Operation::ListReflexes)
    );
    let name = "back-off".to_owned();
    let one = Ok(Operation::DescribeReflex { name: name.clone() });
    assert_eq!(operation_of("HEAD", "/v1/reflexes/back-off"), one);
    let forget = Ok(Operation::ForgetReflex { name });
    assert_eq!(
        operation_of("DELETE", "/v1/reflexes/back-off/memory"),
        forget
    );
    for path in [
        "/v1/reflexes",
        "/v1/reflexes/back-off",
        "/v1/reflexes/back-off/memory",
    ] {
        let (kind, ..) = refused(http("POST", path, ""));
        assert_eq!(kind, FailureKind::MethodNotAllowed);
    }
}

#[test]
fn trace_and_extensions_come_with_the_call() {
    let headers = [
        HEADERS[0],
        HEADERS[1],
        (
            "traceparent",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        ),
        ("a2a-extensions", "https://a/x"),
        ("a2a-extensions", "https://b/y"),
    ];
    let body = call("GetTask", &json!({"id": "t"}));
    let call = send(&Request {
        method: "POST",
        path: "/",
        headers: &headers,
        body: body.as_bytes(),
    })
    .unwrap()
    .call;
    assert_eq!(call.traceparent.unwrap().len(), 55);
    assert_eq!(call.extensions.as_deref(), Some("https://a/x,https://b/y"));
}

fn json_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,12}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::hash_map("x[a-zA-Z_ é\"]{0,8}", inner, 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

/// Often invalid JSON-like text, built from the field names that the mesh reads.
fn near_json() -> impl Strategy<Value = String> {
    let pieces = vec![
        "{",
        "}",
        "[",
        "]",
        ":",
        ",",
        "\"",
        "\\",
        "null",
        "1",
        "-",
        "\"id\":",
        "\"method\":\"SendMessage\",",
        "\"params\":",
        "\"message\":",
        "\"parts\":[",
        "\"text\":\"a\"",
        "\"jsonrpc\":\"2.0\",",
        "\"taskId\"",
        "\"task_id\"",
        "\u{0}",
        "\u{17f}",
        "\"\\ud800\"",
        " ",
        "\"messageId\":\"m\",",
        "\"role\":\"r\",",
    ];
    prop::collection::vec(prop::sample::select(pieces), 0..40).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn no_request_makes_the_codec_panic(
        method in prop::sample::select(vec!["GET", "POST", "DELETE", "PUT", "BREW"]),
        path in prop_oneof![".{0,40}", "(/(agents|v1|tasks|%2[eEfF]|message:send|a|:cancel|route|pheromones|%|)){0,5}"],
        query in prop::option::of(".{0,40}"),
        version in prop::option::of("[ -~]{0,6}"),
        body in prop_oneof![
            prop::collection::vec(any::<u8>(), 0..200),
            near_json().prop_map(String::into_bytes),
        ],
    ) {
        let method: Method = method.parse().unwrap();
        let mut headers = HeaderMap::new();
        headers.insert("content-type", HeaderValue::from_static("application/json"));
        headers.insert("a2a-version", HeaderValue::from_str(version.as_deref().unwrap_or("1.0")).unwrap());
        let head = RequestHead { method: &method, path: &path, query: query.as_deref(), headers: &headers };
        match decode(&head, Bytes::from(body)) {
            Ok(decoded) => {
                let note = serde_json::to_string(&decoded.reply).unwrap();
                prop_assert_eq!(serde_json::from_str::<kgents_codecs::ReplyShape>(&note).unwrap(), decoded.reply);
                // Every decoded call survives the gateway's JSON wire format.
                let serialized = serde_json::to_string(&decoded.call).unwrap();
                let call: kgents_types::Call = serde_json::from_str(&serialized).unwrap();
                prop_assert_eq!(&call.target, &decoded.call.target);
                prop_assert_eq!(call.operation.name(), decoded.call.operation.name());
                prop_assert_eq!(serde_json::to_string(&call).unwrap(), serialized);
            }
            // The refusal is valid JSON, whatever input it quotes.
            Err(refusal) => {
                serde_json::from_slice::<Value>(&refusal.encode().body).unwrap();
            }
        }
    }

    #[test]
    fn unread_fields_survive_byte_for_byte(
        extra in json_value(),
        text in ".{0,30}",
        data in json_value(),
        pretty in any::<bool>(),
    ) {
        let params = json!({
            "message": {"messageId": "m", "role": "ROLE_USER", "parts": [{"text": text}, {"data": data}], "zExtra": extra},
            "metadata": extra,
        });
        let params = if pretty { serde_json::to_string_pretty(&params) } else { serde_json::to_string(&params) }.unwrap();
        let body = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"SendMessage","params":{params}}}"#);
        for decoded in [rpc(&body).unwrap(), http("POST", "/message:send", &params).unwrap()] {
            let Operation::SendMessage(message) = decoded.call.operation else { panic!() };
            prop_assert_eq!(message.params.as_bytes().as_ref(), params.as_bytes());
            prop_assert_eq!(&message.text, &text);
            let found = message.data.map(|data| serde_json::from_slice::<Value>(data.as_bytes()).unwrap());
            prop_assert_eq!(found.is_none(), data.is_null());
        }
    }
}
