//! Validates one item of a server's list. The official clients reject a whole list for one
//! invalid item, and the list at `/mcp` combines all servers. Source: the schema of MCP
//! 2026-07-28, `Tool`, `Prompt`, `Resource` and `ResourceTemplate`.

use std::collections::HashSet;

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::header_annotations;
use crate::object::Object;
use crate::schema;

const SCHEMAS: [&str; 2] = ["inputSchema", "outputSchema"];

/// A JSON pointer, and what has to hold of its value if there is one. `*` is each element.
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
    ("/annotations/priority", |it| {
        it.as_f64().is_some_and(|it| (0.0..=1.0).contains(&it))
    }),
    ("/annotations/audience", |it| {
        each(it, |it| it == "user" || it == "assistant")
    }),
    ("/arguments", |it| each(it, |it| it["name"].is_string())),
    ("/arguments/*/description", Value::is_string),
    ("/arguments/*/required", Value::is_boolean),
    ("/icons", |it| each(it, |it| it["src"].is_string())),
    ("/icons/*/mimeType", Value::is_string),
    ("/icons/*/sizes", |it| each(it, Value::is_string)),
    ("/icons/*/theme", |it| it == "light" || it == "dark"),
    ("/execution", Value::is_object),
    ("/execution/taskSupport", |it| {
        it == "forbidden" || it == "optional" || it == "required"
    }),
    ("/inputSchema/type", |it| it == "object"),
    ("/inputSchema", is_schema),
    ("/outputSchema", is_schema),
];

/// An item of the `list` of this name, mended where that changes no meaning. `known` are the names
/// of those before it.
///
/// # Errors
/// Why it is left out, in a phrase.
pub fn read(item: &RawValue, list: &str, known: &mut HashSet<String>) -> Result<Object, String> {
    if let Some(flaw) = header_annotations::first_error(item) {
        return Err(flaw);
    }
    let item = normalized(serde_json::from_str(item.get()).map_err(|_| "it is not an object")?);
    let key = match list {
        "resources" => "uri",
        "resourceTemplates" => "uriTemplate",
        _ => "name",
    };
    let is_said = |text: &String| text.chars().any(|c| !c.is_whitespace() && !c.is_control());
    let text = |name| {
        item.text(name)
            .filter(is_said)
            .ok_or_else(|| format!("it has no `{name}`"))
    };
    let own = text("name").and(text(key))?;
    // Half a surrogate pair, or nesting beyond what readers take.
    let value = serde_json::to_value(&item).map_err(|error| format!("`{own:.64}`: {error}"))?;
    if let Some((at, _)) = RULES.iter().find(|(at, rule)| !holds(&value, at, *rule)) {
        Err(format!("`{own:.64}`: `{at}` does not match the MCP schema"))
    } else if let Some(flaw) = SCHEMAS.iter().find_map(|name| {
        let flaw = schema::first_error(value.get(name)?, *name == "inputSchema")?;
        Some(format!("`{name}` {flaw}"))
    }) {
        Err(format!("`{own:.64}`: {flaw}"))
    } else if list == "tools" && !item.has("inputSchema") {
        Err(format!("`{own:.64}`: it has no `inputSchema`"))
    } else if known.replace(own).is_some() {
        Err(format!("an earlier item has the same `{key}`"))
    } else {
        Ok(item)
    }
}

/// What is untouched stays as it came, to the byte.
fn normalized(mut item: Object) -> Object {
    // Some servers write what they leave out so.
    for name in named(&item, "null") {
        item.remove(&name);
    }
    // Arguments are an object whether or not their schema says so.
    let schema = item.read::<Object>("inputSchema");
    if let Some(mut schema) = schema.filter(|schema| !schema.has("type")) {
        schema.set("type", &"object");
        item.set("inputSchema", &schema);
    }
    // `true` is the schema of anything, but the TypeScript client wants an object.
    for name in SCHEMAS {
        let mut schema = item.object(name);
        let mut properties = schema.object("properties");
        let any = named(&properties, "true");
        any.iter().for_each(|name| properties.set(name, &json!({})));
        if !any.is_empty() {
            schema.set("properties", &properties);
            item.set(name, &schema);
        }
    }
    item
}

/// The names of the members that are this JSON.
fn named(object: &Object, json: &str) -> Vec<String> {
    let these = object.iter().filter(|(_, value)| value.get() == json);
    these.map(|(name, _)| name.to_owned()).collect()
}

fn holds(value: &Value, pointer: &str, rule: fn(&Value) -> bool) -> bool {
    match pointer.split_once("/*") {
        None => value.pointer(pointer).is_none_or(rule),
        Some((list, rest)) => {
            let list = value.pointer(list);
            list.is_none_or(|list| each(list, |one| holds(one, rest, rule)))
        }
    }
}

fn each(list: &Value, rule: impl Fn(&Value) -> bool) -> bool {
    list.as_array().is_some_and(|all| all.iter().all(rule))
}

/// As far as the protocol looks into one.
fn is_schema(schema: &Value) -> bool {
    let are_objects = |it: &Value| {
        it.as_object()
            .is_some_and(|it| it.values().all(Value::is_object))
    };
    schema.is_object()
        && holds(schema, "/$schema", Value::is_string)
        && holds(schema, "/required", |it| each(it, Value::is_string))
        && holds(schema, "/properties", are_objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tool(members: &str) -> Result<Object, String> {
        let item = format!(r#"{{"name": "t", "inputSchema": {{}}, {members}}}"#);
        read(
            &RawValue::from_string(item).unwrap(),
            "tools",
            &mut HashSet::new(),
        )
    }

    #[test]
    fn what_a_client_would_refuse_is_left_out_and_told_by_its_place() {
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
            let told = tool(members).unwrap_err();
            assert!(told.contains(why), "{members}: {told}");
        }
        let unnamed = RawValue::from_string(r#"{"name": " ", "inputSchema": {}}"#.into()).unwrap();
        assert!(read(&unnamed, "tools", &mut HashSet::new()).is_err());
    }

    #[test]
    fn what_means_the_same_in_a_form_that_clients_take_is_written_so() {
        let tool = tool(r#""title": null, "outputSchema": {"properties": {"a": true}}"#);
        let expected = json!({
            "name": "t",
            "inputSchema": { "type": "object" },
            "outputSchema": { "properties": { "a": {} } },
        });
        assert_eq!(json!(tool.unwrap()), expected);
    }
}
