//! Validates one item of a server's list. The official clients reject a whole list for one
//! invalid item, and the list at `/mcp` combines all servers. Source: the schema of MCP
//! 2026-07-28, `Tool`, `Prompt`, `Resource` and `ResourceTemplate`.

use std::collections::HashSet;

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::header_annotations::{self, AnnotationError};
use crate::object::Object;
use crate::schema;

const SCHEMAS: [&str; 2] = ["inputSchema", "outputSchema"];

/// A JSON pointer and a predicate for its value, if present. `*` matches each element.
type Rule = (&'static str, fn(&Value) -> bool);

const RULES: [Rule; 25] = [
    ("/title", Value::is_string),
    ("/description", Value::is_string),
    ("/mimeType", Value::is_string),
    ("/size", Value::is_u64),
    ("/_meta", Value::is_object),
    ("/annotations", Value::is_object),
    ("/annotations/title", Value::is_string),
    ("/annotations/readOnlyHint", Value::is_boolean),
    ("/annotations/destructiveHint", Value::is_boolean),
    ("/annotations/idempotentHint", Value::is_boolean),
    ("/annotations/openWorldHint", Value::is_boolean),
    ("/annotations/priority", |value| {
        value
            .as_f64()
            .is_some_and(|value| (0.0..=1.0).contains(&value))
    }),
    ("/annotations/audience", |value| {
        each(value, |value| value == "user" || value == "assistant")
    }),
    ("/arguments", |value| {
        each(value, |value| value["name"].is_string())
    }),
    ("/arguments/*/description", Value::is_string),
    ("/arguments/*/required", Value::is_boolean),
    ("/icons", |value| {
        each(value, |value| value["src"].is_string())
    }),
    ("/icons/*/mimeType", Value::is_string),
    ("/icons/*/sizes", |value| each(value, Value::is_string)),
    ("/icons/*/theme", |value| {
        value == "light" || value == "dark"
    }),
    ("/execution", Value::is_object),
    ("/execution/taskSupport", |value| {
        value == "forbidden" || value == "optional" || value == "required"
    }),
    ("/inputSchema/type", |value| value == "object"),
    ("/inputSchema", is_schema),
    ("/outputSchema", is_schema),
];

/// Why clients would reject an item.
#[derive(Debug, thiserror::Error)]
pub enum ItemError {
    /// The item is not a JSON object.
    #[error("it is not an object")]
    NotAnObject,
    /// A field that identifies the item is absent or blank.
    #[error("it has no `{0}`")]
    Unidentified(&'static str),
    /// An earlier item of the list has the same value in this field.
    #[error("an earlier item has the same `{0}`")]
    Duplicate(&'static str),
    /// The item has a fault in its content.
    #[error("`{id:.64}`")]
    Invalid {
        /// The item's name or URI.
        id: String,
        /// The fault.
        #[source]
        source: ContentError,
    },
}

/// A fault in the content of an item.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    /// An `x-mcp-header` annotation is invalid.
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
    /// The item has an unpaired surrogate, or nests too deeply.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The value at this JSON pointer has the wrong type.
    #[error("`{0}` does not match the MCP schema")]
    Mismatch(&'static str),
    /// One of a tool's JSON Schemas is invalid.
    #[error("`{field}` {problem}")]
    Schema {
        /// `inputSchema` or `outputSchema`.
        field: &'static str,
        /// A phrase that follows the field's name.
        problem: String,
    },
    /// A tool has no input schema.
    #[error("it has no `inputSchema`")]
    NoInputSchema,
}

/// Validates and normalizes an item of `list`. `seen` holds the keys of earlier items.
///
/// # Errors
/// When clients would reject the item.
pub fn read(raw: &RawValue, list: &str, seen: &mut HashSet<String>) -> Result<Object, ItemError> {
    let item: Object = serde_json::from_str(raw.get()).map_err(|_| ItemError::NotAnObject)?;
    header_annotations::check(raw).map_err(|error| ItemError::Invalid {
        id: item.text("name").unwrap_or_default(),
        source: error.into(),
    })?;
    let item = normalized(item);
    let key = match list {
        "resources" | "skills" => "uri",
        "resourceTemplates" => "uriTemplate",
        _ => "name",
    };
    let is_nonblank = |text: &String| text.chars().any(|c| !c.is_whitespace() && !c.is_control());
    let text = |name| {
        item.text(name)
            .filter(is_nonblank)
            .ok_or(ItemError::Unidentified(name))
    };
    // A skill has its name in `frontmatter`.
    if list != "skills" {
        text("name")?;
    }
    let id = text(key)?;
    if let Err(source) = check_content(&item, list) {
        return Err(ItemError::Invalid { id, source });
    }
    if !seen.insert(id) {
        return Err(ItemError::Duplicate(key));
    }
    Ok(item)
}

fn check_content(item: &Object, list: &str) -> Result<(), ContentError> {
    let value = serde_json::to_value(item)?;
    for (pointer, rule) in RULES {
        if !holds(&value, pointer, rule) {
            return Err(ContentError::Mismatch(pointer));
        }
    }
    for field in SCHEMAS {
        if let Some(root) = value.get(field)
            && let Some(problem) = schema::first_error(root, field == "inputSchema")
        {
            return Err(ContentError::Schema { field, problem });
        }
    }
    if list == "tools" && !item.has("inputSchema") {
        return Err(ContentError::NoInputSchema);
    }
    Ok(())
}

/// Fixes harmless deviations from the schema. Other fields stay byte for byte.
fn normalized(mut item: Object) -> Object {
    // Some servers write `null` for absent fields.
    for name in keys_with_value(&item, "null") {
        item.remove(&name);
    }
    // Arguments are always an object, even if the schema omits its `type`.
    let schema = item.read::<Object>("inputSchema");
    if let Some(mut schema) = schema.filter(|schema| !schema.has("type")) {
        schema.set("type", &"object");
        item.set("inputSchema", &schema);
    }
    // The schema `true` matches anything, but the TypeScript client requires an object.
    for name in SCHEMAS {
        let mut schema = item.object(name);
        let mut properties = schema.object("properties");
        let any = keys_with_value(&properties, "true");
        any.iter().for_each(|name| properties.set(name, &json!({})));
        if !any.is_empty() {
            schema.set("properties", &properties);
            item.set(name, &schema);
        }
    }
    item
}

/// Returns the keys whose value is exactly this JSON text.
fn keys_with_value(object: &Object, json: &str) -> Vec<String> {
    let these = object.iter().filter(|(_, value)| value.get() == json);
    these.map(|(name, _)| name.to_owned()).collect()
}

fn holds(value: &Value, pointer: &str, rule: fn(&Value) -> bool) -> bool {
    match pointer.split_once("/*") {
        None => value.pointer(pointer).is_none_or(rule),
        Some((list, rest)) => {
            let list = value.pointer(list);
            list.is_none_or(|list| each(list, |element| holds(element, rest, rule)))
        }
    }
}

fn each(list: &Value, rule: impl Fn(&Value) -> bool) -> bool {
    list.as_array().is_some_and(|all| all.iter().all(rule))
}

/// Checks only the schema keywords that MCP constrains.
fn is_schema(schema: &Value) -> bool {
    let are_objects = |value: &Value| {
        value
            .as_object()
            .is_some_and(|value| value.values().all(Value::is_object))
    };
    schema.is_object()
        && holds(schema, "/$schema", Value::is_string)
        && holds(schema, "/required", |value| each(value, Value::is_string))
        && holds(schema, "/properties", are_objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tool(members: &str) -> Result<Object, ItemError> {
        let item = format!(r#"{{"name": "t", "inputSchema": {{}}, {members}}}"#);
        read(
            &RawValue::from_string(item).unwrap(),
            "tools",
            &mut HashSet::new(),
        )
    }

    #[test]
    fn invalid_items_are_rejected_with_their_location() {
        let deep = format!(r#""x": {}{}"#, "[".repeat(200), "]".repeat(200));
        for (members, why) in [
            (r#""annotations": {"readOnlyHint": "x"}"#, "readOnlyHint"),
            (r#""icons": [{"src": "a", "theme": "x"}]"#, "/icons/*/theme"),
            (r#""icons": [7]"#, "/icons"),
            (r#""outputSchema": {"required": [1]}"#, "/outputSchema"),
            (r#""outputSchema": {"$schema": 5}"#, "/outputSchema"),
            (r#""description": "\ud800""#, "escape"),
            (&deep, "recursion"),
        ] {
            let error = kgents_types::error_chain(&tool(members).unwrap_err());
            assert!(error.contains(why), "{members}: {error}");
        }
        let unnamed = RawValue::from_string(r#"{"name": " ", "inputSchema": {}}"#.into()).unwrap();
        assert!(read(&unnamed, "tools", &mut HashSet::new()).is_err());
    }

    #[test]
    fn harmless_deviations_are_normalized() {
        let tool = tool(r#""title": null, "outputSchema": {"properties": {"a": true}}"#);
        let expected = json!({
            "name": "t",
            "inputSchema": { "type": "object" },
            "outputSchema": { "properties": { "a": {} } },
        });
        assert_eq!(json!(tool.unwrap()), expected);
    }
}
