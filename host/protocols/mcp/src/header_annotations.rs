//! Validates the `x-mcp-header` annotations in a tool's schema. Clients drop a tool with an
//! invalid one. Source: MCP 2026-07-28, "Schema Extension".

use std::collections::BTreeSet;

use http::HeaderName;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::header_params::MARK;
use crate::object::{Object, Raw};

/// Argument types that can be sent in a header.
const TYPES: [&str; 3] = ["string", "integer", "boolean"];
/// Keywords, besides `properties`, whose value is a schema or a list of schemas.
const SCHEMAS: [&str; 15] = [
    "items",
    "prefixItems",
    "contains",
    "unevaluatedItems",
    "additionalProperties",
    "unevaluatedProperties",
    "propertyNames",
    "contentSchema",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
];
/// Keywords whose value maps names to schemas.
const NAMED: [&str; 4] = [
    "patternProperties",
    "dependentSchemas",
    "$defs",
    "definitions",
];

/// Why the annotations of a tool are invalid. The variants hold the annotation's value.
#[derive(Debug, thiserror::Error)]
pub enum AnnotationError {
    /// The schema cannot be parsed, for example because it nests too deeply.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// Other keywords than `properties` lead to the annotation.
    #[error("`{MARK}: {0:.64}` is not on an argument")]
    NotOnArgument(String),
    /// The value is not a header name.
    #[error("`{MARK}: {0:.64}` is not a valid header name")]
    HeaderName(String),
    /// The argument is not a string, integer or boolean.
    #[error("`{MARK}: {0:.64}` is on a type that cannot be sent in a header")]
    ArgumentType(String),
    /// Another argument has the same header.
    #[error("`{MARK}: {0:.64}` is used twice")]
    Duplicate(String),
}

/// Removes tools with invalid annotations from a `tools/list` result.
#[must_use]
pub fn admitted(mut result: Object) -> Object {
    let is_marked = |tools: &RawValue| tools.get().contains(MARK);
    if result.get("tools").is_some_and(is_marked) {
        let mut tools: Vec<Raw> = result.read("tools").unwrap_or_default();
        tools.retain(|tool| check(tool).is_ok());
        result.set("tools", &tools);
    }
    result
}

/// Validates a tool's annotations. A tool without an input schema has none.
///
/// # Errors
/// The first invalid annotation.
pub fn check(tool: &RawValue) -> Result<(), AnnotationError> {
    if !tool.get().contains(MARK) {
        return Ok(());
    }
    let tool: Object = serde_json::from_str(tool.get()).unwrap_or_default();
    let Some(schema) = tool.get("inputSchema") else {
        return Ok(());
    };
    let schema: Value = serde_json::from_str(schema.get())?;
    validate(&schema, true, &mut BTreeSet::new())
}

/// Validates a schema recursively. `is_argument` is true if only `properties` lead to it.
fn validate(
    schema: &Value,
    is_argument: bool,
    seen: &mut BTreeSet<String>,
) -> Result<(), AnnotationError> {
    let members = match schema {
        Value::Object(members) => members,
        Value::Array(schemas) => {
            return schemas
                .iter()
                .try_for_each(|schema| validate(schema, false, seen));
        }
        _ => return Ok(()),
    };
    if let Some(mark) = members.get(MARK) {
        let mark = mark.as_str().unwrap_or_default();
        if !is_argument {
            return Err(AnnotationError::NotOnArgument(mark.to_owned()));
        }
        if mark.is_empty() || HeaderName::try_from(mark).is_err() {
            return Err(AnnotationError::HeaderName(mark.to_owned()));
        }
        let kind = members.get("type").and_then(Value::as_str);
        if !kind.is_some_and(|kind| TYPES.contains(&kind)) {
            return Err(AnnotationError::ArgumentType(mark.to_owned()));
        }
        if !seen.insert(mark.to_ascii_lowercase()) {
            return Err(AnnotationError::Duplicate(mark.to_owned()));
        }
    }
    for (name, member) in members {
        match (name.as_str(), member) {
            ("properties", Value::Object(properties)) => properties
                .values()
                .try_for_each(|property| validate(property, is_argument, seen))?,
            (name, Value::Object(named)) if NAMED.contains(&name) => named
                .values()
                .try_for_each(|schema| validate(schema, false, seen))?,
            (name, _) if SCHEMAS.contains(&name) => validate(member, false, seen)?,
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tools_with_invalid_annotations_are_dropped() {
        let marked = |kind: &str, mark: &str| json!({ "type": kind, "x-mcp-header": mark });
        let good = marked("string", "Region");
        for (schema, is_admitted) in [
            (
                json!({ "properties": { "a": good, "b": marked("integer", "B") } }),
                true,
            ),
            (
                json!({ "properties": { "a": { "properties": { "b": good } } } }),
                true,
            ),
            (
                json!({ "properties": { "x-mcp-header": { "type": "number" } } }),
                true,
            ),
            (
                json!({ "properties": { "a": marked("number", "A") } }),
                false,
            ),
            (
                json!({ "properties": { "a": marked("string", "a b") } }),
                false,
            ),
            (
                json!({ "properties": { "a": marked("string", "") } }),
                false,
            ),
            (
                json!({ "properties": { "a": good, "b": marked("string", "REGION") } }),
                false,
            ),
            (json!({ "properties": { "a": { "items": good } } }), false),
            (json!({ "properties": { "a": { "anyOf": [good] } } }), false),
            (json!({ "$defs": { "a": good } }), false),
            (json!({ "x-other": good, "default": good }), true),
        ] {
            let tools = json!([{ "name": "find", "inputSchema": schema }, { "name": "other" }]);
            let result = admitted(Object::of(&json!({ "tools": tools })));
            let tools: Vec<Object> = result.read("tools").unwrap();
            assert_eq!(tools.len() == 2, is_admitted, "{schema}");
        }
    }

    #[test]
    fn annotated_arguments_need_one_primitive_type() {
        for mut argument in [
            json!({}),
            json!({ "type": "null" }),
            json!({ "type": ["string", "null"] }),
            json!({ "const": "a" }),
            json!({ "anyOf": [{ "type": "string" }, { "type": "null" }] }),
        ] {
            argument[MARK] = "A".into();
            let schema = json!({ "properties": { "a": argument } });
            let tool = RawValue::from_string(json!({ "inputSchema": schema }).to_string());
            assert!(check(&tool.unwrap()).is_err(), "{schema}");
        }
    }
}
