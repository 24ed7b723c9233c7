//! Mappings for A2A 0.3 over JSON-RPC. Source: A2A 0.3.0, specification/json/a2a.json.

use std::borrow::Cow;

use kgents_types::json::members::Fault;

use super::Object;
use super::form::{Direction, Form, Member, PLAIN, Record, Translation, Value, converted, renamed};
use super::part::PART;
use super::push::{PUSH, TASK_PUSH};

/// An absent role means `agent`.
const ROLES: Value = Value::Enum(&[
    ("agent", "ROLE_UNSPECIFIED"),
    ("user", "ROLE_USER"),
    ("agent", "ROLE_AGENT"),
]);
const STATES: Value = Value::Enum(&[
    ("unknown", "TASK_STATE_UNSPECIFIED"),
    ("submitted", "TASK_STATE_SUBMITTED"),
    ("working", "TASK_STATE_WORKING"),
    ("completed", "TASK_STATE_COMPLETED"),
    ("failed", "TASK_STATE_FAILED"),
    ("canceled", "TASK_STATE_CANCELED"),
    ("input-required", "TASK_STATE_INPUT_REQUIRED"),
    ("rejected", "TASK_STATE_REJECTED"),
    ("auth-required", "TASK_STATE_AUTH_REQUIRED"),
]);
/// The states that end a 0.3 stream, in their JSON-RPC and HTTP+JSON spellings.
const FINAL_STATES: [&str; 10] = [
    "completed",
    "failed",
    "canceled",
    "rejected",
    "input-required",
    "TASK_STATE_COMPLETED",
    "TASK_STATE_FAILED",
    "TASK_STATE_CANCELLED",
    "TASK_STATE_REJECTED",
    "TASK_STATE_INPUT_REQUIRED",
];

const EMPTY: &str = "\"\"";

static MESSAGE: Form = Form {
    at: "message",
    kind: Some("message"),
    members: &[
        converted("role", ROLES),
        converted("parts", Value::Each(&PART)),
    ],
    required: &[("role", "\"agent\""), ("parts", "[]")],
    ..PLAIN
};
static STATUS: Form = Form {
    at: "status",
    members: &[
        converted("state", STATES),
        converted("message", Value::One(&MESSAGE)),
        converted("timestamp", Value::Time),
    ],
    required: &[("state", "\"unknown\"")],
    ..PLAIN
};
static ARTIFACT: Form = Form {
    at: "artifact",
    members: &[converted("parts", Value::Each(&PART))],
    required: &[("parts", "[]")],
    ..PLAIN
};
static TASK: Form = Form {
    at: "task",
    kind: Some("task"),
    members: &[
        converted("status", Value::One(&STATUS)),
        converted("history", Value::Each(&MESSAGE)),
        converted("artifacts", Value::Each(&ARTIFACT)),
    ],
    required: &[("contextId", EMPTY), ("status", "{\"state\":\"unknown\"}")],
    ..PLAIN
};
static STATUS_UPDATE: Form = Form {
    at: "statusUpdate",
    kind: Some("status-update"),
    members: &[converted("status", Value::One(&STATUS))],
    required: &[("contextId", EMPTY)],
    custom: Some(convert_final),
    ..PLAIN
};
static ARTIFACT_UPDATE: Form = Form {
    at: "artifactUpdate",
    kind: Some("artifact-update"),
    members: &[converted("artifact", Value::One(&ARTIFACT))],
    required: &[("contextId", EMPTY)],
    ..PLAIN
};

/// Each result type: its 0.3 `kind`, its 1.0 member name and its mapping.
static OUTCOMES: [(&str, &str, &Form); 4] = [
    ("task", "task", &TASK),
    ("message", "message", &MESSAGE),
    ("status-update", "statusUpdate", &STATUS_UPDATE),
    ("artifact-update", "artifactUpdate", &ARTIFACT_UPDATE),
];

static CONFIGURATION: Form = Form {
    at: "configuration",
    members: &[
        renamed(
            "pushNotificationConfig",
            "taskPushNotificationConfig",
            Value::One(&PUSH),
        ),
        renamed("blocking", "returnImmediately", Value::Not),
    ],
    // The official JavaScript server blocks only if `blocking` is set.
    // Servers of 0.2 reject a configuration without output modes; an empty list accepts any.
    required: &[("blocking", "true"), ("acceptedOutputModes", "[]")],
    custom: Some(drop_zero_history_length),
    ..PLAIN
};
/// The default configuration. A 1.0 request without one blocks, but the official 0.3 servers would
/// return immediately.
const BLOCKING: (&str, &str) = (
    "configuration",
    r#"{"blocking":true,"acceptedOutputModes":[]}"#,
);

static SEND: Form = Form {
    members: &[
        converted("message", Value::One(&MESSAGE)),
        converted("configuration", Value::One(&CONFIGURATION)),
    ],
    required: &[BLOCKING],
    ..PLAIN
};
static TASK_QUERY: Form = Form {
    custom: Some(drop_zero_history_length),
    ..PLAIN
};
const TASK_ID: Member = renamed("id", "taskId", Value::Same);
const PUSH_ID: Member = renamed("pushNotificationConfigId", "id", Value::Same);
static PUSH_QUERY: Form = Form {
    members: &[TASK_ID, PUSH_ID],
    custom: Some(default_config_id),
    ..PLAIN
};
static PUSH_LISTING: Form = Form {
    members: &[TASK_ID],
    ..PLAIN
};

/// Translates one object, in either direction.
pub(super) fn translate<'a>(
    translation: &mut Translation,
    object: Object,
    text: &'a str,
) -> Cow<'a, str> {
    let form = match object {
        Object::Send => &SEND,
        Object::TaskQuery => &TASK_QUERY,
        Object::PushQuery => &PUSH_QUERY,
        Object::PushListing => &PUSH_LISTING,
        Object::PushCreate | Object::PushConfig => &TASK_PUSH,
        Object::Task => &TASK,
        Object::Outcome => return outcome(translation, text),
        Object::PushConfigs => return configs(translation, text),
        Object::Nothing if translation.direction == Direction::Old => return "null".into(),
        Object::Nothing => return "{}".into(),
        Object::Same => return text.into(),
    };
    translation.object(form, text)
}

/// Converts between `{"kind": "task", …}` (0.3) and `{"task": {…}}` (1.0).
fn outcome<'a>(translation: &mut Translation, text: &'a str) -> Cow<'a, str> {
    let Some(record) = Record::of(text) else {
        return text.into();
    };
    if translation.direction == Direction::Current {
        let kind = record.string("kind").unwrap_or_default();
        let Some((_, member, form)) = OUTCOMES.iter().find(|(old, ..)| *old == kind) else {
            translation.fault.get_or_insert(Fault::Kind {
                at: "",
                name: "kind",
                wanted: "one of task, message, status-update and artifact-update",
            });
            return text.into();
        };
        return format!("{{\"{member}\":{}}}", translation.object(form, text)).into();
    }
    let mut found = None;
    for (_, member, form) in &OUTCOMES {
        if let Some(inner) = record.get(member) {
            found = Some((*member, translation.object(form, inner).into_owned()));
        }
    }
    let Some((member, written)) = found else {
        return text.into();
    };
    for name in record.names().filter(|name| *name != member) {
        translation.lose("", name);
    }
    written.into()
}

/// Converts between `[{…}]` (0.3) and `{"configs": [{…}]}` (1.0).
fn configs<'a>(translation: &mut Translation, text: &'a str) -> Cow<'a, str> {
    if translation.direction == Direction::Current {
        let configs = translation.each(&TASK_PUSH, text);
        return format!("{{\"configs\":{configs}}}").into();
    }
    let record = Record::of(text).unwrap_or_default();
    let configs = record.get("configs").unwrap_or("[]");
    translation.each(&TASK_PUSH, configs).into_owned().into()
}

/// Sets or removes `final`. 0.3 marks a stream's last event; in 1.0 the state implies it.
pub(super) fn convert_final(translation: &mut Translation, update: &mut Record<'_>) {
    update.take("final");
    if translation.direction == Direction::Old {
        let status = update.get("status").and_then(Record::of);
        let state = status.and_then(|status| status.string("state"));
        let last = state.is_some_and(|state| FINAL_STATES.contains(&state.as_str()));
        update.put("final", last.to_string());
    }
}

/// Defaults the configuration's id to the task's id, as 0.3 does for a task's only configuration.
/// Source: a2a-sdk 0.3.26 for Python, `inmemory_push_notification_config_store.py`.
fn default_config_id(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.direction == Direction::Current && record.string("id").is_none() {
        record.take_any("id");
        let task = record.get("taskId").map(str::to_owned);
        record.put_some("id", task);
    }
}

/// Removes `historyLength: 0`. In 0.3 it means the whole history, which 1.0 expresses by omission.
pub(super) fn drop_zero_history_length(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.direction == Direction::Current && record.get("historyLength") == Some("0") {
        record.take("historyLength");
    }
}
