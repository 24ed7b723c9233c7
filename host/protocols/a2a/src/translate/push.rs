//! Translates push configurations. A2A 0.3 nests them beside the task id, and its HTTP+JSON
//! binding identifies them by a resource name.

use super::form::{Direction, Form, PLAIN, Record, Translation, Value, inside, quoted};

/// The member that holds the configuration.
const CONFIG: &str = "pushNotificationConfig";
/// What stands beside it.
const BESIDE: [&str; 2] = ["taskId", "tenant"];

/// `AuthenticationInfo`: 0.3 has several schemes, 1.0 has one.
static AUTHENTICATION: Form = Form {
    at: "authentication",
    required: &[("schemes", "[]")],
    whole: Some(schemes),
    ..PLAIN
};

/// A configuration by itself.
pub(super) static PUSH: Form = Form {
    at: CONFIG,
    members: &[inside("authentication", Value::One(&AUTHENTICATION))],
    required: &[("url", "\"\"")],
    ..PLAIN
};

/// `TaskPushNotificationConfig` in JSON.
pub(super) static TASK_PUSH: Form = Form {
    at: "taskPushNotificationConfig",
    whole: Some(nested),
    ..PLAIN
};

/// The same in ProtoJSON.
pub(super) static TASK_PUSH_REST: Form = Form {
    at: "taskPushNotificationConfig",
    only: Some(&["name", CONFIG]),
    whole: Some(named),
    ..PLAIN
};

/// `CreateTaskPushNotificationConfigRequest` in ProtoJSON.
pub(super) static CREATE_REST: Form = Form {
    at: "",
    only: Some(&["parent", "configId", "config", "name", CONFIG]),
    whole: Some(create),
    ..PLAIN
};

fn schemes(translation: &mut Translation, info: &mut Record<'_>) {
    if translation.way == Direction::Old {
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

/// `{taskId, pushNotificationConfig: {…}}` and `{taskId, …}`.
fn nested(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.way == Direction::Old {
        let mut beside = record.split_off(&BESIDE);
        let config = translation.object(&PUSH, &record.text()).into_owned();
        beside.put(CONFIG, config);
        *record = beside;
        return;
    }
    if let Some(config) = record.take(CONFIG) {
        let config = translation.object(&PUSH, &config).into_owned();
        record.extend(Record::of(&config).unwrap_or_default());
    }
}

/// `{name: "tasks/T/pushNotificationConfigs/C", pushNotificationConfig: {…}}`.
fn named(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.way == Direction::Old {
        let task = record.string("taskId").unwrap_or_default();
        let id = record.string("id").unwrap_or_default();
        nested(translation, record);
        record.split_off(&BESIDE);
        let name = format!("tasks/{task}/pushNotificationConfigs/{id}");
        record.lead("name", quoted(&name));
        return;
    }
    let name = record.string("name");
    record.take("name");
    nested(translation, record);
    let mut segments = name.as_deref().unwrap_or_default().split('/');
    if segments.next() == Some("tasks")
        && let Some(task) = segments.next()
    {
        record.lead("taskId", quoted(task));
        if let Some(id) = segments.nth(1).filter(|_| record.get("id").is_none()) {
            record.put("id", quoted(id));
        }
    }
}

/// `{parent: "tasks/T", configId: "C", config: {…}}`; some send only what is in `config`.
fn create(translation: &mut Translation, record: &mut Record<'_>) {
    if translation.way == Direction::Old {
        let task = record.string("taskId").unwrap_or_default();
        let id = record.string("id").unwrap_or_default();
        named(translation, record);
        let mut whole = Record::default();
        whole.put("parent", quoted(&format!("tasks/{task}")));
        whole.put("configId", quoted(&id));
        whole.put("config", record.text());
        *record = whole;
        return;
    }
    let id = record.string("configId");
    let around = record.split_off(&["parent", "configId", "config"]);
    if let Some(config) = around.get("config") {
        let config = translation.object(&TASK_PUSH_REST, config);
        record.extend(Record::of(&config).unwrap_or_default());
    }
    named(translation, record);
    if record.get("id").is_none() {
        record.take("id");
        record.put_some("id", id.map(|id| quoted(&id)));
    }
}
