//! Puts a skill's input schema into its tool, as the schema of the argument `data`.

use std::collections::HashSet;

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use crate::item::{self, ItemError};
use crate::object::Object;

/// These move to the root of the tool's schema, where model APIs expect them.
const DEFINITIONS: [&str; 2] = ["$defs", "definitions"];
const DATA: &str = "/properties/data";

/// Why clients would reject a tool with a skill's schema.
#[derive(Debug, thiserror::Error)]
pub(super) enum SchemaError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Tool(#[from] ItemError),
}

/// Returns the tool with this schema, or the reason why clients would reject it.
pub(super) fn with_data_schema(mut tool: Value, schema: &RawValue) -> Result<Object, SchemaError> {
    let mut schema: Map<String, Value> = serde_json::from_str(schema.get())?;
    schema.retain(|keyword, _| keyword != "$schema" && keyword != "$id");
    schema.entry("type").or_insert_with(|| "object".into());
    rebase(&mut schema);
    if let Some(Value::Object(root)) = tool.get_mut("inputSchema") {
        root.extend(
            DEFINITIONS
                .into_iter()
                .filter_map(|name| schema.remove_entry(name)),
        );
    }
    if let Some(data) = tool.pointer_mut(&format!("/inputSchema{DATA}")) {
        *data = schema.into();
    }
    let tool = to_raw_value(&tool)?;
    Ok(item::read(&tool, "tools", &mut HashSet::new())?)
}

/// Points the local references at the schema's new place, except those to definitions.
fn rebase(members: &mut Map<String, Value>) {
    for (name, value) in members {
        match value {
            Value::String(target) if name == "$ref" => {
                let first = target.split('/').nth(1);
                let is_pointer = target == "#" || target.starts_with("#/");
                if is_pointer && first.is_none_or(|first| !DEFINITIONS.contains(&first)) {
                    target.insert_str(1, DATA);
                }
            }
            Value::Object(inner) => rebase(inner),
            Value::Array(list) => list
                .iter_mut()
                .filter_map(Value::as_object_mut)
                .for_each(rebase),
            _ => {}
        }
    }
}
