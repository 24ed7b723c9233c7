//! Mappings for A2A 0.3 over HTTP+JSON, which uses ProtoJSON. The official clients and servers
//! reject unknown fields, so none are sent.
//! Source: A2A 0.3.0, specification/grpc/a2a.proto; a2a-sdk 0.3.26 for Python.

use std::borrow::Cow;

use super::Object;
use super::form::{Direction, Form, PLAIN, Record, Translation, Value, inside, renamed};
use super::part::PART_REST;
use super::push::{CREATE_REST, PUSH, TASK_PUSH_REST};
use super::v03::{is_final, whole_history};

const ROLES: Value = Value::Word(&[
    ("ROLE_UNSPECIFIED", "ROLE_UNSPECIFIED"),
    ("ROLE_USER", "ROLE_USER"),
    ("ROLE_AGENT", "ROLE_AGENT"),
]);
const STATES: Value = Value::Word(&[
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
        inside("role", ROLES),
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
        inside("state", STATES),
        inside("message", Value::One(&MESSAGE)),
        renamed("update", "message", Value::One(&MESSAGE)),
        inside("timestamp", Value::Time),
    ],
    only: Some(&["state", "message", "timestamp"]),
    ..PLAIN
};
static ARTIFACT: Form = Form {
    at: "artifact",
    members: &[inside("parts", Value::Each(&PART_REST))],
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
        inside("status", Value::One(&STATUS)),
        inside("history", Value::Each(&MESSAGE)),
        inside("artifacts", Value::Each(&ARTIFACT)),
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
    members: &[inside("status", Value::One(&STATUS))],
    only: Some(&["taskId", "contextId", "status", "final", "metadata"]),
    whole: Some(is_final),
    ..PLAIN
};
static ARTIFACT_UPDATE: Form = Form {
    at: "artifactUpdate",
    members: &[inside("artifact", Value::One(&ARTIFACT))],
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
        inside("task", Value::One(&TASK)),
        inside("message", Value::One(&MESSAGE)),
        renamed("msg", "message", Value::One(&MESSAGE)),
        inside("statusUpdate", Value::One(&STATUS_UPDATE)),
        inside("artifactUpdate", Value::One(&ARTIFACT_UPDATE)),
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
    // Protocol buffers leave out what is false: so its servers would not wait.
    required: &[("blocking", "true")],
    whole: Some(configuration),
    ..PLAIN
};

/// And of a caller the same: who sends a configuration without `blocking` does not wait.
fn configuration(translation: &mut Translation, record: &mut Record<'_>) {
    whole_history(translation, record);
    if translation.way == Direction::Current && record.get("returnImmediately").is_none() {
        record.put("returnImmediately", "true");
    }
}

static SEND: Form = Form {
    members: &[
        inside("message", Value::One(&MESSAGE)),
        renamed("request", "message", Value::One(&MESSAGE)),
        inside("configuration", Value::One(&CONFIGURATION)),
    ],
    only: Some(&["message", "configuration", "metadata"]),
    required: &[("configuration", r#"{"blocking":true}"#)],
    ..PLAIN
};
static CONFIGS: Form = Form {
    members: &[inside("configs", Value::Each(&TASK_PUSH_REST))],
    only: Some(&["configs", "nextPageToken"]),
    ..PLAIN
};

/// One object, either way. What is asked of tasks stands in path and query.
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
