//! Generates a tool's input schema from the type of its arguments.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

/// Generates a tool's input schema.
pub(super) fn schema<T: JsonSchema>() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    // Keep it short: a model reads it on every turn.
    settings.inline_subschemas = true;
    settings.meta_schema = None;
    let schema = settings.into_generator().into_root_schema_for::<T>();
    let mut schema = serde_json::to_value(schema).unwrap_or_default();
    if let Some(members) = schema.as_object_mut() {
        members.remove("title");
        members.remove("description");
    }
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    properties
        .into_iter()
        .flat_map(Map::values_mut)
        .for_each(make_portable);
    schema
}

/// Removes from an argument's schema what some model APIs reject, along with the whole request.
fn make_portable(argument: &mut Value) {
    let Some(keywords) = argument.as_object_mut() else {
        return;
    };
    keywords.retain(|name, _| name != "format" && name != "default");
    // An optional argument can be left out instead of null, so one type is enough.
    if let Some(first) = keywords.get("type").and_then(|kinds| kinds.get(0)).cloned() {
        keywords.insert("type".to_owned(), first);
    }
    if keywords.get("type").is_some_and(|kind| kind == "object") {
        keywords.entry("properties").or_insert_with(|| json!({}));
    }
}
