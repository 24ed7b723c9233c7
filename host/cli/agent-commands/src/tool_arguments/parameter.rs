//! One property of a tool's input schema: its prompt, its example value, and how to read it. Pure.

use super::input_schema::InputSchema;
use kgents_cli_base::output::{cut, one_line};
use serde_json::{Value, json};

use super::printable;

/// How far references are followed. A schema can refer to itself.
const DEPTH_MAX: usize = 4;
/// The length of a description in a prompt; some servers send pages.
const DESCRIPTION_COLUMNS_MAX: usize = 200;

pub struct Parameter<'a> {
    pub name: &'a str,
    is_required: bool,
    /// The property's schema, and then the schemas that it refers to.
    schemas: Vec<&'a Value>,
}

impl<'a> Parameter<'a> {
    /// Returns the parameters of an input schema, the required ones first.
    pub fn all(root: &'a Value) -> Vec<Self> {
        let mut all = Self::of_object(root, root);
        all.sort_by_key(|parameter| !parameter.is_required);
        all
    }

    fn of_object(object: &'a Value, root: &'a Value) -> Vec<Self> {
        let required = object.get("required").and_then(Value::as_array);
        let properties = object.get("properties").and_then(Value::as_object);
        let parameters = properties.into_iter().flatten().map(|(name, schema)| Self {
            name,
            is_required: required
                .is_some_and(|all| all.iter().any(|one| one.as_str() == Some(name.as_str()))),
            schemas: std::iter::successors(Some(schema), |schema| referenced(schema, root))
                .take(DEPTH_MAX)
                .collect(),
        });
        parameters.collect()
    }

    fn get(&self, keyword: &str) -> Option<&'a Value> {
        let mut values = self
            .schemas
            .iter()
            .copied()
            .filter_map(|one| one.get(keyword));
        values.find(|value| !value.is_null())
    }

    /// The JSON type, if there is one besides `null`.
    fn kind(&self) -> Option<&'a str> {
        match self.get("type")? {
            Value::Array(kinds) => only(
                kinds
                    .iter()
                    .filter_map(Value::as_str)
                    .filter(|kind| *kind != "null"),
            ),
            kind => kind.as_str(),
        }
    }

    /// Describes the parameter in one line.
    pub fn label(&self) -> String {
        let kind = match (self.get("enum"), self.kind()) {
            (Some(choices), _) => format!("one of {}", printable(choices)),
            (None, Some(kind @ ("array" | "object"))) => format!("JSON {kind}"),
            (None, kind) => kind.unwrap_or("text or JSON").to_owned(),
        };
        let need = match self.get("default") {
            Some(default) => format!("default {}", printable(default)),
            None if self.is_required => "required".to_owned(),
            None => "optional".to_owned(),
        };
        let description = self.get("description").and_then(Value::as_str);
        let description = description.map_or_else(String::new, |text| {
            format!(": {}", cut(&one_line(text), DESCRIPTION_COLUMNS_MAX))
        });
        one_line(&format!("{} ({kind}, {need}){description}", self.name))
    }

    /// Reads a typed line. `None` leaves the argument out.
    pub(super) fn parse(
        &self,
        line: &str,
        validator: &InputSchema,
    ) -> Result<Option<Value>, String> {
        if line.is_empty() {
            return match self.get("default") {
                None if self.is_required => Err("a value is required".to_owned()),
                default => Ok(default.cloned()),
            };
        }
        let check = |value: Value| {
            let arguments = json!({ self.name: value });
            validator.check(&arguments).map(|()| Some(value))
        };
        let parsed = match (self.kind(), line.to_lowercase().as_str()) {
            (Some("string"), _) => None,
            (Some("boolean"), "y" | "yes" | "true") => Some(Value::Bool(true)),
            (Some("boolean"), "n" | "no" | "false") => Some(Value::Bool(false)),
            _ => serde_json::from_str::<Value>(line).ok(),
        };
        match parsed {
            Some(value) => check(value).or_else(|why| check(line.into()).map_err(|_| why)),
            None => check(line.into()),
        }
    }

    fn example(&self, root: &Value, depth: usize) -> Value {
        let first = |keyword: &str| self.get(keyword).and_then(|values| values.get(0));
        let given = self.get("default").or_else(|| self.get("const"));
        if let Some(value) = given
            .or_else(|| first("enum"))
            .or_else(|| first("examples"))
        {
            return value.clone();
        }
        match (self.kind(), self.schemas.last()) {
            (Some("integer" | "number"), _) => self.get("minimum").cloned().unwrap_or(json!(0)),
            (Some("boolean"), _) => json!(false),
            (Some("array"), _) => json!([]),
            (Some("object"), Some(object)) if depth == 0 => example_object(object, root, 1),
            (Some("object"), _) => json!({}),
            _ => self.name.to_uppercase().into(),
        }
    }
}

/// Returns an example value for each required argument.
pub fn example_arguments(root: &Value) -> Value {
    example_object(root, root, 0)
}

fn example_object(object: &Value, root: &Value, depth: usize) -> Value {
    let all = Parameter::of_object(object, root).into_iter();
    let required = all.filter(|parameter| parameter.is_required);
    let members = required.map(|one| (one.name.to_owned(), one.example(root, depth)));
    Value::Object(members.collect())
}

/// Follows a local `$ref`, or the one alternative besides `null` of an optional value.
fn referenced<'a>(schema: &'a Value, root: &'a Value) -> Option<&'a Value> {
    if let Some(reference) = schema.get("$ref") {
        return root.pointer(reference.as_str()?.strip_prefix('#')?);
    }
    let alternatives = ["anyOf", "oneOf", "allOf"]
        .iter()
        .find_map(|keyword| schema.get(keyword)?.as_array())?;
    only(
        alternatives
            .iter()
            .filter(|one| one.get("type").is_none_or(|kind| kind != "null")),
    )
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema() -> Value {
        json!({ "type": "object", "required": ["order", "amount", "speed", "to"], "properties": {
            "note": { "anyOf": [{ "type": "string" }, { "type": "null" }], "default": null },
            "order": { "type": "string", "description": "The\norder\u{1b}" },
            "amount": { "type": "integer", "minimum": 1 },
            "speed": { "$ref": "#/$defs/speed" },
            "notify": { "type": "boolean", "default": true },
            "tags": { "type": "array", "items": { "type": "string" } },
            "to": { "$ref": "#/$defs/to" },
        }, "$defs": {
            "speed": { "type": "string", "enum": ["slow", "fast"] },
            "to": { "type": "object", "required": ["next"],
                "properties": { "next": { "$ref": "#/$defs/to" } } },
        } })
    }

    #[test]
    fn a_line_is_read_as_its_schema_says() {
        let schema = schema();
        let validator = super::super::validator(&schema).unwrap();
        let all = Parameter::all(&schema);
        for (name, line, expected) in [
            ("order", "17", Ok(Some(json!("17")))),
            ("order", "", Err(())),
            ("note", "17", Ok(Some(json!("17")))),
            ("note", "", Ok(None)),
            ("amount", "17", Ok(Some(json!(17)))),
            ("amount", "0", Err(())),
            ("amount", "1.5", Err(())),
            ("amount", "many", Err(())),
            ("speed", "fast", Ok(Some(json!("fast")))),
            ("speed", "warp", Err(())),
            ("notify", "No", Ok(Some(json!(false)))),
            ("notify", "", Ok(Some(json!(true)))),
            ("tags", r#"["a"]"#, Ok(Some(json!(["a"])))),
            ("tags", "[1]", Err(())),
        ] {
            let parameter = all.iter().find(|one| one.name == name).unwrap();
            let read = parameter.parse(line, &validator).map_err(drop);
            assert_eq!(read, expected, "{name}: {line}");
        }
    }

    #[test]
    fn labels_and_examples_follow_references() {
        let schema = schema();
        let labels: Vec<String> = Parameter::all(&schema)
            .iter()
            .map(Parameter::label)
            .collect();
        assert_eq!(
            labels,
            [
                "order (string, required): The order",
                "amount (integer, required)",
                r#"speed (one of ["slow","fast"], required)"#,
                "to (JSON object, required)",
                "note (string, optional)",
                "notify (boolean, default true)",
                "tags (JSON array, optional)",
            ]
        );
        assert_eq!(
            example_arguments(&schema),
            json!({ "order": "ORDER", "amount": 1, "speed": "slow", "to": { "next": {} } })
        );
    }
}
