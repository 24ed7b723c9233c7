//! Tests every mapping in both directions, with examples from the official SDKs and with
//! generated input.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn payload(value: &Value) -> Payload {
    Payload::of(value)
}

fn parsed(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

/// To A2A 1.0.
fn to_current(dialect: Dialect, object: Object, old: &Value) -> Result<Value, Fault> {
    let body = Bytes::from(old.to_string());
    let text = std::str::from_utf8(&body).unwrap();
    read(dialect, object, &body, text).map(|payload| {
        assert_eq!(payload.in_dialect(dialect), Some(&body));
        parsed(payload.as_bytes())
    })
}

/// From A2A 1.0.
fn to_legacy(dialect: Dialect, object: Object, new: &Value) -> (Value, Vec<String>) {
    let written = write(dialect, object, &payload(new));
    (parsed(&written.bytes), written.lost)
}

/// Checks that `old` and `new` translate to each other without loss.
fn check(dialect: Dialect, object: Object, old: &Value, new: &Value) {
    assert_eq!(
        to_current(dialect, object, old).as_ref(),
        Ok(new),
        "to 1.0: {old}"
    );
    assert_eq!(
        to_legacy(dialect, object, new),
        (old.clone(), vec![]),
        "{new}"
    );
}

fn new_message() -> Value {
    json!({"messageId": "m", "role": "ROLE_USER", "contextId": "c", "vendor": {"a": 1.5}, "parts": [
        {"text": "hi", "metadata": {"k": 1}},
        {"url": "http://x/", "mediaType": "image/png", "filename": "x.png", "new": true},
        {"raw": "AAE="},
        {"raw": "", "filename": "__init__.py"},
        {"data": {"a": [1]}},
        {"data": [1, 2], "metadata": {"k": 1}},
        {"data": "x"},
        {"data": null},
    ]})
}

fn old_message() -> Value {
    json!({"kind": "message", "messageId": "m", "role": "user", "contextId": "c", "vendor": {"a": 1.5}, "parts": [
        {"kind": "text", "text": "hi", "metadata": {"k": 1}},
        {"kind": "file", "file": {"uri": "http://x/", "mimeType": "image/png", "name": "x.png"}, "new": true},
        {"kind": "file", "file": {"bytes": "AAE="}},
        {"kind": "file", "file": {"bytes": "", "name": "__init__.py"}},
        {"kind": "data", "data": {"a": [1]}},
        {"kind": "data", "data": {"value": [1, 2]}, "metadata": {"k": 1, "data_part_compat": true}},
        {"kind": "data", "data": {"value": "x"}, "metadata": {"data_part_compat": true}},
        {"kind": "data", "data": {"value": null}, "metadata": {"data_part_compat": true}},
    ]})
}

#[test]
fn a_message_and_all_its_parts_are_the_same_in_both_versions() {
    let old = json!({"message": old_message(), "metadata": {"x": null}, "configuration": {
        "blocking": false, "historyLength": 3, "acceptedOutputModes": ["text/plain"], "other": {},
        "pushNotificationConfig": {"id": "p", "url": "http://y/", "authentication": {"schemes": ["Bearer"], "credentials": "s"}},
    }});
    let new = json!({"message": new_message(), "metadata": {"x": null}, "configuration": {
        "returnImmediately": true, "historyLength": 3, "acceptedOutputModes": ["text/plain"], "other": {},
        "taskPushNotificationConfig": {"id": "p", "url": "http://y/", "authentication": {"scheme": "Bearer", "credentials": "s"}},
    }});
    check(Dialect::Json03, Object::Send, &old, &new);
}

#[test]
fn blocking_is_explicit_in_the_older_version() {
    let in_dialect = |dialect, old: &Value| {
        let mut old = old.clone();
        if dialect == Dialect::Json03 {
            old["configuration"]["acceptedOutputModes"] = json!([]);
        }
        old
    };
    for (given, blocking) in [
        (json!(null), true),
        (json!(false), true),
        (json!(true), false),
    ] {
        let new = json!({"configuration": {"returnImmediately": given}});
        let old = json!({"configuration": {"blocking": blocking}});
        for dialect in [Dialect::Json03, Dialect::Rest03] {
            assert_eq!(
                to_legacy(dialect, Object::Send, &new),
                (in_dialect(dialect, &old), vec![])
            );
        }
    }
    let blocking_default = json!({"configuration": {"blocking": true}});
    for none in [
        json!({}),
        json!({"configuration": null}),
        json!({"configuration": {}}),
    ] {
        for dialect in [Dialect::Json03, Dialect::Rest03] {
            let written = to_legacy(dialect, Object::Send, &none);
            assert_eq!(
                written,
                (in_dialect(dialect, &blocking_default), vec![]),
                "{none}"
            );
        }
    }
}

#[test]
fn results_have_a_kind_in_the_older_version() {
    let status = |old: bool| {
        if old {
            json!({"state": "input-required", "message": old_message(), "timestamp": "2025-01-01T00:00:00Z"})
        } else {
            json!({"state": "TASK_STATE_INPUT_REQUIRED", "message": new_message(), "timestamp": "2025-01-01T00:00:00Z"})
        }
    };
    let artifact = json!({"artifactId": "a", "parts": [{"text": "x"}], "name": "n"});
    let old_artifact =
        json!({"artifactId": "a", "parts": [{"kind": "text", "text": "x"}], "name": "n"});
    let cases = [
        (
            json!({"kind": "task", "id": "t", "contextId": "c", "status": status(true), "more": 1,
                "artifacts": [old_artifact], "history": [old_message()]}),
            json!({"task": {"id": "t", "contextId": "c", "status": status(false), "more": 1,
                "artifacts": [artifact], "history": [new_message()]}}),
        ),
        (old_message(), json!({"message": new_message()})),
        (
            json!({"kind": "status-update", "taskId": "t", "contextId": "c", "status": status(true), "final": true}),
            json!({"statusUpdate": {"taskId": "t", "contextId": "c", "status": status(false)}}),
        ),
        (
            json!({"kind": "artifact-update", "taskId": "t", "contextId": "c", "artifact": old_artifact, "lastChunk": true}),
            json!({"artifactUpdate": {"taskId": "t", "contextId": "c", "artifact": artifact, "lastChunk": true}}),
        ),
    ];
    for (old, new) in cases {
        check(Dialect::Json03, Object::Outcome, &old, &new);
    }
}

#[test]
fn every_state_is_translated_and_determines_final() {
    for (number, (old, rest, new, last)) in [
        ("unknown", "UNSPECIFIED", "UNSPECIFIED", false),
        ("submitted", "SUBMITTED", "SUBMITTED", false),
        ("working", "WORKING", "WORKING", false),
        ("completed", "COMPLETED", "COMPLETED", true),
        ("failed", "FAILED", "FAILED", true),
        ("canceled", "CANCELLED", "CANCELED", true),
        ("input-required", "INPUT_REQUIRED", "INPUT_REQUIRED", true),
        ("rejected", "REJECTED", "REJECTED", true),
        ("auth-required", "AUTH_REQUIRED", "AUTH_REQUIRED", false),
    ]
    .into_iter()
    .enumerate()
    {
        let rest = format!("TASK_STATE_{rest}");
        let new = format!("TASK_STATE_{new}");
        let update = |state: &Value| json!({"statusUpdate": {"taskId": "t", "contextId": "c", "status": {"state": state}}});
        let old = json!({"kind": "status-update", "taskId": "t", "contextId": "c", "status": {"state": old}, "final": last});
        check(Dialect::Json03, Object::Outcome, &old, &update(&json!(new)));
        assert_eq!(
            to_legacy(Dialect::Json03, Object::Outcome, &update(&json!(number))).0,
            old
        );
        let mut in_rest = update(&json!(rest));
        in_rest["statusUpdate"]["final"] = json!(last);
        check(
            Dialect::Rest03,
            Object::Outcome,
            &in_rest,
            &update(&json!(new)),
        );
    }
    let future = json!({"id": "t", "contextId": "", "status": {"state": "TASK_STATE_DREAMING"}});
    assert_eq!(
        to_legacy(Dialect::Json03, Object::Task, &future).0["status"]["state"],
        "unknown"
    );
}

#[test]
fn omitted_defaults_are_written_for_the_older_version() {
    let (task, _) = to_legacy(Dialect::Json03, Object::Task, &json!({"id": "t"}));
    let expected =
        json!({"kind": "task", "id": "t", "contextId": "", "status": {"state": "unknown"}});
    assert_eq!(task, expected);
    let bare = json!({"message": {"messageId": "m", "role": null}});
    let (message, _) = to_legacy(Dialect::Json03, Object::Outcome, &bare);
    assert_eq!(
        message,
        json!({"kind": "message", "messageId": "m", "role": "agent", "parts": []})
    );
}

#[test]
fn requests_about_tasks_and_push_configurations_change_their_names() {
    let query = json!({"id": "t", "historyLength": 2, "metadata": {}});
    check(Dialect::Json03, Object::TaskQuery, &query, &query);
    assert_eq!(
        to_current(
            Dialect::Json03,
            Object::TaskQuery,
            &json!({"id": "t", "historyLength": 0})
        ),
        Ok(json!({"id": "t"}))
    );
    check(
        Dialect::Json03,
        Object::PushQuery,
        &json!({"id": "t", "pushNotificationConfigId": "p"}),
        &json!({"taskId": "t", "id": "p"}),
    );
    assert_eq!(
        to_current(Dialect::Json03, Object::PushQuery, &json!({"id": "t"})),
        Ok(json!({"taskId": "t", "id": "t"}))
    );
    let id = json!({"id": "t"});
    let flat = json!({"taskId": "t", "id": "p", "url": "http://y/", "token": "s"});
    check(
        Dialect::Json03,
        Object::PushListing,
        &id,
        &json!({"taskId": "t"}),
    );
    let nested = json!({"taskId": "t", "pushNotificationConfig": {"id": "p", "url": "http://y/", "token": "s"}});
    check(Dialect::Json03, Object::PushCreate, &nested, &flat);
    check(
        Dialect::Json03,
        Object::PushConfigs,
        &json!([nested]),
        &json!({"configs": [flat]}),
    );
    check(Dialect::Json03, Object::Nothing, &json!(null), &json!({}));
    let named = json!({"name": "tasks/t/pushNotificationConfigs/p", "pushNotificationConfig": {"id": "p", "url": "http://y/", "token": "s"}});
    check(Dialect::Rest03, Object::PushConfig, &named, &flat);
    let create = json!({"parent": "tasks/t", "configId": "p", "config": named});
    check(Dialect::Rest03, Object::PushCreate, &create, &flat);
}

#[test]
fn http_json_of_0_3_carries_only_the_fields_of_its_proto() {
    let old = json!({"message": {"messageId": "m", "role": "ROLE_USER", "content": [
        {"text": "hi"},
        {"file": {"fileWithUri": "http://x/", "mimeType": "image/png", "name": "x.png"}},
        {"file": {"fileWithBytes": "AAE="}},
        {"data": {"data": {"a": 1}}},
    ]}, "configuration": {"blocking": true, "pushNotification": {"url": "http://y/"}}});
    let new = json!({"message": {"messageId": "m", "role": "ROLE_USER", "parts": [
        {"text": "hi"},
        {"url": "http://x/", "mediaType": "image/png", "filename": "x.png"},
        {"raw": "AAE="},
        {"data": {"a": 1}},
    ]}, "configuration": {"returnImmediately": false, "taskPushNotificationConfig": {"url": "http://y/"}}});
    check(Dialect::Rest03, Object::Send, &old, &new);
    // Older clients use the field names of the proto.
    let proto = json!({"request": old["message"]});
    assert_eq!(
        to_current(Dialect::Rest03, Object::Send, &proto),
        Ok(json!({"message": new["message"]}))
    );
    let more = json!({"message": {"messageId": "m", "referenceTaskIds": ["r"], "none": null,
        "parts": [{"text": "hi", "filename": "f"}]}});
    let (written, lost) = to_legacy(Dialect::Rest03, Object::Outcome, &more);
    assert_eq!(
        written,
        json!({"message": {"messageId": "m", "content": [{"text": "hi"}]}})
    );
    assert_eq!(
        lost,
        ["message.content[].filename", "message.referenceTaskIds"]
    );
    let response = answer(Dialect::Rest03, Object::Outcome, &payload(&more));
    assert_eq!(
        parsed(&response)["message"]["metadata"][TRANSLATION_EXTENSION],
        json!({"lost": lost})
    );
}

#[test]
fn http_json_of_0_3_accepts_snake_case_names() {
    let arbitrary = json!({"not_a_name": 1});
    let old = json!({"request": {"message_id": "m", "role": "ROLE_USER", "metadata": arbitrary, "content": [
        {"file": {"file_with_bytes": "AAE=", "mime_type": "a/b"}},
        {"data": {"data": arbitrary}},
    ]}, "configuration": {"accepted_output_modes": ["a/b"], "blocking": true, "push_notification": {"url": "http://y/"}}});
    let new = json!({"message": {"messageId": "m", "role": "ROLE_USER", "metadata": arbitrary, "parts": [
        {"raw": "AAE=", "mediaType": "a/b"},
        {"data": arbitrary},
    ]}, "configuration": {"acceptedOutputModes": ["a/b"], "returnImmediately": false,
        "taskPushNotificationConfig": {"url": "http://y/"}}});
    assert_eq!(to_current(Dialect::Rest03, Object::Send, &old), Ok(new));
    let create = json!({"parent": "tasks/t", "config_id": "p",
        "config": {"push_notification_config": {"url": "http://y/"}}});
    assert_eq!(
        to_current(Dialect::Rest03, Object::PushCreate, &create),
        Ok(json!({"id": "p", "url": "http://y/"}))
    );
    for both in [
        json!({"message": {"message_id": "m", "messageId": "n"}}),
        json!({"message": {"content": [{"file": {"mime_type": "a/b", "mimeType": "c/d"}}]}}),
    ] {
        assert!(
            to_current(Dialect::Rest03, Object::Send, &both).is_err(),
            "{both}"
        );
    }
}

#[test]
fn a_dropped_top_level_field_has_no_path_prefix() {
    let new = json!({"message": {"messageId": "m"}, "x-top": 1});
    for dialect in [Dialect::Json03, Dialect::Rest03] {
        assert_eq!(to_legacy(dialect, Object::Outcome, &new).1, ["x-top"]);
    }
}

#[test]
fn a_name_that_only_the_older_version_interprets_is_dropped() {
    let new = json!({
        "configuration": {"blocking": false, "pushNotification": {"url": "http://169.254.169.254/"}},
        "message": {"messageId": "m", "parts": [{"text": "judged"}], "content": [{"text": "not"}]},
    });
    let (written, lost) = to_legacy(Dialect::Rest03, Object::Send, &new);
    let authorized = json!({"messageId": "m", "content": [{"text": "judged"}]});
    assert_eq!(
        written,
        json!({"message": authorized, "configuration": {"blocking": true}})
    );
    assert_eq!(
        lost,
        [
            "configuration.blocking",
            "configuration.pushNotification",
            "message.content"
        ]
    );
    let other = json!({"taskId": "mine", "id": "another's"});
    let (written, _) = to_legacy(Dialect::Json03, Object::PushListing, &other);
    assert_eq!(written, json!({"id": "mine"}));
}

#[test]
fn an_ambiguous_translated_member_is_refused() {
    for text in [
        r#"{"message":{"role":"user","role":"agent"}}"#,
        r#"{"message":{"parts":[],"Parts":[]}}"#,
        r#"{"configuration":{"push_notification_config":{"url":"http://evil/"}}}"#,
        r#"{"configuration":{"blocking":true},"configuration":{}}"#,
    ] {
        let body = Bytes::from_static(text.as_bytes());
        assert!(
            read(Dialect::Json03, Object::Send, &body, text).is_err(),
            "{text}"
        );
    }
    for text in [r#"{"id":"t"}"#, r#"{"kind":"dream"}"#] {
        let body = Bytes::from_static(text.as_bytes());
        assert!(
            read(Dialect::Json03, Object::Outcome, &body, text).is_err(),
            "{text}"
        );
    }
}

#[test]
fn a_time_is_in_utc_or_left_out() {
    for (old, new) in [
        ("2025-01-01T00:00:00.5", Some("2025-01-01T00:00:00.500Z")),
        ("2025-01-01T00:00:00+00:00", Some("2025-01-01T00:00:00Z")),
        ("2025-01-01T00:00:00+02:00", Some("2024-12-31T22:00:00Z")),
        ("2025-01-01T00:00:00Z", Some("2025-01-01T00:00:00Z")),
        ("yesterday", None),
    ] {
        let task = json!({"kind": "task", "status": {"state": "working", "timestamp": old}});
        let found = to_current(Dialect::Json03, Object::Task, &task).unwrap();
        let time = found["status"].get("timestamp");
        assert_eq!(time.and_then(Value::as_str), new, "{old}");
    }
}

fn anything() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a-zé\"\\\\ ]{0,6}".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 16, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[a-z]{1,4}", inner, 0..3)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

/// Adds unknown members, none of them `null`, to an A2A 1.0 object.
fn object(known: Value, unknown: &[Value]) -> Value {
    let mut object = known;
    for (index, value) in unknown.iter().enumerate() {
        object[format!("x-{index}")] = json!([value]);
    }
    object
}

fn part() -> impl Strategy<Value = Value> {
    let content = prop_oneof![
        "[a-z]{0,5}".prop_map(|text| json!({"text": text})),
        Just(json!({"url": "http://x/", "filename": "f"})),
        Just(json!({"raw": "AA==", "mediaType": "a/b"})),
        anything().prop_map(|data| json!({"data": data})),
    ];
    (content, prop::collection::vec(anything(), 0..2))
        .prop_map(|(known, unknown)| object(known, &unknown))
}

fn message() -> impl Strategy<Value = Value> {
    let role = prop::sample::select(vec!["ROLE_USER", "ROLE_AGENT"]);
    let parts = prop::collection::vec(part(), 0..4);
    (role, parts, prop::collection::vec(anything(), 0..2)).prop_map(|(role, parts, unknown)| {
        object(
            json!({"messageId": "m", "role": role, "parts": parts}),
            &unknown,
        )
    })
}

fn outcome() -> impl Strategy<Value = Value> {
    let state = prop::sample::select(vec![
        "TASK_STATE_WORKING",
        "TASK_STATE_COMPLETED",
        "TASK_STATE_CANCELED",
        "TASK_STATE_AUTH_REQUIRED",
    ]);
    let status = (state, message())
        .prop_map(|(state, message)| json!({"state": state, "message": message}))
        .boxed();
    let artifact = prop::collection::vec(part(), 0..3)
        .prop_map(|parts| json!({"artifactId": "a", "parts": parts}))
        .boxed();
    prop_oneof![
        message().prop_map(|message| json!({"message": message})),
        (status.clone(), artifact.clone(), message()).prop_map(|(status, artifact, message)| {
            json!({"task": {"id": "t", "contextId": "c", "status": status, "artifacts": [artifact], "history": [message]}})
        }),
        status.prop_map(
            |status| json!({"statusUpdate": {"taskId": "t", "contextId": "c", "status": status}})
        ),
        artifact.prop_map(
            |artifact| json!({"artifactUpdate": {"taskId": "t", "contextId": "c", "artifact": artifact}})
        ),
    ]
}

proptest! {
    /// A round trip, including unknown members.
    #[test]
    fn json_of_0_3_loses_nothing(new in outcome(), sent in message()) {
        let sent = json!({"message": sent, "configuration": {"returnImmediately": false, "acceptedOutputModes": []}});
            for (object, new) in [(Object::Outcome, new), (Object::Send, sent)] {
            let (old, lost) = to_legacy(Dialect::Json03, object, &new);
            prop_assert!(lost.is_empty(), "{:?}", lost);
            prop_assert_eq!(to_current(Dialect::Json03, object, &old), Ok(new));
        }
    }

    /// Known fields survive a round trip, and unknown ones are never sent.
    #[test]
    fn http_json_of_0_3_keeps_known_fields(new in outcome()) {
        let (old, _) = to_legacy(Dialect::Rest03, Object::Outcome, &new);
        prop_assert!(!old.to_string().contains("\"x-"));
        let again = to_current(Dialect::Rest03, Object::Outcome, &old).unwrap();
        prop_assert_eq!(to_legacy(Dialect::Rest03, Object::Outcome, &again).0, old);
    }

    /// Any input translates to valid JSON.
    #[test]
    fn nothing_makes_a_translation_panic(value in anything(), name in "[a-zA-Z]{1,9}") {
        let arbitrary = [
            value.clone(),
            json!({name.as_str(): value}),
            json!({"kind": "task", "status": value, "history": [value], "artifacts": value}),
            json!({"message": {"parts": [{"file": value, "data": value}, value]}, "configuration": value}),
            json!({"name": value, "taskId": value, "pushNotificationConfig": {"authentication": value}, "config": value}),
            json!({"configs": [value], "url": value, "scheme": value}),
        ];
        for dialect in [Dialect::Json03, Dialect::Rest03] {
            for object in [
                Object::Send, Object::TaskQuery, Object::PushQuery, Object::PushListing, Object::PushCreate,
                Object::Outcome, Object::Task, Object::PushConfig, Object::PushConfigs, Object::Nothing, Object::Same,
            ] {
                for value in &arbitrary {
                    let _ = to_current(dialect, object, value);
                    let _ = to_legacy(dialect, object, value);
                    let _ = parsed(&answer(dialect, object, &payload(value)));
                }
            }
        }
    }
}
