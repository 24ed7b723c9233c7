use bytes::Bytes;
use kgents_types::Payload;
use proptest::prelude::*;

use super::schema::{Kind, Shape};
use super::wire::Writer;
use super::*;

fn of(name: &str) -> &'static Message {
    message(name).unwrap()
}

/// Converts JSON to protobuf and back.
fn round_trip(name: &str, json: &str) -> String {
    let packed = pack(of(name), json.as_bytes()).unwrap_or_else(|error| panic!("{json}: {error}"));
    let payload = unpack(of(name), &packed).unwrap_or_else(|error| panic!("{json}: {error}"));
    String::from_utf8(payload.as_bytes().to_vec()).unwrap()
}

fn refused(name: &str, json: &str) -> String {
    pack(of(name), json.as_bytes()).unwrap_err().to_string()
}

#[test]
fn the_whole_proto_is_parsed() {
    let proto = include_str!("a2a.proto");
    let count = |prefix: &str| {
        proto
            .lines()
            .filter(|line| line.trim_start().starts_with(prefix))
            .count()
    };
    assert_eq!(methods().len(), count("rpc "));
    assert_eq!(methods().len(), 11);
    for method in methods() {
        let known = [method.request, method.response].map(|name| message(name).is_some());
        let is_empty = method.response == "google.protobuf.Empty";
        assert!(known[0] && (known[1] || is_empty), "{method:?}");
    }
    let fields = proto
        .lines()
        .map(str::trim_start)
        .filter(|line| {
            !line.starts_with("//") && !line.starts_with("syntax") && !line.starts_with("option ")
        })
        .filter(|line| {
            line.split_once(" = ")
                .is_some_and(|(_, rest)| rest.starts_with(|c: char| c.is_ascii_digit()))
        })
        .filter(|line| {
            !line.starts_with(|c: char| c.is_ascii_uppercase() && line.contains("_UNSPECIFIED"))
        })
        .filter(|line| !line.starts_with("TASK_STATE_") && !line.starts_with("ROLE_"))
        .count();
    let names = ["ErrorInfo", "FieldViolation", "BadRequest"];
    let read: usize = (0..)
        .map_while(schema::nested)
        .filter(|message| !names.contains(&message.name))
        .map(|message| message.fields.len())
        .sum();
    assert_eq!(read, fields);
    let part = of("Part");
    let (_, data) = part.by_name("data").unwrap();
    assert_eq!(
        (data.number, data.kind, data.group.is_some()),
        (4, Kind::Value, true)
    );
    let (_, media) = part.by_name("mediaType").unwrap();
    assert_eq!(
        (media.number, media.name, media.group),
        (7, "media_type", None)
    );
    let (_, schemes) = of("AgentCard").by_name("securitySchemes").unwrap();
    assert_eq!(schemes.shape, Shape::Map);
    assert!(
        method("SendStreamingMessage").unwrap().streams && !method("SendMessage").unwrap().streams
    );
}

#[test]
fn every_value_type_follows_protojson() {
    let cases = [
        (
            "SendMessageRequest",
            r#"{"message":{"messageId":"m","role":"ROLE_USER","parts":[{"text":""},{"raw":"AP8="},{"url":"u","metadata":{"a":[1,2.5,null,true,"x",{}]}},{"data":null},{"data":[{"b":-0.0}]}]},"configuration":{"acceptedOutputModes":["text/plain"],"historyLength":0,"returnImmediately":true}}"#,
        ),
        (
            "Task",
            r#"{"id":"t","contextId":"c","status":{"state":"TASK_STATE_WORKING","timestamp":"2023-10-27T10:00:00.123Z"}}"#,
        ),
        (
            "ListTasksResponse",
            r#"{"tasks":[],"nextPageToken":"","pageSize":0,"totalSize":-1}"#,
        ),
        (
            "AgentCard",
            r#"{"name":"a","description":"","supportedInterfaces":[],"version":"1","capabilities":{"streaming":false},"securitySchemes":{"mesh":{"httpAuthSecurityScheme":{"scheme":"Bearer"}}},"securityRequirements":[{"schemes":{"mesh":{}}}],"defaultInputModes":[],"defaultOutputModes":[],"skills":[]}"#,
        ),
    ];
    for (name, json) in cases {
        assert_eq!(round_trip(name, json), json);
    }
    let alike = [
        (
            "Part",
            r#"{"raw":"-_8","media_type":"a"}"#,
            r#"{"raw":"+/8=","mediaType":"a"}"#,
        ),
        (
            "GetTaskRequest",
            r#"{"id":"t","historyLength":"5"}"#,
            r#"{"id":"t","historyLength":5}"#,
        ),
        (
            "GetTaskRequest",
            r#"{"id":"t","historyLength":1e1,"tenant":null}"#,
            r#"{"id":"t","historyLength":10}"#,
        ),
        (
            "TaskStatus",
            r#"{"state":3}"#,
            r#"{"state":"TASK_STATE_COMPLETED"}"#,
        ),
        ("TaskStatus", r#"{"state":99}"#, r#"{"state":99}"#),
        (
            "Part",
            r#"{"data":{"n":42.0,"big":1e300}}"#,
            r#"{"data":{"n":42,"big":1e+300}}"#,
        ),
    ];
    for (name, json, expected) in alike {
        assert_eq!(round_trip(name, json), expected);
    }
}

#[test]
fn unknown_fields_survive_a_round_trip() {
    let json = r#"{"id":"t","contextId":"c","status":{"state":"TASK_STATE_PAUSED","timestamp":"yesterday","vendor":[1.50]},"vendor":{"a":"é"}}"#;
    assert_eq!(round_trip("Task", json), json);
    // A field of a later version: 9 = "x".
    let mut task = pack(of("Task"), br#"{"id":"t"}"#).unwrap();
    task.extend_from_slice(b"\x4a\x01x");
    let payload = unpack(of("Task"), &task).unwrap();
    let text = std::str::from_utf8(payload.as_bytes()).unwrap();
    assert_eq!(text, format!(r#"{{"id":"t","{FIELDS_MEMBER}":"SgF4"}}"#));
    assert_eq!(pack(of("Task"), text.as_bytes()).unwrap(), task);
}

#[test]
fn unknown_fields_cannot_override_known_ones() {
    // JSON that smuggles a second `id` as an unknown protobuf field.
    let smuggled = format!(r#"{{"id":"mine","{FIELDS_MEMBER}":"CgR5b3Vy"}}"#);
    assert_eq!(round_trip("Task", &smuggled), r#"{"id":"mine"}"#);
    // Protobuf that smuggles `id` and `contextId` as unknown JSON members.
    let mut writer = Writer::default();
    writer.delimited(1, b"mine");
    writer.delimited(MEMBERS_FIELD, br#""id":"yours","contextId":"c","more":1"#);
    let payload = unpack(of("Task"), &writer.finish()).unwrap();
    assert_eq!(payload.as_bytes().as_ref(), br#"{"id":"mine","more":1}"#);
}

#[test]
fn an_invalid_field_is_refused_by_name() {
    let cases = [
        ("Task", "[]", "the message must be an object"),
        ("Task", "{", "the message is not valid JSON"),
        ("Task", r#"{"id":5}"#, "`id` must be a string"),
        ("Task", r#"{"id":"a","id":"b"}"#, "`id` is given twice"),
        (
            "Task",
            r#"{"contextId":"a","context_id":"b"}"#,
            "`contextId` is given twice",
        ),
        (
            "Task",
            r#"{"history":[{"parts":{}}]}"#,
            "`history.parts` must be an array",
        ),
        (
            "Part",
            r#"{"text":"a","url":"b"}"#,
            "`url` conflicts with another field of the same oneof",
        ),
        ("Part", r#"{"raw":"?"}"#, "`raw` must be base64"),
        ("Part", r#"{"metadata":[]}"#, "`metadata` must be an object"),
        (
            "GetTaskRequest",
            r#"{"historyLength":1.5}"#,
            "`historyLength` must be a 32-bit integer",
        ),
        (
            "GetTaskRequest",
            r#"{"historyLength":3000000000}"#,
            "`historyLength` must be a 32-bit integer",
        ),
        (
            "TaskArtifactUpdateEvent",
            r#"{"append":1}"#,
            "`append` must be true or false",
        ),
    ];
    for (name, json, expected) in cases {
        assert_eq!(refused(name, json), expected, "{json}");
    }
    let cases: [(&str, &[u8], &str); 7] = [
        (
            "Task",
            b"\x0a\x05a",
            "the message is not a valid protobuf message",
        ),
        ("Task", b"\x0a\x01a\x0a\x01b", "`id` is given twice"),
        (
            "Task",
            b"\x08\x01",
            "`id` has a different type than A2A specifies",
        ),
        ("Task", b"\x0a\x01\xff", "`id` is not UTF-8"),
        (
            "Part",
            b"\x0a\x01a\x1a\x01b",
            "`url` conflicts with another field of the same oneof",
        ),
        (
            "Part",
            b"\x22\x09\x11\0\0\0\0\0\0\xf0\x7f",
            "`data` is a number that JSON cannot represent",
        ),
        ("Part", b"\x22\x00", "`data` has no value"),
    ];
    for (name, bytes, expected) in cases {
        let error = unpack(of(name), bytes).unwrap_err();
        assert_eq!(error.to_string(), expected, "{bytes:x?}");
    }
}

#[test]
fn nesting_is_limited_in_both_directions() {
    let nested =
        |depth: usize| format!(r#"{{"data":{}1{}}}"#, "[".repeat(depth), "]".repeat(depth));
    assert_eq!(round_trip("Part", &nested(45)), nested(45));
    assert!(
        refused("Part", &nested(60)).contains("nested deeper"),
        "{}",
        refused("Part", &nested(60))
    );
    // Value within ListValue within Value, a thousand times, made by hand.
    let mut value = b"\x18\x01".to_vec();
    for _ in 0..1000 {
        let mut writer = Writer::default();
        let list = writer.begin(6);
        writer.delimited(1, &value);
        writer.end(list);
        value = writer.finish();
    }
    let mut part = Writer::default();
    part.delimited(4, &value);
    let error = unpack(of("Part"), &part.finish()).unwrap_err();
    assert!(error.to_string().contains("nested deeper"), "{error}");
}

#[test]
fn replacing_a_string_field_keeps_the_other_fields() {
    let request = pack(
        of("GetTaskRequest"),
        br#"{"id":"t","tenant":"echo~a","x":1}"#,
    )
    .unwrap();
    let request = Bytes::from(request);
    let (without, previous) = with_text(&request, 1, "").unwrap();
    assert_eq!(previous, "echo~a");
    let payload = unpack(of("GetTaskRequest"), &without).unwrap();
    assert_eq!(payload.as_bytes().as_ref(), br#"{"id":"t","x":1}"#);
    let (with, previous) = with_text(&without, 1, "a").unwrap();
    assert_eq!(
        (previous.as_str(), with_text(&with, 1, "a").unwrap().0),
        ("", with.clone())
    );
    assert!(with_text(&Bytes::from_static(b"\x0a\x01a\x0a\x01a"), 1, "").is_err());
    assert!(with_text(&Bytes::from_static(b"\x08\x01"), 1, "").is_err());
    assert!(with_text(&Bytes::from_static(b"\x0a"), 1, "").is_err());
}

#[test]
fn details_of_a_failure_survive_in_either_encoding() {
    let details = concat!(
        r#"[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":"TASK_NOT_FOUND","domain":"a2a-protocol.org","metadata":{"hint":"x"}},"#,
        r#"{"@type":"type.googleapis.com/google.rpc.BadRequest","fieldViolations":[{"field":"a","description":"b"}]},"#,
        r#"{"@type":"example.com/their.Own","value":"AAE="},"#,
        r#"{"@type":"example.com/their.Json","why":[1]}]"#,
    );
    let status = Status {
        code: code_of_name("NOT_FOUND"),
        message: "no such task: `é`".to_owned(),
        details: Payload::parse(Bytes::from_static(details.as_bytes())).unwrap(),
    };
    assert_eq!(Status::unpack(&status.pack()), Ok(status));
    assert_eq!(
        (name_of_code(5), name_of_code(99), code_of_name("?")),
        ("NOT_FOUND", "UNKNOWN", 2)
    );
}

fn any_json() -> impl Strategy<Value = serde_json::Value> {
    let leaf = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(Into::into),
        any::<i32>().prop_map(Into::into),
        (-1e9..1e9_f64).prop_map(Into::into),
        "\\PC{0,8}".prop_map(Into::into),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Into::into),
            prop::collection::btree_map("\\PC{0,6}", inner, 0..4)
                .prop_map(|map| serde_json::Value::Object(map.into_iter().collect())),
        ]
    })
}

proptest! {
    #[test]
    fn data_and_unknown_members_round_trip(data in any_json(), vendor in any_json(), text in "\\PC{0,20}") {
        let json = serde_json::json!({
            "messageId": text,
            "role": "ROLE_AGENT",
            "parts": [{ "data": data }, { "text": text }],
            "vendor": vendor,
        });
        let read: serde_json::Value = serde_json::from_str(&round_trip("Message", &json.to_string())).unwrap();
        // A whole number may have lost its `.0`.
        let plain = |value: &serde_json::Value| pack(of("Message"), value.to_string().as_bytes()).unwrap();
        prop_assert_eq!(&read["vendor"], &json["vendor"]);
        prop_assert_eq!(plain(&read).len(), plain(&json).len());
        prop_assert_eq!(round_trip("Message", &read.to_string()), read.to_string());
    }

    #[test]
    fn any_bytes_are_rejected_or_survive_a_round_trip(
        bytes in prop::collection::vec(prop_oneof![any::<u8>(), prop::sample::select(vec![10_u8, 18, 26, 34, 42, 0, 1, 2, 4])], 0..60),
        index in 0..60_usize,
    ) {
        if let Some(message) = schema::nested(index)
            && let Ok(payload) = unpack(message, &bytes)
        {
            let packed = pack(message, payload.as_bytes());
            let packed = packed.map_err(|error| TestCaseError::fail(format!("{payload:?}: {error}")))?;
            prop_assert_eq!(unpack(message, &packed), Ok(payload));
        }
        let _ = Status::unpack(&bytes);
    }
}
