//! Reads the arguments that policies need as the tool's server will read them. Pure.
//!
//! Only those arguments are checked, and only for what could make a policy misread them: the spelling
//! of their names, their type and their listed values. Patterns, formats and ranges are left to the
//! server, since validators disagree on them.

use super::error::{InvalidArguments, Mismatch};
use kgents_types::json::clip;
use serde_json::{Map, Value};

/// At most this many references and alternatives of one schema are followed.
const PARTS_MAX: usize = 256;
/// The length of a list of values in an error.
const DETAIL_CHARS_MAX: usize = 200;

/// Returns the arguments with the defaults of those at `paths`, and with these converted to their
/// declared types where servers agree on the result. An empty path stands for all declared arguments.
///
/// # Errors
/// What a server could read differently than the policies.
pub fn prepare(
    schema: &Value,
    arguments: &str,
    paths: &[Vec<String>],
) -> Result<String, InvalidArguments> {
    let mut arguments: Value = serde_json::from_str(arguments)?;
    let schema = Schema::new(schema, vec![schema]);
    for path in paths {
        schema.follow(&mut arguments, path)?;
        if path.is_empty() {
            for name in schema.properties().flat_map(Map::keys) {
                schema.follow(&mut arguments, std::slice::from_ref(name))?;
            }
        }
    }
    Ok(arguments.to_string())
}

/// The schemas that can describe one value, through references and alternatives.
struct Schema<'a> {
    root: &'a Value,
    parts: Vec<&'a Value>,
    /// The parts that refer to no others.
    leaves: Vec<&'a Value>,
}

impl<'a> Schema<'a> {
    fn new(root: &'a Value, mut pending: Vec<&'a Value>) -> Self {
        let mut parts = Vec::new();
        let mut leaves = Vec::new();
        while let Some(part) = pending.pop().filter(|_| parts.len() < PARTS_MAX) {
            let before = pending.len();
            let target = part
                .get("$ref")
                .and_then(|to| to.as_str()?.strip_prefix('#'));
            pending.extend(target.and_then(|pointer| root.pointer(pointer)));
            pending.extend(
                ["anyOf", "oneOf", "allOf"]
                    .into_iter()
                    .flat_map(|keyword| list(part, keyword)),
            );
            if pending.len() == before || part.get("type").is_some() {
                leaves.push(part);
            }
            parts.push(part);
        }
        Self {
            root,
            parts,
            leaves,
        }
    }

    fn keyword(&self, name: &'a str) -> impl Iterator<Item = &'a Value> {
        self.parts.iter().filter_map(move |part| part.get(name))
    }

    fn properties(&self) -> impl Iterator<Item = &'a Map<String, Value>> {
        self.keyword("properties").filter_map(Value::as_object)
    }

    /// The declared JSON types; none if any is accepted.
    fn types(&self) -> Vec<&'a str> {
        let of = |leaf: &&'a Value| {
            leaf.get("type")
                .map(|declared| [declared].into_iter().chain(list(leaf, "type")))
        };
        let types: Option<Vec<_>> = self.leaves.iter().map(of).collect();
        types
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(Value::as_str)
            .collect()
    }

    /// Checks the members on a path, through lists.
    fn follow(&self, value: &mut Value, path: &[String]) -> Result<(), InvalidArguments> {
        let (Some((name, rest)), Value::Object(members)) = (path.split_first(), &mut *value) else {
            let items = self.elements();
            let mut elements = value.as_array_mut().into_iter().flatten();
            return elements.try_for_each(|element| {
                items.convert(element).map_err(InvalidArguments::Element)?;
                items.follow(element, path)
            });
        };
        // Go's decoder ignores case, and pydantic can accept a field's name beside its alias.
        let is_declared = |key: &str| {
            self.properties()
                .any(|properties| properties.contains_key(key))
        };
        let mut others = members
            .keys()
            .filter(|key| *key != name && !is_declared(key));
        if let Some(key) = others.find(|key| folded(key) == folded(name)) {
            return Err(InvalidArguments::Misspelt {
                given: key.clone(),
                name: name.clone(),
            });
        }
        let declared = self
            .properties()
            .filter_map(|properties| properties.get(name));
        let member = Self::new(self.root, declared.collect());
        let is_nullable = member.types().is_empty() || member.types().contains(&"null");
        if members
            .get(name)
            .is_none_or(|given| given.is_null() && !is_nullable)
        {
            let is_required = |leaf: &&Value| {
                list(leaf, "required")
                    .iter()
                    .any(|required| required == name)
            };
            let mut objects = self
                .leaves
                .iter()
                .filter(|leaf| leaf.get("properties").is_some())
                .peekable();
            let mut defaults = member.keyword("default");
            match defaults.next() {
                Some(first) if defaults.all(|other| other == first) => {
                    members.insert(name.clone(), first.clone())
                }
                Some(_) => {
                    return Err(InvalidArguments::SeveralDefaults(name.clone()));
                }
                None if objects.peek().is_some() && objects.all(is_required) => {
                    return Err(InvalidArguments::Missing(name.clone()));
                }
                None => None,
            };
        } else if let Some(given) = members.get_mut(name) {
            member
                .convert(given)
                .map_err(|mismatch| InvalidArguments::Member {
                    name: name.clone(),
                    mismatch,
                })?;
        }
        members
            .get_mut(name)
            .map_or(Ok(()), |given| member.follow(given, rest))
    }

    /// The schema of a list's elements. Those of a tuple can have any type.
    fn elements(&self) -> Self {
        let is_tuple = self.keyword("prefixItems").next().is_some();
        Self::new(
            self.root,
            self.keyword("items").filter(|_| !is_tuple).collect(),
        )
    }

    /// Converts a value to a declared type, and checks it against the listed values.
    fn convert(&self, value: &mut Value) -> Result<(), Mismatch> {
        let types = self.types();
        let is_declared = |value: &Value| match value {
            Value::Null => true,
            Value::Bool(_) => types.contains(&"boolean"),
            Value::Number(_) => types.contains(&"number") || types.contains(&"integer"),
            Value::String(_) => types.contains(&"string"),
            Value::Array(_) => types.contains(&"array"),
            Value::Object(_) => types.contains(&"object"),
        };
        match converted(value).filter(is_declared) {
            Some(other) if !is_declared(value) => *value = other,
            // FastMCP would parse it, and zod would not.
            Some(Value::Array(_) | Value::Object(_)) => {
                return Err(Mismatch::JsonInString);
            }
            None if !types.is_empty() && !is_declared(value) => {
                return Err(Mismatch::Type(
                    types.iter().map(ToString::to_string).collect(),
                ));
            }
            _ => {}
        }
        let listed = |leaf: &&'a Value| match (leaf.get("enum"), leaf.get("const")) {
            (Some(Value::Array(values)), _) => Some(values.as_slice()),
            (_, Some(only)) => Some(std::slice::from_ref(only)),
            _ => leaf
                .get("type")
                .is_some_and(|declared| declared == "null")
                .then_some([].as_slice()),
        };
        let values = self.leaves.iter().map(listed).collect::<Option<Vec<_>>>();
        let values = values.unwrap_or_default().concat();
        if value.is_string() && !values.is_empty() && !values.contains(value) {
            let values = clip(&Value::from(values).to_string(), DETAIL_CHARS_MAX);
            return Err(Mismatch::Value(values));
        }
        Ok(())
    }
}

/// The value of another type that a lenient server takes this one for. `"false"` has none: pydantic
/// reads it as false, and zod as true.
fn converted(value: &Value) -> Option<Value> {
    let Value::String(text) = value else {
        return value.as_i64().map(|integer| integer.to_string().into());
    };
    let is_container = text.trim_start().starts_with(['[', '{']);
    let is_decimal = text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte));
    if !(is_container || is_decimal || text == "true") {
        return None;
    }
    serde_json::from_str(&super::arguments::canonical(text.as_bytes()).ok()?).ok()
}

fn folded(name: &str) -> String {
    let name = name.split('\0').next().unwrap_or_default();
    name.replace(['_', '-'], "").to_uppercase().to_lowercase()
}

fn list<'a>(holder: &'a Value, keyword: &str) -> &'a [Value] {
    let elements = holder.get(keyword).and_then(Value::as_array);
    elements.map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(path: &str, arguments: Value) -> Result<Value, String> {
        let schema = json!({ "type": "object", "required": ["amount"], "additionalProperties": false, "properties": {
            "amount": { "type": "number", "multipleOf": 0.01 },
            "dryRun": { "type": "boolean", "default": true },
            "mail": { "type": "string", "format": "email", "pattern": "^(?!-)" },
            "stage": { "anyOf": [{ "$ref": "#/$defs/stage" }, { "type": "null" }], "default": null },
            "tags": { "anyOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
            "items": { "type": "array", "items": { "$ref": "#/$defs/item" } },
            "endless": { "$ref": "#/properties/endless" },
        }, "$defs": {
            "stage": { "type": "string", "enum": ["dev", "prod"] },
            "item": { "type": "object", "properties": { "price": { "type": "integer", "default": 9 }, "note": { "type": "string" } } },
        } });
        let path = path.split_terminator('.').map(str::to_owned).collect();
        prepare(&schema, &arguments.to_string(), &[path])
            .map(|text| text.parse().unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn arguments_are_read_as_servers_read_them() {
        let unread = json!({ "amount": 0.07, "mail": 1, "stage": "x", "env": { "a": 1, "A": 1 } });
        for (path, given, expected) in [
            ("amount", unread.clone(), unread),
            (
                "amount",
                json!({ "amount": "12.5" }),
                json!({ "amount": 12.5 }),
            ),
            ("dryRun", json!({}), json!({ "dryRun": true })),
            (
                "dryRun",
                json!({ "dryRun": null }),
                json!({ "dryRun": true }),
            ),
            ("mail", json!({ "mail": "a@b" }), json!({ "mail": "a@b" })),
            ("mail", json!({ "mail": null }), json!({ "mail": null })),
            ("stage", json!({ "stage": null }), json!({ "stage": null })),
            ("tags", json!({ "tags": "[a" }), json!({ "tags": "[a" })),
            ("endless", json!({ "endless": 1 }), json!({ "endless": 1 })),
            (
                "items.price",
                json!({ "items": r#"[{"price": "5", "note": 1}, {}]"# }),
                json!({ "items": [{ "price": 5, "note": 1 }, { "price": 9 }] }),
            ),
        ] {
            assert_eq!(check(path, given), Ok(expected), "{path}");
        }
    }

    #[test]
    fn arguments_that_a_server_could_read_differently_are_refused() {
        for (path, arguments, cause) in [
            ("amount", json!({ "amount": "1e3" }), "number"),
            ("amount", json!({ "amount": "1_000" }), "number"),
            ("amount", json!({ "amount": [1] }), "number"),
            ("amount", json!({}), "missing"),
            ("", json!({}), "missing"),
            ("amount", json!({ "amount": 1, "Amount": 1000 }), "spelt"),
            ("dryRun", json!({ "dry_run": false }), "spelt"),
            ("dryRun", json!({ "dryRun": "false" }), "boolean"),
            ("stage", json!({ "stage": "PROD" }), "one of"),
            ("tags", json!({ "tags": r#"["prod"]"# }), "JSON in a string"),
            ("items.price", json!({ "items": [{ "PRICE": 1 }] }), "spelt"),
            (
                "items.price",
                json!({ "items": r#"[{"price": 1, "price": 2}]"# }),
                "array",
            ),
        ] {
            let error = check(path, arguments.clone()).unwrap_err();
            assert!(error.contains(cause), "{arguments}: {error}");
        }
    }
}
