//! Invalid requests get their protocol's error with a hint, and do not affect the next
//! request.

use kgents_codecs::grpc;
use kgents_tests::http::message;
use kgents_tests::{Agent, Client, Mesh};
use serde_json::json;

/// Invalid requests: a description, the path, the expected response (HTTP status, `error.code`,
/// reason), and the body. `$send` is a valid SendMessage call, `$message` its params, and `$call
/// METHOD PARAMS` any other call.
const REFUSED: &str = r#"
malformed JSON       | /agents/parrot              | 200 -32700 JSON_PARSE            | {"jsonrpc":
malformed JSON       | /                           | 200 -32700 JSON_PARSE            | ]
malformed JSON       | /agents/parrot/message:send | 400 400 JSON_PARSE               | {]
no body              | /agents/parrot              | 200 -32700 JSON_PARSE            |
no JSON-RPC          | /                           | 200 -32600 INVALID_REQUEST       | {"method":"SendMessage"}
JSON-RPC 1.0         | /                           | 200 -32600 INVALID_REQUEST       | {"jsonrpc":"1.0","id":1,"method":"GetTask"}
a batch              | /                           | 200 -32600 INVALID_REQUEST       | []
an odd id            | /                           | 200 -32600 INVALID_REQUEST       | {"jsonrpc":"2.0","id":{},"method":"GetTask"}
an unknown method    | /                           | 200 -32601 METHOD_NOT_FOUND      | $call Dance {}
a method of A2A 0.3  | /                           | 200 -32601 METHOD_NOT_FOUND      | $call message/send {}
no message           | /                           | 200 -32602 INVALID_PARAMS        | $call SendMessage {}
no parts             | /agents/parrot/message:send | 400 400 INVALID_PARAMS           | {"message":{"messageId":"m","role":"ROLE_USER","parts":[]}}
an id twice          | /                           | 200 -32602 INVALID_PARAMS        | $call GetTask {"id":"a","id":"b"}
too large a page     | /                           | 200 -32602 INVALID_PARAMS        | $call ListTasks {"pageSize":101}
a made-up page       | /                           | 200 -32602 INVALID_PARAMS        | $call ListTasks {"pageToken":"x"}
no time              | /                           | 200 -32602 INVALID_PARAMS        | $call ListTasks {"statusTimestampAfter":"soon"}
nobody's webhook     | /                           | 200 -32001 TASK_NOT_FOUND        | $call ListTaskPushNotificationConfigs {"taskId":"t-1"}
a webhook inside     | /agents/parrot              | 200 -32602 INVALID_PARAMS        | $call SendMessage {"message":{"messageId":"m","role":"ROLE_USER","parts":[{"text":"a"}]},"configuration":{"taskPushNotificationConfig":{"url":"http://169.254.169.254/"}}}
no extended card     | /agents/parrot              | 200 -32004 UNSUPPORTED_OPERATION | $call GetExtendedAgentCard {}
an unknown agent     | /agents/nobody              | 404 -32052 UNKNOWN_AGENT         | $send
an unknown agent     | /agents/nobody/message:send | 404 404 UNKNOWN_AGENT            | $message
an impossible name   | /agents/No%20Body           | 404 -32052 UNKNOWN_AGENT         | $send
an unknown path      | /agents/parrot/dance        | 404 404 METHOD_NOT_FOUND         | {}
nobody's task        | /                           | 200 -32001 TASK_NOT_FOUND        | $call GetTask {"id":"t-1"}
an unknown member    | /v1/route                   | 400 400 INVALID_PARAMS           | {"txet":"hi"}
no question          | /v1/route                   | 400 400 INVALID_PARAMS           | {"text":" "}
"#;

/// Expands the table's notation into a request body.
fn body(notation: &str) -> String {
    let call = |method: &str, params: &str| {
        format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#)
    };
    let valid = message("hi").to_string();
    match notation {
        "$send" => call("SendMessage", &valid),
        "$message" => valid,
        _ => match notation
            .strip_prefix("$call ")
            .and_then(|rest| rest.split_once(' '))
        {
            Some((method, params)) => call(method, params),
            None => notation.to_owned(),
        },
    }
}

/// An invalid request and its expected error.
struct InvalidRequest<'a> {
    description: &'a str,
    path: &'a str,
    expected: &'a str,
    body: String,
    version: Option<&'a str>,
}

/// Sends the request, and checks its error and that the next request succeeds.
fn assert_refused(client: &Client, invalid: &InvalidRequest<'_>) {
    let InvalidRequest {
        description,
        path,
        expected,
        body,
        version,
    } = invalid;
    let kind = if path.contains("message:") {
        "application/a2a+json"
    } else {
        "application/json"
    };
    let request = client
        .request("POST", path)
        .header("content-type", kind)
        .body(body.as_str());
    let answer = match version {
        Some(version) => request.header("a2a-version", version).send(),
        None => request.send(),
    };
    let got = answer.refusal();
    let actual = format!("{} {} {}", got.status, got.code, got.reason);
    let description = format!("{description} at {path}: {}", answer.text());
    assert_eq!(actual, *expected, "{description}");
    assert!(!got.message.is_empty(), "{description}");
    assert!(!got.hint.is_empty(), "no hint for {description}");
    let next = client.say("/agents/parrot", "hello");
    assert_eq!(next.words(), "hello", "after {description}");
}

#[test]
fn an_invalid_request_gets_an_error_in_its_protocol() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client();
    for row in REFUSED.lines().skip(1) {
        let cells: Vec<&str> = row.splitn(4, '|').map(str::trim).collect();
        let invalid = InvalidRequest {
            description: cells[0],
            path: cells[1],
            expected: cells[2],
            body: body(cells[3]),
            version: Some("1.0"),
        };
        assert_refused(&client, &invalid);
    }
    let wrong_method = client.request("DELETE", "/agents/parrot").send();
    assert_eq!(wrong_method.status, 405);
    assert_eq!(wrong_method.header("allow"), Some("POST"));
    mesh.verified();
}

#[test]
fn an_unsupported_version_is_refused_and_an_absent_one_is_0_3() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client();
    for version in [None, Some(""), Some("0.3"), Some("2.0"), Some("one")] {
        for (path, notation, expected) in [
            (
                "/agents/parrot",
                "$send",
                "200 -32009 VERSION_NOT_SUPPORTED",
            ),
            (
                "/agents/parrot/message:send",
                "$message",
                "400 400 VERSION_NOT_SUPPORTED",
            ),
        ] {
            let invalid = InvalidRequest {
                description: "a wrong version",
                path,
                expected,
                body: body(notation),
                version,
            };
            assert_refused(&client, &invalid);
        }
    }
}

#[test]
fn a_body_of_ten_megabytes_is_refused_in_the_callers_protocol() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client();
    let params = message(&"x".repeat(10 * 1024 * 1024));
    let rpc = client.rpc("/agents/parrot", "SendMessage", &params);
    let rest = client.rest("POST", "/agents/parrot/message:send", Some(&params));
    for (answer, code) in [(rpc, -32600), (rest, 413)] {
        let refusal = answer.refusal();
        assert_eq!((refusal.status, refusal.code), (413, code), "{refusal:?}");
        assert_eq!(refusal.reason, "REQUEST_TOO_LARGE");
        assert!(refusal.hint.contains("limits.body"), "{refusal:?}");
    }
    assert!(agent.seen().is_empty());
    let large = "y".repeat(3 * 1024 * 1024);
    assert_eq!(
        client.say("/agents/parrot", &large).words(),
        large,
        "a 3 MB body is accepted"
    );
}

#[test]
fn an_invalid_grpc_message_gets_a_grpc_status() {
    let mesh = Mesh::start();
    let client = mesh.client();
    let cases: [(&str, &[u8], &str); 7] = [
        ("nothing", b"", "3"),
        ("half a message", b"\0\0\0\0\x09ab", "3"),
        ("two messages", b"\0\0\0\0\0\0\0\0\0\0", "3"),
        ("no frame", b"HTTP/1.1 200 OK", "3"),
        ("no protobuf", b"\0\0\0\0\x02\x0a\x05", "3"),
        ("a compressed message", b"\x01\0\0\0\0", "12"),
        ("a length above the limit", b"\0\xff\xff\xff\xff", "8"),
    ];
    for (description, body, status) in cases {
        let answer = client
            .request("POST", &format!("{}SendMessage", grpc::PATH))
            .header("content-type", grpc::CONTENT)
            .header("te", "trailers")
            .body(body)
            .send_http2();
        assert_eq!(
            answer.header("grpc-status"),
            Some(status),
            "{description}: {answer:?}"
        );
    }
    assert_eq!(client.say("/agents/echo", "hello").words(), "hello");
}

#[test]
fn unusual_queries_are_routed_and_do_not_affect_the_next() {
    let mesh = Mesh::start();
    let client = mesh.client();
    let megabyte = "how many tokens are left? ".repeat(40_000);
    for text in [
        megabyte.as_str(),
        "\u{0}\u{1}\u{7f}",
        "\u{1b}[2Jhow many\u{8} tokens\r\n\r\nkgents-event: evt-1",
        "\u{202e}tfel snekot ynam woh",
        "كم عدد الرموز المتبقية لفريق الترجمة؟",
        "翻訳チームのトークンはあといくつ?",
        "Wie viele Token hat das Übersetzungsteam noch?",
        "🤖💸❓",
        "e\u{301}\u{301}\u{301}\u{301}\u{301}",
    ] {
        let prefix: String = text.chars().take(40).collect();
        let answer = client.post("/v1/route", &json!({"text": text}));
        assert_eq!(answer.status, 200, "{prefix:?}: {}", answer.text());
        let route = answer.json();
        let confidence = route["confidence"].as_f64().unwrap();
        assert!((0.0..=1.0).contains(&confidence), "{prefix:?}: {route}");
        assert_eq!(route["fallback"], confidence == 0.0, "{prefix:?}: {route}");
        let reason = route["reason"].as_str().unwrap();
        assert!((1..1_000).contains(&reason.len()), "{prefix:?}: {reason}");
    }
    let bytes = client
        .request("POST", "/v1/route")
        .header("content-type", "application/json")
        .body(&b"{\"text\": \"how many \xff tokens\"}"[..])
        .send();
    assert_eq!(bytes.refusal().reason, "JSON_PARSE", "{}", bytes.text());
    let query = json!({"text": "how many tokens does the translation team have left?"});
    let route = client.post("/v1/route", &query).json();
    assert_eq!(route["agent"], "b-gent", "{route}");
}

#[test]
fn invalid_http_does_not_affect_other_connections() {
    let mesh = Mesh::start();
    let address = mesh.url().trim_start_matches("http://").to_owned();
    for bytes in [
        &b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[..],
        b"GET\r\n\r\n",
        b"POST / HTTP/1.1\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\nhello!",
        b"POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\xff\xff",
    ] {
        let mut connection = kgents_tests::Connection::open(&address).unwrap();
        let _ = connection.write_raw(bytes);
        drop(connection);
        assert_eq!(mesh.client().say("/agents/echo", "hello").status, 200);
    }
    let long = format!("/{}", "a".repeat(100_000));
    let answer = mesh.client().request("GET", &long).try_send();
    assert!(answer.is_ok_and(|answer| (400..500).contains(&answer.status)));
    assert_eq!(mesh.client().say("/agents/echo", "hello").status, 200);
}

#[test]
fn an_error_has_the_a2a_media_type_if_the_caller_asks_for_it() {
    let mesh = Mesh::start();
    let client = mesh.client();
    let a2a = "application/a2a+json";
    let plain = "application/json";
    for (header, value, expected) in [
        ("accept", "*/*", plain),
        ("accept", "application/a2a+json;q=0.0", plain),
        ("accept", "application/a2a+json;q=1.0", a2a),
        ("content-type", plain, plain),
        ("content-type", "application/a2a+json; charset=utf-8", a2a),
        ("accept", "text/event-stream, Application/A2A+JSON", a2a),
    ] {
        let request = client.request("GET", "/agents/echo/tasks/none");
        let answer = request
            .header("a2a-version", "1.0")
            .header(header, value)
            .send();
        assert_eq!(answer.refusal().reason, "TASK_NOT_FOUND");
        assert_eq!(answer.header("content-type"), Some(expected), "{value}");
    }
}
