//! Translates push configurations. A2A 0.3 nests them beside the task id, and its HTTP+JSON
//! binding identifies them by a resource name.

use super::form::{Direction, Form, PLAIN, Record, Translation, Value, converted, quoted};

/// The member that holds the configuration.
const CONFIG: &str = "pushNotificationConfig";
/// The members that stay outside the nested configuration.
const OUTER: [&str; 2] = ["taskId", "tenant"];

/// `AuthenticationInfo`: 0.3 has several schemes, 1.0 has one.
static AUTHENTICATION: Form = Form {
    at: "authentication",
    required: &[("schemes", "[]")],
    custom: Some(schemes),
    ..PLAIN
};

/// A configuration by itself.
pub(super) static PUSH: Form = Form {
    at: CONFIG,
    members: &[converted("authentication", Value::One(&AUTHENTICATION))],
    required: &[("url", "\"\"")],
    ..PLAIN
};

/// `TaskPushNotificationConfig` in JSON.
pub(super) static TASK_PUSH: Form = Form {
    at: "taskPushNotificationConfig",
    custom: Some(nested),
    ..PLAIN
};

/// `TaskPushNotificationConfig` in ProtoJSON.
pub(super) static TASK_PUSH_REST: Form = Form {
    at: "taskPushNotificationConfig",
    only: Some(&["name", CONFIG]),
    custom: Some(with_resource_name),
    ..PLAIN
};

/// `CreateTaskPushNotificationConfigRequest` in ProtoJSON.
pub(super) static CREATE_REST: Form = Form {
    at: "",
    only: Some(&["parent", "configId", "config", "name", CONFIG]),
    custom: Some(create),
    ..PLAIN
};

fn schemes(translation: &mut Translation, info: &mut Record<'_>) {
    if translation.direction == Direction::Old {
        let scheme = info.take("scheme").map(|scheme| format!("[{scheme}]"));
        info.put_some("schemes", scheme);
        return;
    }
    let schemes = info.take("schemes").map(String::from);
    let schemes: Option<Vec<String>> = schemes.and_then(|text| serde_json::from_str(&text).ok());
    let schemes = schemes.unwrap_or_default();
    if schemes.len() > 1 {
        translation.lose("authentication", "schemes[1]");
    }
    info.put_some("scheme", schemes.first().map(|scheme| quoted(scheme)));
}

/// Converts between `{taskId, pushNotificationConfig: {…}}` (0.3) and `{taskId, …}` (1.0).
fn nested(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.direction == Direction::Old {
        let mut outer = record.split_off(&OUTER);
        let config = translation.object(&PUSH, &record.text()).into_owned();
        outer.put(CONFIG, config);
        *record = outer;
        return;
    }
    if let Some(config) = record.take(CONFIG) {
        let config = translation.object(&PUSH, &config).into_owned();
        record.extend(Record::of(&config).unwrap_or_default());
    }
}

/// Converts to or from `{name: "tasks/T/pushNotificationConfigs/C", pushNotificationConfig: {…}}`.
fn with_resource_name(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.direction == Direction::Old {
        let task = record.string("taskId").unwrap_or_default();
        let id = record.string("id").unwrap_or_default();
        nested(translation, record);
        record.split_off(&OUTER);
        let name = format!("tasks/{task}/pushNotificationConfigs/{id}");
        record.prepend("name", quoted(&name));
        return;
    }
    let name = record.string("name");
    record.take("name");
    nested(translation, record);
    let mut segments = name.as_deref().unwrap_or_default().split('/');
    if segments.next() == Some("tasks")
        && let Some(task) = segments.next()
    {
        record.prepend("taskId", quoted(task));
        if let Some(id) = segments.nth(1).filter(|_| record.get("id").is_none()) {
            record.put("id", quoted(id));
        }
    }
}

/// Converts to or from `{parent: "tasks/T", configId: "C", config: {…}}`. Some clients send only
/// the content of `config`.
fn create(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.direction == Direction::Old {
        let task = record.string("taskId").unwrap_or_default();
        let id = record.string("id").unwrap_or_default();
        with_resource_name(translation, record);
        let mut request = Record::default();
        request.put("parent", quoted(&format!("tasks/{task}")));
        request.put("configId", quoted(&id));
        request.put("config", record.text());
        *record = request;
        return;
    }
    let id = record.string("configId");
    let envelope = record.split_off(&["parent", "configId", "config"]);
    if let Some(config) = envelope.get("config") {
        let config = translation.object(&TASK_PUSH_REST, config);
        record.extend(Record::of(&config).unwrap_or_default());
    }
    with_resource_name(translation, record);
    if record.get("id").is_none() {
        record.take("id");
        record.put_some("id", id.map(|id| quoted(&id)));
    }
}
