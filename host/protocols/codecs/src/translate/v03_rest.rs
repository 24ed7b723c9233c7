//! Mappings for A2A 0.3 over HTTP+JSON, which uses ProtoJSON. The official clients and servers
//! reject unknown fields, so none are sent.
//! Source: A2A 0.3.0, specification/grpc/a2a.proto; a2a-sdk 0.3.26 for Python.

use std::borrow::Cow;

use super::Object;
use super::form::{Direction, Form, PLAIN, Record, Translation, Value, converted, renamed};
use super::part::PART_REST;
use super::push::{CREATE_REST, PUSH, TASK_PUSH_REST};
use super::v03::{convert_final, drop_zero_history_length};

const ROLES: Value = Value::Enum(&[
    ("ROLE_UNSPECIFIED", "ROLE_UNSPECIFIED"),
    ("ROLE_USER", "ROLE_USER"),
    ("ROLE_AGENT", "ROLE_AGENT"),
]);
const STATES: Value = Value::Enum(&[
    ("TASK_STATE_UNSPECIFIED", "TASK_STATE_UNSPECIFIED"),
    ("TASK_STATE_SUBMITTED", "TASK_STATE_SUBMITTED"),
    ("TASK_STATE_WORKING", "TASK_STATE_WORKING"),
    ("TASK_STATE_COMPLETED", "TASK_STATE_COMPLETED"),
    ("TASK_STATE_FAILED", "TASK_STATE_FAILED"),
    ("TASK_STATE_CANCELLED", "TASK_STATE_CANCELED"),
    ("TASK_STATE_INPUT_REQUIRED", "TASK_STATE_INPUT_REQUIRED"),
    ("TASK_STATE_REJECTED", "TASK_STATE_REJECTED"),
    ("TASK_STATE_AUTH_REQUIRED", "TASK_STATE_AUTH_REQUIRED"),
]);

static MESSAGE: Form = Form {
    at: "message",
    members: &[
        converted("role", ROLES),
        renamed("content", "parts", Value::Each(&PART_REST)),
    ],
    only: Some(&[
        "messageId",
        "contextId",
        "taskId",
        "role",
        "content",
        "metadata",
        "extensions",
    ]),
    ..PLAIN
};
static STATUS: Form = Form {
    at: "status",
    members: &[
        converted("state", STATES),
        converted("message", Value::One(&MESSAGE)),
        renamed("update", "message", Value::One(&MESSAGE)),
        converted("timestamp", Value::Time),
    ],
    only: Some(&["state", "message", "timestamp"]),
    ..PLAIN
};
static ARTIFACT: Form = Form {
    at: "artifact",
    members: &[converted("parts", Value::Each(&PART_REST))],
    only: Some(&[
        "artifactId",
        "name",
        "description",
        "parts",
        "metadata",
        "extensions",
    ]),
    ..PLAIN
};
static TASK: Form = Form {
    at: "task",
    members: &[
        converted("status", Value::One(&STATUS)),
        converted("history", Value::Each(&MESSAGE)),
        converted("artifacts", Value::Each(&ARTIFACT)),
    ],
    only: Some(&[
        "id",
        "contextId",
        "status",
        "artifacts",
        "history",
        "metadata",
    ]),
    ..PLAIN
};
static STATUS_UPDATE: Form = Form {
    at: "statusUpdate",
    members: &[converted("status", Value::One(&STATUS))],
    only: Some(&["taskId", "contextId", "status", "final", "metadata"]),
    custom: Some(convert_final),
    ..PLAIN
};
static ARTIFACT_UPDATE: Form = Form {
    at: "artifactUpdate",
    members: &[converted("artifact", Value::One(&ARTIFACT))],
    only: Some(&[
        "taskId",
        "contextId",
        "artifact",
        "append",
        "lastChunk",
        "metadata",
    ]),
    ..PLAIN
};
static OUTCOME: Form = Form {
    members: &[
        converted("task", Value::One(&TASK)),
        converted("message", Value::One(&MESSAGE)),
        renamed("msg", "message", Value::One(&MESSAGE)),
        converted("statusUpdate", Value::One(&STATUS_UPDATE)),
        converted("artifactUpdate", Value::One(&ARTIFACT_UPDATE)),
    ],
    only: Some(&["task", "message", "statusUpdate", "artifactUpdate"]),
    ..PLAIN
};

static CONFIGURATION: Form = Form {
    at: "configuration",
    members: &[
        renamed(
            "pushNotification",
            "taskPushNotificationConfig",
            Value::One(&PUSH),
        ),
        renamed("blocking", "returnImmediately", Value::Not),
    ],
    only: Some(&[
        "acceptedOutputModes",
        "pushNotification",
        "historyLength",
        "blocking",
    ]),
    // Protobuf omits `false`, so a server treats an absent `blocking` as non-blocking.
    required: &[("blocking", "true")],
    custom: Some(configuration),
    ..PLAIN
};

/// Applies the same default to callers: a configuration without `blocking` does not block.
fn configuration(translation: &mut Translation, record: &mut Record<'_>) {
    drop_zero_history_length(translation, record);
    if translation.direction == Direction::Current && record.get("returnImmediately").is_none() {
        record.put("returnImmediately", "true");
    }
}

static SEND: Form = Form {
    members: &[
        converted("message", Value::One(&MESSAGE)),
        renamed("request", "message", Value::One(&MESSAGE)),
        converted("configuration", Value::One(&CONFIGURATION)),
    ],
    only: Some(&["message", "configuration", "metadata"]),
    required: &[("configuration", r#"{"blocking":true}"#)],
    ..PLAIN
};
static CONFIGS: Form = Form {
    members: &[converted("configs", Value::Each(&TASK_PUSH_REST))],
    only: Some(&["configs", "nextPageToken"]),
    ..PLAIN
};

/// Translates one object, in either direction. Task queries have no body to translate.
pub(super) fn translate<'a>(
    translation: &mut Translation,
    object: Object,
    text: &'a str,
) -> Cow<'a, str> {
    let form = match object {
        Object::Send => &SEND,
        Object::Outcome => &OUTCOME,
        Object::Task => &TASK,
        Object::PushCreate => &CREATE_REST,
        Object::PushConfig => &TASK_PUSH_REST,
        Object::PushConfigs => &CONFIGS,
        Object::TaskQuery
        | Object::PushQuery
        | Object::PushListing
        | Object::Nothing
        | Object::Same => return text.into(),
    };
    translation.object(form, text)
}
