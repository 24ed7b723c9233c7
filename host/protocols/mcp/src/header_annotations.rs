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

/// Removes tools with invalid annotations from a `tools/list` result.
#[must_use]
pub fn admitted(mut result: Object) -> Object {
    let is_marked = |tools: &RawValue| tools.get().contains(MARK);
    if result.get("tools").is_some_and(is_marked) {
        let mut tools: Vec<Raw> = result.read("tools").unwrap_or_default();
        tools.retain(|tool| first_error(tool).is_none());
        result.set("tools", &tools);
    }
    result
}

/// Describes a tool's first invalid annotation, if any.
#[must_use]
pub fn first_error(tool: &RawValue) -> Option<String> {
    if !tool.get().contains(MARK) {
        return None;
    }
    let tool: Object = serde_json::from_str(tool.get()).ok()?;
    let schema = serde_json::from_str(tool.get("inputSchema")?.get());
    let validated = schema
        .map_err(|error| error.to_string())
        .and_then(|schema: Value| validate(&schema, true, &mut BTreeSet::new()));
    let name = tool.text("name").unwrap_or_default();
    validated.err().map(|why| format!("`{name:.64}`: {why}"))
}

/// Validates a schema recursively. `is_argument` is true if only `properties` lead to it.
fn validate(schema: &Value, is_argument: bool, seen: &mut BTreeSet<String>) -> Result<(), String> {
    let members = match schema {
        Value::Object(members) => members,
        Value::Array(all) => return all.iter().try_for_each(|one| validate(one, false, seen)),
        _ => return Ok(()),
    };
    if let Some(mark) = members.get(MARK) {
        let mark = mark.as_str().unwrap_or_default();
        if !is_argument {
            return Err(format!("`{MARK}: {mark:.64}` is not on an argument"));
        }
        if mark.is_empty() || HeaderName::try_from(mark).is_err() {
            return Err(format!("`{MARK}: {mark:.64}` is not a valid header name"));
        }
        let kind = members.get("type").and_then(Value::as_str);
        if !kind.is_some_and(|kind| TYPES.contains(&kind)) {
            return Err(format!(
                "`{MARK}: {mark:.64}` is on a type that cannot be sent in a header"
            ));
        }
        if !seen.insert(mark.to_ascii_lowercase()) {
            return Err(format!("`{MARK}: {mark:.64}` is used twice"));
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
            assert!(first_error(&tool.unwrap()).is_some(), "{schema}");
        }
    }
}
