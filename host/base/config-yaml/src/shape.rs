//! Validates a document against the JSON Schema of its Rust type, and reports all errors with
//! their lines.
//!
//! Supports the subset of JSON Schema that our types generate: `type`,
//! `properties`, `required`, `additionalProperties`, `propertyNames`, `items`, `enum`,
//! `const`, `anyOf`, `oneOf`, `minimum`, `maximum`, `exclusiveMinimum`, `minItems`,
//! `minLength`, `maxLength`, and our own `format`s.

use kgents_types::error_chain;
use kgents_types::spelling::distance;
use serde_json::Value as Json;

use crate::node::{Key, Mistake, Node, Value};

/// Validates a string against a named `format`. The error's message should be short.
/// Unknown formats must be accepted.
pub type Formats = fn(format: &str, text: &str) -> Result<(), Box<dyn std::error::Error>>;

/// Validates `node` against `schema` and returns all errors in file order.
pub fn check(node: &Node, schema: &Json, formats: Formats) -> Vec<Mistake> {
    let mut errors = Vec::new();
    visit(node, schema, "", formats, &mut errors);
    errors.sort_by_key(|mistake| (mistake.line, mistake.column));
    errors
}

fn visit(node: &Node, schema: &Json, path: &str, formats: Formats, errors: &mut Vec<Mistake>) {
    if let Some(branches) = list(schema, "anyOf").or_else(|| list(schema, "oneOf")) {
        return visit_branches(node, branches, path, formats, errors);
    }
    let mut report = |message: String| errors.push(Mistake::at(node, path, message));
    if let Some(types) = types(schema)
        && !types.iter().any(|kind| has_type(node, kind))
    {
        let message = wrong_type(node, &types);
        // Quotes would not make a number a duration.
        let example = schema.pointer("/examples/0").and_then(Json::as_str);
        let example =
            example.filter(|example| example.starts_with(|first: char| first.is_ascii_digit()));
        return report(match example.zip(message.strip_suffix(QUOTE_TIP)) {
            Some((example, message)) => format!("{message}; write it like `{example}`"),
            None => message,
        });
    }
    let allowed = choices(schema);
    if !allowed.is_empty() && !allowed.iter().any(|choice| node.text() == Some(choice)) {
        // Prefer the format's message, which is more specific than "not one of".
        let text = node.text();
        let format_error = text.and_then(|text| text_mistake(text, schema, formats));
        let actual = text.unwrap_or(node.kind());
        return report(
            format_error
                .unwrap_or_else(|| format!("`{actual}` is not one of {}", quote_all(&allowed))),
        );
    }
    match &node.value {
        Value::Text(text) => {
            if let Some(message) = text_mistake(text, schema, formats) {
                report(message);
            }
        }
        Value::Whole(_) | Value::Negative(_) | Value::Real(_) => {
            if let Some(message) = number_mistake(node, schema) {
                report(message);
            }
        }
        Value::List(items) => {
            if items.is_empty() && schema.get("minItems").and_then(Json::as_u64) > Some(0) {
                report("must have at least one entry".to_owned());
            }
            if let Some(item_schema) = schema.get("items") {
                for (index, item) in items.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    visit(item, item_schema, &path, formats, errors);
                }
            }
        }
        Value::Map(_) => visit_map(node, schema, path, formats, errors),
        Value::Null | Value::Truth(_) => {}
    }
}

fn visit_map(node: &Node, schema: &Json, path: &str, formats: Formats, errors: &mut Vec<Mistake>) {
    let Value::Map(entries) = &node.value else {
        return;
    };
    let properties = schema.get("properties").and_then(Json::as_object);
    let additional = schema.get("additionalProperties");
    let names = schema.get("propertyNames");
    let at = |key: &Key, message: String| Mistake {
        line: key.line,
        column: key.column,
        path: path.to_owned(),
        message,
    };
    for (key, child) in entries {
        let name_error = names.and_then(|names| text_mistake(&key.name, names, formats));
        errors.extend(name_error.map(|message| at(key, message)));
        let child_path = join(path, &key.name);
        let known = properties.and_then(|known| known.get(&key.name));
        match (known, additional) {
            (Some(child_schema), _) => visit(child, child_schema, &child_path, formats, errors),
            (None, Some(Json::Bool(false))) => {
                let known = properties.into_iter().flat_map(|map| map.keys());
                errors.push(at(key, unknown_key(&key.name, known)));
            }
            (None, Some(child_schema)) => visit(child, child_schema, &child_path, formats, errors),
            (None, None) => {}
        }
    }
    for name in list(schema, "required")
        .into_iter()
        .flatten()
        .filter_map(Json::as_str)
    {
        if node.get(name).is_none() {
            errors.push(Mistake::at(node, path, format!("`{name}` is missing")));
        }
    }
}

/// Validates `anyOf` or `oneOf`. If no branch matches, a string is reported against the allowed
/// constants. Other values get the errors of the closest branch of the same type.
fn visit_branches(
    node: &Node,
    branches: &[Json],
    path: &str,
    formats: Formats,
    errors: &mut Vec<Mistake>,
) {
    let mut closest: Option<Vec<Mistake>> = None;
    for schema in branches {
        let mut mistakes = Vec::new();
        visit(node, schema, path, formats, &mut mistakes);
        if mistakes.is_empty() {
            return;
        }
        let fits_type =
            types(schema).is_none_or(|types| types.iter().any(|kind| has_type(node, kind)));
        let fewer = closest
            .as_ref()
            .is_none_or(|known| mistakes.len() < known.len());
        if fits_type && fewer {
            closest = Some(mistakes);
        }
    }
    let words: Vec<&str> = branches.iter().flat_map(choices).collect();
    let only_constants = branches.iter().all(|schema| !choices(schema).is_empty());
    match closest {
        Some(mistakes) if node.text().is_none() || words.is_empty() => errors.extend(mistakes),
        _ if !words.is_empty() && (only_constants || node.text().is_some()) => {
            let actual = node.text().unwrap_or(node.kind());
            let message = format!("`{actual}` is not one of {}", quote_all(&words));
            errors.push(Mistake::at(node, path, message));
        }
        _ => {
            let expected: Vec<&str> = branches.iter().filter_map(types).flatten().collect();
            let message = wrong_type(node, &expected);
            errors.push(Mistake::at(node, path, message));
        }
    }
}

/// Returns the types that a schema or its branches accept; `None` if it accepts any type.
fn types(schema: &Json) -> Option<Vec<&str>> {
    match schema.get("type") {
        Some(Json::String(one)) => Some(vec![one]),
        Some(Json::Array(many)) => Some(many.iter().filter_map(Json::as_str).collect()),
        _ => {
            let branches = list(schema, "anyOf").or_else(|| list(schema, "oneOf"))?;
            let types: Option<Vec<Vec<&str>>> = branches.iter().map(types).collect();
            types.map(|types| types.concat())
        }
    }
}

fn has_type(node: &Node, kind: &str) -> bool {
    matches!(
        (&node.value, kind),
        (Value::Null, "null")
            | (Value::Truth(_), "boolean")
            | (Value::Whole(_) | Value::Negative(_), "integer" | "number")
            | (Value::Real(_), "number")
            | (Value::Text(_), "string")
            | (Value::List(_), "array")
            | (Value::Map(_), "object")
    )
}

const QUOTE_TIP: &str = "; put it in quotes";

fn wrong_type(node: &Node, types: &[&str]) -> String {
    let expected = types
        .iter()
        .find(|kind| **kind != "null")
        .copied()
        .unwrap_or("null");
    let expected = match expected {
        "string" => "text",
        "integer" => "a whole number",
        "number" => "a number",
        "boolean" => "true or false",
        "array" => "a list",
        "object" => "a mapping",
        _ => "nothing",
    };
    let tip = if expected == "text"
        && !matches!(node.value, Value::List(_) | Value::Map(_) | Value::Null)
    {
        QUOTE_TIP
    } else {
        ""
    };
    format!("must be {expected}, not {}{tip}", node.kind())
}

fn choices(schema: &Json) -> Vec<&str> {
    let mut words: Vec<&str> = list(schema, "enum")
        .into_iter()
        .flatten()
        .filter_map(Json::as_str)
        .collect();
    words.extend(schema.get("const").and_then(Json::as_str));
    words
}

fn text_mistake(text: &str, schema: &Json, formats: Formats) -> Option<String> {
    let length = text.chars().count() as u64;
    if length < schema.get("minLength").and_then(Json::as_u64).unwrap_or(0) {
        return Some("must not be empty".to_owned());
    }
    if let Some(max) = schema.get("maxLength").and_then(Json::as_u64)
        && length > max
    {
        return Some(format!("is too long ({length} characters, limit {max})"));
    }
    let format = schema.get("format").and_then(Json::as_str)?;
    formats(format, text)
        .err()
        .map(|error| error_chain(&*error))
}

fn number_mistake(node: &Node, schema: &Json) -> Option<String> {
    let actual = match node.value {
        Value::Whole(number) => number as f64,
        Value::Negative(number) => number as f64,
        Value::Real(number) => number,
        _ => return None,
    };
    let bound = |name: &str| schema.get(name).and_then(Json::as_f64);
    match (
        bound("minimum"),
        bound("exclusiveMinimum"),
        bound("maximum"),
    ) {
        (Some(min), _, _) if actual < min => Some(format!("is {actual}, must be at least {min}")),
        (_, Some(min), _) if actual <= min => Some(format!("is {actual}, must be above {min}")),
        (_, _, Some(max)) if actual > max => Some(format!("is {actual}, must be at most {max}")),
        _ => None,
    }
}

fn unknown_key<'a>(name: &str, known: impl Iterator<Item = &'a String>) -> String {
    let is_invisible = |letter: &char| {
        matches!(
            letter,
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}'
        )
    };
    if let Some(letter) = name.chars().find(is_invisible) {
        let code = u32::from(letter);
        return format!(
            "unknown key `{name}`: it has the invisible character U+{code:04X}; type it again"
        );
    }
    let known: Vec<&str> = known.map(String::as_str).collect();
    let nearest = known
        .iter()
        .min_by_key(|candidate| distance(name, candidate));
    match nearest {
        Some(nearest) if distance(name, nearest) <= 2 => {
            format!("unknown key `{name}`; did you mean `{nearest}`?")
        }
        _ => format!(
            "unknown key `{name}`; expected one of {}",
            quote_all(&known)
        ),
    }
}

fn quote_all(words: &[&str]) -> String {
    words
        .iter()
        .map(|word| format!("`{word}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

fn list<'a>(schema: &'a Json, name: &str) -> Option<&'a [Json]> {
    schema.get(name).and_then(Json::as_array).map(Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    /// A test format that rejects numbers.
    fn no_number(_: &str, text: &str) -> Result<(), Box<dyn std::error::Error>> {
        match text.parse::<f64>() {
            Ok(_) => Err(format!("`{text}` is a number").into()),
            Err(_) => Ok(()),
        }
    }

    fn mistakes(yaml: &str, schema: Json) -> Vec<String> {
        let node = Node::parse(yaml).unwrap();
        check(&node, &schema, no_number)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn all_errors_are_reported_in_file_order() {
        let schema = json!({
            "type": "object",
            "additionalProperties": false,
            "required": ["name"],
            "properties": {
                "name": {"type": "string", "minLength": 1},
                "share": {"type": "number", "minimum": 0, "maximum": 1},
                "mode": {"oneOf": [{"const": "deny"}, {"const": "allow"}]},
                "hosts": {"type": "array", "items": {"type": "string", "format": "kgents-range"}},
                "region": {"type": ["string", "null"]},
                "steps": {"anyOf": [
                    {"oneOf": [{"type": "string", "const": "none"}]},
                    {"type": "array", "items": {"type": "integer"}},
                ]},
            }
        });
        assert_eq!(
            mistakes(
                "shore: 2\nshare: 2\nmode: maybe\nhosts:\n  - private\n  - 1.2\nregion: 3\nsteps: [1, a]\n",
                schema
            ),
            [
                "line 1: unknown key `shore`; did you mean `share`?",
                "line 1: `name` is missing",
                "line 2: share: is 2, must be at most 1",
                "line 3: mode: `maybe` is not one of `deny`, `allow`",
                "line 6: hosts[1]: must be text, not a number; put it in quotes",
                "line 7: region: must be text, not a whole number; put it in quotes",
                "line 8: steps[1]: must be a whole number, not text",
            ]
        );
    }

    #[test]
    fn an_invalid_key_and_its_invalid_value_are_both_reported() {
        let schema = json!({
            "type": "object",
            "propertyNames": {"format": "no-number"},
            "additionalProperties": {"type": "string"},
        });
        let node = Node::parse("a: x\nb: z\ninf: 4\n").unwrap();
        let errors = check(&node, &schema, no_number).into_iter();
        let errors: Vec<_> = errors
            .map(|mistake| (mistake.line, mistake.column, mistake.message))
            .collect();
        assert_eq!(
            errors,
            [
                (3, 1, "`inf` is a number".to_owned()),
                (
                    3,
                    6,
                    "must be text, not a whole number; put it in quotes".to_owned()
                ),
            ]
        );
    }

    proptest! {
        #[test]
        fn the_distance_of_two_words_is_a_metric(a in "[a-c]{0,6}", b in "[a-c]{0,6}") {
            prop_assert_eq!(distance(&a, &b), distance(&b, &a));
            prop_assert_eq!(distance(&a, &b) == 0, a == b);
            prop_assert!(distance(&a, &b) <= a.len().max(b.len()));
        }
    }
}
