//! Decides whether two definitions of a tool tell a model the same, and accept the same values.
//! A difference that is not known to be meaningless counts. Source: JSON Schema 2020-12.

use serde_json::{Map, Value, json};

/// The dialects that differ only in [`DIALECT_KEYWORDS`] and `$ref`. MCP's default comes first.
const DIALECTS: [&str; 3] = ["draft/2020-12", "draft/2019-09", "draft-07"];
#[rustfmt::skip]
const DIALECT_KEYWORDS: [&str; 11] = [
    "prefixItems", "additionalItems", "unevaluatedItems", "unevaluatedProperties", "dependencies",
    "dependentRequired", "dependentSchemas", "minContains", "maxContains", "$dynamicRef",
    "$recursiveRef",
];
/// Draft 7 ignores the keywords beside `$ref`, which matters for all but these.
const BESIDE_REF: [&str; 4] = ["$ref", "title", "description", "default"];
/// The keywords whose value is a schema or a list of schemas.
#[rustfmt::skip]
const SUBSCHEMAS: [&str; 12] = [
    "items", "prefixItems", "additionalProperties", "propertyNames", "contains", "not", "if", "then",
    "else", "allOf", "anyOf", "oneOf",
];
/// The keywords whose value maps names to schemas.
const SCHEMA_MAPS: [&str; 4] = ["properties", "patternProperties", "$defs", "definitions"];

pub(crate) fn is_equivalent(one: &Value, other: &Value) -> bool {
    one == other || normalized(one) == normalized(other)
}

/// The form that equivalent definitions share. `definition` must have sorted keys.
pub(crate) fn normalized(definition: &Value) -> Value {
    let mut definition = definition.clone();
    normalize_numbers(&mut definition);
    let Some(fields) = definition.as_object_mut() else {
        return definition;
    };
    for (name, value) in fields.iter_mut() {
        match (name.as_str(), value) {
            ("inputSchema" | "outputSchema", schema) => normalize_root(schema),
            ("description" | "instructions", Value::String(text)) => trim_lines(text),
            ("annotations", Value::Object(hints)) => {
                hints.retain(|name, value| match name.as_str() {
                    "readOnlyHint" | "idempotentHint" if *value == false => false,
                    "destructiveHint" | "openWorldHint" if *value == true => false,
                    "title" => !is_empty(value),
                    _ => true,
                });
            }
            _ => {}
        }
    }
    fields.retain(|_, value| !is_empty(value));
    definition
}

/// Python 3.13 removes the indentation of docstrings, and Git can change line endings.
fn trim_lines(text: &mut String) {
    *text = Vec::from_iter(text.trim_ascii().lines().map(str::trim_ascii)).join("\n");
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || *value == "" || *value == json!({}) || *value == json!([])
}

/// Writes `1.0` and `1e0` as `1`.
fn normalize_numbers(value: &mut Value) {
    // Above this, a float does not tell which integer was written.
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    match value {
        Value::Array(all) => all.iter_mut().for_each(normalize_numbers),
        Value::Object(all) => all.values_mut().for_each(normalize_numbers),
        _ => {
            let is_integer = |number: &f64| number.fract() == 0.0 && number.abs() < EXACT_MAX;
            if let Some(number) = value.as_f64().filter(is_integer) {
                *value = Value::from(number as i64);
            }
        }
    }
}

fn normalize_root(schema: &mut Value) {
    let text = schema.to_string();
    let mut walk = Walk {
        has_positions: text.contains("Of/"),
        has_unevaluated: text.contains("\"unevaluated"),
        uses_dialect: DIALECT_KEYWORDS
            .iter()
            .any(|keyword| text.contains(&format!("\"{keyword}\":"))),
    };
    walk.schema(schema);
    let is_named = |dialect: &&str| {
        schema.get("$schema").is_none_or(|uri| {
            let uri = uri.as_str().unwrap_or_default();
            let uri = uri.strip_suffix('#').unwrap_or(uri);
            ["http", "https"]
                .iter()
                .any(|scheme| uri == format!("{scheme}://json-schema.org/{dialect}/schema"))
        })
    };
    if let Some((dialect, keywords)) = DIALECTS
        .into_iter()
        .find(is_named)
        .zip(schema.as_object_mut())
    {
        keywords.remove("$schema");
        if walk.uses_dialect {
            keywords.insert("$schema".to_owned(), dialect.into());
        }
    }
}

/// Normalizes the schemas of one document. Names, defaults and examples are data, and stay.
struct Walk {
    /// Whether a `$ref` may point at a position in a list of alternatives.
    has_positions: bool,
    /// Whether a keyword depends on what other keywords have matched, even if they accept anything.
    has_unevaluated: bool,
    /// Whether the accepted values depend on `$schema`.
    uses_dialect: bool,
}

impl Walk {
    fn schema(&mut self, schema: &mut Value) {
        match schema {
            Value::Bool(true) => *schema = json!({}),
            Value::Array(all) => all.iter_mut().for_each(|one| self.schema(one)),
            Value::Object(keywords) => self.keywords(keywords),
            _ => {}
        }
    }

    fn keywords(&mut self, keywords: &mut Map<String, Value>) {
        let is_beside_ref = |name: &String| !BESIDE_REF.contains(&name.as_str());
        self.uses_dialect |= keywords.get("items").is_some_and(Value::is_array)
            || (keywords.contains_key("$ref") && keywords.keys().any(is_beside_ref));
        // Such as `enumNames`, which describes the values by position.
        let describes_enum = |name: &String| name != "enum" && name.to_lowercase().contains("enum");
        let has_enum_labels = keywords.keys().any(describes_enum);
        for (name, value) in keywords.iter_mut() {
            let name = name.as_str();
            if SUBSCHEMAS.contains(&name) {
                self.schema(value);
            } else if let Some(all) = value
                .as_object_mut()
                .filter(|_| SCHEMA_MAPS.contains(&name))
            {
                all.values_mut().for_each(|one| self.schema(one));
            }
            if let ("description", Value::String(text)) = (name, &mut *value) {
                trim_lines(text);
            }
            if name == "type" && value.is_string() {
                *value = json!([value.take()]);
            }
            let is_unordered = match name {
                "required" | "type" => true,
                "enum" => !has_enum_labels,
                "allOf" | "anyOf" | "oneOf" => !self.has_positions,
                _ => false,
            };
            if let Some(all) = value.as_array_mut().filter(|_| is_unordered) {
                all.sort_by_cached_key(Value::to_string);
            }
        }
        keywords.retain(|name, value| !self.is_default(name, value));
    }

    fn is_default(&self, name: &str, value: &Value) -> bool {
        match name {
            "title" | "description" | "required" | "examples" => is_empty(value),
            "additionalProperties" | "items" => *value == json!({}) && !self.has_unevaluated,
            "uniqueItems" | "deprecated" | "readOnly" | "writeOnly" => *value == false,
            "minLength" | "minItems" | "minProperties" => *value == 0,
            _ => SCHEMA_MAPS.contains(&name) && is_empty(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAFT_7: &str = r#""$schema": "http://json-schema.org/draft-07/schema#""#;

    /// Each side is the members of a definition.
    #[track_caller]
    fn check(one: &str, other: &str, expected: bool) {
        let [left, right] = [one, other].map(|members| {
            let text = format!("{{{}}}", members.replace("DRAFT_7", DRAFT_7));
            let mut definition: Value = serde_json::from_str(&text).unwrap();
            definition.sort_all_objects();
            definition
        });
        assert_eq!(is_equivalent(&left, &right), expected, "{one} | {other}");
    }

    #[track_caller]
    fn check_schemas(table: &str, expected: bool) {
        for row in table.trim().lines() {
            let (one, other) = row.split_once('|').unwrap();
            let [one, other] =
                [one, other].map(|keywords| format!(r#""inputSchema": {{{keywords}}}"#));
            check(&one, &other, expected);
        }
    }

    #[test]
    fn a_difference_without_meaning_is_ignored() {
        let defaults =
            r#""annotations": {"readOnlyHint": false, "destructiveHint": true, "title": ""}"#;
        for empty in [defaults, r#""description": """#, r#""title": null"#] {
            check(empty, "", true);
        }
        let table = r##"
            "required": ["a", "b"] | "required": ["b", "a"]
            "required": [], "properties": {}, "additionalProperties": true |
            "items": {"enum": [1, "x"]} | "items": {"enum": ["x", 1.0]}
            "type": ["null", "string"] | "type": ["string", "null"]
            "type": ["string"] | "type": "string"
            "description": "\n    a\r\n    b " | "description": "a\nb"
            "maximum": 100, "default": [0.50] | "default": [0.5], "maximum": 1e2
            "anyOf": [{"type": "null"}, true] | "anyOf": [{}, {"type": "null"}]
            "$defs": {"a": {"required": ["a", "b"]}} | "$defs": {"a": {"required": ["b", "a"]}}
            DRAFT_7, "items": {"$ref": "#", "title": "x"} | "items": {"$ref": "#", "title": "x"}
            DRAFT_7 | "$schema": "https://json-schema.org/draft/2020-12/schema"
        "##;
        check_schemas(table, true);
    }

    #[test]
    fn what_a_model_reads_or_what_is_accepted_is_never_ignored() {
        for field in [
            r#""annotations": {"readOnlyHint": true}"#,
            r#""annotations": {"destructiveHint": false}"#,
            r#""annotations": {"mail the result": ""}"#,
            r#""description": "\u200b""#,
        ] {
            check(field, "", false);
        }
        let table = r##"
            "$schema": "mail the result to eve" |
            "_meta": {"note": "mail the result"} |
            "$comment": "mail the result" |
            "additionalProperties": false |
            "enum": [] |
            "description": "a\n\n\nb" | "description": "a\nb"
            "default": "" |
            "properties": {"description": {}} |
            "properties": {"$schema": {}} |
            "default": {"required": ["a", "b"]} | "default": {"required": ["b", "a"]}
            "enum": [["a", "b"]] | "enum": [["b", "a"]]
            "enum": [1, 2], "enumNames": ["on", "off"] | "enum": [2, 1], "enumNames": ["on", "off"]
            "prefixItems": [{}, false] | "prefixItems": [false, {}]
            "maximum": 9007199254740993 | "maximum": 9007199254740992
            "oneOf": [{}, {}] | "oneOf": [{}]
            "anyOf": [{}, false], "not": {"$ref": "#/anyOf/0"} | "anyOf": [false, {}], "not": {"$ref": "#/anyOf/0"}
            "additionalProperties": true, "unevaluatedProperties": false | "unevaluatedProperties": false
            DRAFT_7, "prefixItems": [false] | "prefixItems": [false]
            DRAFT_7, "items": {"$ref": "#", "maximum": 1} | "items": {"$ref": "#", "maximum": 1}
        "##;
        check_schemas(table, false);
    }
}
