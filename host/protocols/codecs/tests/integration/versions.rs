//! A2A 0.3 and 1.0 together: callers of either version reach agents of either, and the bytes
//! pass unchanged if both use the same version.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "the functions that tests share are not tests to the lint"
)]

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use kgents_codecs::upstream::{Events, UpstreamRequest, answer, request};
use kgents_codecs::{Card, Decoded, Interface, Refusal, RequestHead, decode};
use kgents_types::{Binding, Failure, FailureKind, Operation, PushTarget, Target};
use serde_json::{Value, json};

const JSON: (&str, &str) = ("content-type", "application/json");

fn send(
    (method, path): (&str, &str),
    headers: &[(&'static str, &str)],
    body: &str,
) -> Result<Decoded, Refusal> {
    let method: Method = method.parse().unwrap();
    let headers: HeaderMap = headers
        .iter()
        .map(|(name, value)| {
            let value = HeaderValue::from_str(value).unwrap();
            (HeaderName::from_static(name), value)
        })
        .collect();
    let (path, query) = match path.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (path, None),
    };
    let head = RequestHead {
        method: &method,
        path,
        query,
        headers: &headers,
    };
    decode(&head, Bytes::copy_from_slice(body.as_bytes()))
}

fn rpc(method: &str, params: &str) -> Result<Decoded, Refusal> {
    let body = format!(r#"{{"jsonrpc":"2.0","id":7,"method":"{method}","params":{params}}}"#);
    send(("POST", "/agents/a"), &[JSON], &body)
}

fn refused(result: Result<Decoded, Refusal>) -> (FailureKind, String) {
    match result {
        Ok(decoded) => panic!("accepted: {decoded:?}"),
        Err(refusal) => (
            refusal.failure.kind,
            refusal.failure.hint.unwrap_or_default(),
        ),
    }
}

fn interface_with(binding: Binding, version: &str) -> Interface {
    Interface {
        url: "http://agent:9/a2a".into(),
        binding,
        version: version.into(),
        tenant: None,
    }
}

fn agent_request(interface: &Interface, operation: &Operation) -> UpstreamRequest {
    request(interface, operation, 1).unwrap()
}

fn parsed(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

const OLD: &str = r#"{ "message":{"kind":"message","messageId":"m","role":"user","x":1.0,"parts":[{"kind":"text","text":"hi"}]}}"#;

#[test]
fn no_version_means_0_3_and_its_methods() {
    let decoded = rpc("message/send", OLD).unwrap();
    assert_eq!(decoded.call.target, Target::Agent("a".into()));
    let Operation::SendMessage(message) = &decoded.call.operation else {
        panic!("{:?}", decoded.call.operation)
    };
    assert_eq!(
        (message.text.as_str(), message.message_id.as_str()),
        ("hi", "m")
    );
    assert_eq!(
        parsed(message.params.as_bytes()),
        json!({"message": {"messageId": "m", "role": "ROLE_USER", "x": 1.0, "parts": [{"text": "hi"}]}})
    );
    let cases = [
        ("message/stream", OLD, "SendStreamingMessage"),
        ("tasks/get", r#"{"id":"t"}"#, "GetTask"),
        ("tasks/cancel", r#"{"id":"t"}"#, "CancelTask"),
        ("tasks/resubscribe", r#"{"id":"t"}"#, "SubscribeToTask"),
        (
            "tasks/pushNotificationConfig/set",
            r#"{"taskId":"t","pushNotificationConfig":{"url":"http://x/"}}"#,
            "CreateTaskPushNotificationConfig",
        ),
        (
            "tasks/pushNotificationConfig/get",
            r#"{"id":"t"}"#,
            "GetTaskPushNotificationConfig",
        ),
        (
            "tasks/pushNotificationConfig/list",
            r#"{"id":"t"}"#,
            "ListTaskPushNotificationConfigs",
        ),
        (
            "tasks/pushNotificationConfig/delete",
            r#"{"id":"t","pushNotificationConfigId":"p"}"#,
            "DeleteTaskPushNotificationConfig",
        ),
        (
            "agent/getAuthenticatedExtendedCard",
            "{}",
            "GetExtendedAgentCard",
        ),
    ];
    for (method, params, name) in cases {
        let decoded = rpc(method, params).unwrap();
        assert_eq!(decoded.call.operation.name(), name);
        assert_eq!(decoded.reply.stream, decoded.call.operation.streams());
    }
}

#[test]
fn a_method_of_the_other_version_is_refused_with_a_hint() {
    let (kind, hint) = refused(rpc("SendMessage", "{}"));
    assert_eq!(kind, FailureKind::VersionNotSupported);
    assert_eq!(hint, "send the header A2A-Version: 1.0");
    let body = r#"{"jsonrpc":"2.0","id":7,"method":"message/send","params":{}}"#;
    let (kind, hint) = refused(send(("POST", "/"), &[JSON, ("a2a-version", "1.0")], body));
    assert_eq!(kind, FailureKind::UnknownMethod);
    assert!(hint.contains("`SendMessage`"), "{hint}");
    let (kind, hint) = refused(send(("POST", "/message:send"), &[JSON], "{}"));
    assert_eq!(kind, FailureKind::VersionNotSupported);
    assert_eq!(hint, "send the header A2A-Version: 1.0");
    let new = [JSON, ("a2a-version", "1.0")];
    let (kind, hint) = refused(send(("POST", "/v1/message:send"), &new, "{}"));
    assert_eq!(kind, FailureKind::VersionNotSupported);
    assert!(hint.contains("`/v1`"), "{hint}");
    for headers in [
        &[JSON, ("a2a-version", "1.0"), ("a2a-version", "0.3")],
        &[JSON, ("a2a-version", "0.3, 1.0"), ("accept", "*/*")],
    ] {
        let (kind, hint) = refused(send(("POST", "/"), headers, body));
        assert_eq!(kind, FailureKind::VersionNotSupported);
        assert!(hint.starts_with("specify one version"), "{hint}");
    }
    let both = send(
        ("GET", "/tasks/t?A2A-Version=0.3"),
        &[("a2a-version", "1.0")],
        "",
    );
    assert_eq!(refused(both).0, FailureKind::VersionNotSupported);
}

#[test]
fn the_0_3_paths_coexist_with_the_rest_api() {
    let old = r#"{"message":{"messageId":"m","role":"ROLE_USER","content":[{"text":"hi"}]}}"#;
    for (method, path, body, name) in [
        ("POST", "/v1/message:send", old, "SendMessage"),
        (
            "POST",
            "/agents/a/v1/message:stream",
            old,
            "SendStreamingMessage",
        ),
        ("GET", "/agents/a/v1/tasks/t?historyLength=2", "", "GetTask"),
        (
            "POST",
            "/v1/tasks/t:cancel",
            r#"{"name":"tasks/t"}"#,
            "CancelTask",
        ),
        ("GET", "/v1/tasks/t:subscribe", "", "SubscribeToTask"),
        ("GET", "/v1/card", "", "GetExtendedAgentCard"),
        (
            "POST",
            "/v1/tasks/t/pushNotificationConfigs",
            r#"{"parent":"tasks/t","configId":"p","config":{"pushNotificationConfig":{"id":"p","url":"http://x/"}}}"#,
            "CreateTaskPushNotificationConfig",
        ),
        (
            "DELETE",
            "/v1/tasks/t/pushNotificationConfigs/p",
            "",
            "DeleteTaskPushNotificationConfig",
        ),
    ] {
        let decoded = send((method, path), &[JSON], body)
            .unwrap_or_else(|refusal| panic!("{path}: {refusal:?}"));
        assert_eq!(decoded.call.operation.name(), name);
        assert_eq!(decoded.reply.stream, decoded.call.operation.streams());
    }
    let listed = send(("GET", "/v1/agents"), &[], "").unwrap();
    assert_eq!(listed.call.operation, Operation::ListAgents);
    assert_eq!(
        refused(send(("GET", "/v1/tasks"), &[], "")).0,
        FailureKind::UnknownMethod
    );
}

#[test]
fn a_push_configuration_of_0_3_is_marked_as_such() {
    const CONFIG: &str = r#"{"url":"http://x/"}"#;
    let set = format!(r#"{{"taskId":"t","pushNotificationConfig":{CONFIG}}}"#);
    let with = OLD.replacen(
        '{',
        &format!(r#"{{"configuration":{{"pushNotificationConfig":{CONFIG}}},"#),
        1,
    );
    let rest = format!(r#"{{"parent":"tasks/t","config":{{"pushNotificationConfig":{CONFIG}}}}}"#);
    let path = "/v1/tasks/t/pushNotificationConfigs";
    let new = ("POST", "/tasks/t/pushNotificationConfigs");
    for (decoded, is_old) in [
        (rpc("tasks/pushNotificationConfig/set", &set), true),
        (rpc("message/send", &with), true),
        (send(("POST", path), &[JSON], &rest), true),
        (send(new, &[JSON, ("a2a-version", "1.0")], CONFIG), false),
    ] {
        let config = match decoded.unwrap().call.operation {
            Operation::SendMessage(message) => message.push.unwrap(),
            Operation::PushConfig(push) => push.params,
            other => panic!("{other:?}"),
        };
        let target = PushTarget::of(&config).ok().unwrap();
        assert_eq!(
            (target.url.as_str(), target.is_old()),
            ("http://x/", is_old)
        );
    }
}

#[test]
fn bytes_pass_unchanged_between_peers_of_one_version() {
    let decoded = rpc("message/send", OLD).unwrap();
    let agent_request = agent_request(
        &interface_with(Binding::JsonRpc, "0.3.0"),
        &decoded.call.operation,
    );
    assert!(agent_request.old);
    let body = std::str::from_utf8(&agent_request.body).unwrap();
    assert_eq!(
        body,
        format!(r#"{{"jsonrpc":"2.0","id":1,"method":"message/send","params":{OLD}}}"#)
    );
    let result =
        r#"{ "kind":"task", "id":"t","contextId":"c","n":1.50, "status":{"state":"working"}}"#;
    let response = format!(r#"{{"jsonrpc":"2.0","id":1,"result":{result}}}"#);
    let payload = answer(&agent_request.expect, StatusCode::OK, None, response.into()).unwrap();
    assert_eq!(
        parsed(payload.as_bytes()),
        json!({"task": {"id": "t", "contextId": "c", "n": 1.5, "status": {"state": "TASK_STATE_WORKING"}}})
    );
    let encoded = decoded.reply.unary(Ok(&payload));
    let expected = format!(r#"{{"jsonrpc":"2.0","id":7,"result":{result}}}"#);
    assert_eq!(encoded.body, expected);
}

#[test]
fn a_new_agent_answers_an_old_caller_and_the_other_way_round() {
    let task = r#"{"task":{"id":"t","status":{"state":"TASK_STATE_COMPLETED"},"x":[1]}}"#;
    let decoded = rpc("message/stream", OLD).unwrap();
    let new_request = agent_request(
        &interface_with(Binding::HttpJson, "1.0"),
        &decoded.call.operation,
    );
    assert_eq!(new_request.url, "http://agent:9/a2a/message:stream");
    assert_eq!(parsed(&new_request.body)["message"]["role"], "ROLE_USER");
    let mut events = Events::new(new_request.expect);
    events.feed(format!("data: {task}\n\n").as_bytes());
    let event = events.next().unwrap().unwrap();
    let frame = decoded.reply.event(Ok(&event));
    let frame = std::str::from_utf8(&frame).unwrap();
    let result = &parsed(frame.trim_start_matches("data: ").trim().as_bytes())["result"];
    assert_eq!(
        *result,
        json!({"kind": "task", "id": "t", "contextId": "", "status": {"state": "completed"}, "x": [1]})
    );

    let new = [JSON, ("a2a-version", "1.0")];
    let body = r#"{"message":{"messageId":"m","role":"ROLE_USER","referenceTaskIds":["r"],"parts":[{"text":"hi"}]}}"#;
    let decoded = send(("POST", "/message:send"), &new, body).unwrap();
    let old_request = agent_request(
        &interface_with(Binding::HttpJson, "0.3"),
        &decoded.call.operation,
    );
    assert_eq!(old_request.url, "http://agent:9/a2a/v1/message:send");
    assert_eq!(
        parsed(&old_request.body),
        json!({"message": {"messageId": "m", "role": "ROLE_USER", "content": [{"text": "hi"}]},
            "configuration": {"blocking": true}})
    );
    let reply = r#"{"message":{"messageId":"a","role":"ROLE_AGENT","content":[{"text":"so"}]}}"#;
    let payload = answer(&old_request.expect, StatusCode::OK, None, reply.into()).unwrap();
    assert_eq!(
        parsed(&decoded.reply.unary(Ok(&payload)).body),
        json!({"message": {"messageId": "a", "role": "ROLE_AGENT", "parts": [{"text": "so"}],
            "metadata": {"https://kgents.io/ext/translation/v1": {"lost": ["message.referenceTaskIds"]}}}})
    );
}

#[test]
fn a_history_length_of_zero_is_applied_for_an_old_agent() {
    let new = [JSON, ("a2a-version", "1.0")];
    let message = r#"{"messageId":"m","role":"ROLE_USER","parts":[{"text":"hi"}]}"#;
    let reply = json!({"kind": "message", "messageId": "m", "role": "user", "parts": []});
    let task = json!({"kind": "task", "id": "t", "contextId": "c", "status": {"state": "working"}, "history": [reply]});
    let in_rpc = json!({"jsonrpc": "2.0", "id": 1, "result": task});
    let in_rest = json!({"id": "t", "status": {"state": "TASK_STATE_WORKING"},
        "history": [{"messageId": "m", "role": "ROLE_USER"}]});
    for (length, has_history) in [(0, false), (1, true)] {
        let body =
            format!(r#"{{"message":{message},"configuration":{{"historyLength":{length}}}}}"#);
        let path = format!("/tasks/t?historyLength={length}");
        for (decoded, in_rest) in [
            (
                send(("POST", "/message:send"), &new, &body),
                json!({"task": in_rest}),
            ),
            (send(("GET", path.as_str()), &new, ""), in_rest.clone()),
        ] {
            let operation = decoded.unwrap().call.operation;
            for (binding, response) in [(Binding::JsonRpc, &in_rpc), (Binding::HttpJson, &in_rest)]
            {
                let expect = agent_request(&interface_with(binding, "0.3"), &operation).expect;
                let body = Bytes::from(response.to_string());
                let payload = answer(&expect, StatusCode::OK, None, body).unwrap();
                let object = parsed(payload.as_bytes());
                let task = object.get("task").unwrap_or(&object);
                assert_eq!(task["id"], "t", "{object}");
                assert_eq!(task.get("history").is_some(), has_history, "{object}");
            }
        }
    }
    // In 0.3 a length of 0 means the whole history.
    let old = send(("GET", "/v1/tasks/t?historyLength=0"), &[], "").unwrap();
    let agent_request = agent_request(
        &interface_with(Binding::HttpJson, "1.0"),
        &old.call.operation,
    );
    assert_eq!(agent_request.url, "http://agent:9/a2a/tasks/t");
}

#[test]
fn an_old_agents_errors_are_understood_over_http() {
    let get = rpc("tasks/get", r#"{"id":"t"}"#).unwrap();
    let agent_request = agent_request(
        &interface_with(Binding::HttpJson, "0.3"),
        &get.call.operation,
    );
    assert_eq!(
        (agent_request.method.as_str(), agent_request.url.as_str()),
        ("GET", "http://agent:9/a2a/v1/tasks/t")
    );
    for (status, body, code) in [
        (404, r#"{"message":"Task not found"}"#, -32001),
        (409, r#"{"message":"no"}"#, -32002),
        (400, r#"{"code":-32003,"message":"no"}"#, -32003),
        (501, r#"{"message":"no"}"#, -32004),
    ] {
        let status = StatusCode::from_u16(status).unwrap();
        let failure = answer(&agent_request.expect, status, None, body.into()).unwrap_err();
        assert_eq!(failure.codes().rpc_code, code, "{body}");
        let encoded = get.reply.unary(Err(&failure));
        assert_eq!(parsed(&encoded.body)["error"]["code"], code);
    }
    let list = Operation::ListTasks(kgents_types::TaskList {
        context_id: None,
        page_size: None,
        page_token: None,
        state: None,
        since: None,
        history_length: None,
        has_artifacts: false,
        params: kgents_types::Payload::of(&json!({})),
    });
    let failure = request(&interface_with(Binding::JsonRpc, "0.3"), &list, 1).unwrap_err();
    assert_eq!(failure.kind, FailureKind::Unsupported);
}

#[test]
fn a_failure_over_http_json_of_0_3_has_its_code() {
    let decoded = send(("GET", "/v1/tasks/t"), &[], "").unwrap();
    let failure = Failure::new(FailureKind::TaskNotFound, "no such task");
    let encoded = decoded.reply.unary(Err(&failure));
    assert_eq!(encoded.status, StatusCode::NOT_FOUND);
    let body = parsed(&encoded.body);
    assert_eq!(
        (&body["code"], &body["message"]),
        (&json!(-32001), &json!("no such task"))
    );
}

#[test]
fn an_old_caller_who_asked_for_a_stream_reads_failures_as_an_event() {
    let accepted = rpc("message/stream", OLD).unwrap().reply;
    let refused = rpc("tasks/resubscribe", "{}").unwrap_err().reply;
    let failure = |kind| Failure::new(kind, "no");
    for reply in [accepted, refused] {
        let encoded = reply.unary(Err(&failure(FailureKind::TaskNotFound)));
        assert_eq!(
            (encoded.status, encoded.content_type),
            (StatusCode::OK, "text/event-stream")
        );
        let event = encoded.body.strip_prefix(b"data: ").unwrap();
        let event = parsed(event.strip_suffix(b"\n\n").unwrap());
        assert_eq!(
            (&event["id"], &event["error"]["code"]),
            (&json!(7), &json!(-32001))
        );
        // A denial keeps its HTTP status, which is how a client recognizes it.
        let encoded = reply.unary(Err(&failure(FailureKind::Denied)));
        assert_eq!(
            (encoded.status, encoded.content_type),
            (StatusCode::FORBIDDEN, "application/json")
        );
    }
    let unary = rpc("message/send", OLD).unwrap().reply;
    let encoded = unary.unary(Err(&failure(FailureKind::TaskNotFound)));
    assert_eq!(encoded.content_type, "application/json");
}

fn old_card() -> Value {
    json!({
        "name": "old", "description": "d", "version": "1", "protocolVersion": "0.3.0",
        "url": "http://a:1/rpc", "preferredTransport": "JSONRPC",
        "additionalInterfaces": [
            {"url": "http://a:1/rpc", "transport": "JSONRPC"},
            {"url": "http://a:1/rest", "transport": "HTTP+JSON"},
            {"url": "a:2", "transport": "GRPC"},
        ],
        "capabilities": {"streaming": true}, "defaultInputModes": [], "defaultOutputModes": [],
        "skills": [{"id": "s", "name": "s", "description": "", "tags": []}],
    })
}

fn card(value: &Value) -> Card {
    Card::try_from(Bytes::from(value.to_string())).unwrap()
}

#[test]
fn a_0_3_card_is_parsed_and_served_to_both_versions() {
    let old = card(&old_card());
    let found: Vec<_> = old
        .interfaces
        .iter()
        .map(|one| (one.url.as_str(), one.binding, one.is_old()))
        .collect();
    assert_eq!(
        found,
        [
            ("http://a:1/rpc", Binding::JsonRpc, true),
            ("http://a:1/rest", Binding::HttpJson, true)
        ]
    );
    let url = "http://mesh/agents/old";
    let shown = parsed(old.rewrite(url).as_bytes());
    let versions: Vec<_> = shown["supportedInterfaces"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["protocolVersion"].as_str().unwrap())
        .collect();
    assert_eq!(versions, ["1.0", "1.0", "0.3", "0.3"]);
    assert_eq!(
        (&shown["url"], &shown["preferredTransport"]),
        (&json!(url), &json!("JSONRPC"))
    );
    assert_eq!(shown["protocolVersion"], "0.3.0");
    assert_eq!(
        shown["additionalInterfaces"][1],
        json!({"url": url, "transport": "HTTP+JSON"})
    );
    // A 0.3 client (`type`) and a 1.0 client (the wrapper field) read the same scheme.
    let mut scheme = shown["securitySchemes"]["mesh"].clone();
    let members = scheme.as_object_mut().unwrap();
    let wrapped = members.remove("httpAuthSecurityScheme").unwrap();
    assert_eq!(members.remove("type"), Some(json!("http")));
    assert_eq!(scheme, wrapped);
    assert_eq!(shown["security"], json!([{"mesh": []}]));
    assert!(!shown.to_string().contains("a:1"));
}

#[test]
fn an_extended_card_of_0_3_is_advertised_and_fetched() {
    let mut old = old_card();
    assert!(!card(&old).has_extended);
    old["supportsAuthenticatedExtendedCard"] = json!(true);
    let old = card(&old);
    assert!(old.has_extended);
    let shown = parsed(old.rewrite("http://mesh/agents/old").as_bytes());
    assert_eq!(shown["capabilities"]["extendedAgentCard"], true);
    assert_eq!(shown["supportsAuthenticatedExtendedCard"], true);
    for (version, path) in [("0.3", "/v1/card"), ("1.0", "/extendedAgentCard")] {
        let agent_request = agent_request(
            &interface_with(Binding::HttpJson, version),
            &Operation::ExtendedCard,
        );
        assert_eq!(agent_request.url, format!("http://agent:9/a2a{path}"));
    }
}

#[test]
fn an_agent_with_both_versions_is_called_in_the_callers_version() {
    let mut both = old_card();
    both["supportedInterfaces"] = json!([
        {"url": "http://a:1/rpc", "protocolBinding": "JSONRPC", "protocolVersion": "0.3"},
        {"url": "http://a:1/new", "protocolBinding": "HTTP+JSON", "protocolVersion": "1.0"},
    ]);
    let both = card(&both);
    assert_eq!(both.interface().unwrap().url, "http://a:1/new");
    let old = rpc("message/send", OLD).unwrap().call.operation;
    let dialect = kgents_codecs::upstream::dialect(&old);
    assert_eq!(both.interface_for(dialect).unwrap().url, "http://a:1/rpc");
}
