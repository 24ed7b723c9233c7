//! Validates a document against the JSON Schema of its Rust type, and reports all errors with
//! their lines.
//!
//! It knows the part of JSON Schema that our types give rise to: `type`,
//! `properties`, `required`, `additionalProperties`, `propertyNames`, `items`, `enum`,
//! `const`, `anyOf`, `oneOf`, `minimum`, `maximum`, `exclusiveMinimum`, `minItems`,
//! `minLength`, `maxLength`, and our own `format`s.

use serde_json::Value as Json;

use crate::node::{Key, Mistake, Node, Value};

/// Judges a text by the name of its `format`; what is wrong, in a few words. Names
/// that it does not know are fine with it.
pub type Formats = fn(format: &str, text: &str) -> Result<(), String>;

/// Every mistake of `node` under `schema`, in the order of the file.
pub fn check(node: &Node, schema: &Json, formats: Formats) -> Vec<Mistake> {
    let mut found = Vec::new();
    visit(node, schema, "", formats, &mut found);
    found.sort_by_key(|mistake| (mistake.line, mistake.column));
    found
}

fn visit(node: &Node, schema: &Json, path: &str, formats: Formats, found: &mut Vec<Mistake>) {
    if let Some(branches) = list(schema, "anyOf").or_else(|| list(schema, "oneOf")) {
        return branch(node, branches, path, formats, found);
    }
    let mut say = |message: String| found.push(Mistake::at(node, path, message));
    if let Some(types) = types(schema)
        && !types.iter().any(|kind| is(node, kind))
    {
        return say(wrong_type(node, &types));
    }
    let allowed = choices(schema);
    if !allowed.is_empty() && !allowed.iter().any(|choice| node.text() == Some(choice)) {
        // A format says more of a word than that it is not there.
        let text = node.text();
        let better = text.and_then(|text| text_mistake(text, schema, formats));
        let given = text.unwrap_or(node.kind());
        return say(
            better.unwrap_or_else(|| format!("`{given}` is not one of {}", listed(&allowed)))
        );
    }
    match &node.value {
        Value::Text(text) => {
            if let Some(message) = text_mistake(text, schema, formats) {
                say(message);
            }
        }
        Value::Whole(_) | Value::Negative(_) | Value::Real(_) => {
            if let Some(message) = number_mistake(node, schema) {
                say(message);
            }
        }
        Value::List(items) => {
            if items.is_empty() && schema.get("minItems").and_then(Json::as_u64) > Some(0) {
                say("must have at least one entry".to_owned());
            }
            if let Some(item_schema) = schema.get("items") {
                for (index, item) in items.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    visit(item, item_schema, &path, formats, found);
                }
            }
        }
        Value::Map(_) => visit_map(node, schema, path, formats, found),
        Value::Null | Value::Truth(_) => {}
    }
}

fn visit_map(node: &Node, schema: &Json, path: &str, formats: Formats, found: &mut Vec<Mistake>) {
    let Value::Map(entries) = &node.value else {
        return;
    };
    let properties = schema.get("properties").and_then(Json::as_object);
    let others = schema.get("additionalProperties");
    let names = schema.get("propertyNames");
    let at = |key: &Key, message: String| Mistake {
        line: key.line,
        column: key.column,
        path: path.to_owned(),
        message,
    };
    for (key, child) in entries {
        let misnamed = names.and_then(|names| text_mistake(&key.name, names, formats));
        found.extend(misnamed.map(|message| at(key, message)));
        let below = join(path, &key.name);
        let known = properties.and_then(|known| known.get(&key.name));
        match (known, others) {
            (Some(child_schema), _) => visit(child, child_schema, &below, formats, found),
            (None, Some(Json::Bool(false))) => {
                let known = properties.into_iter().flat_map(|map| map.keys());
                found.push(at(key, unknown(&key.name, known)));
            }
            (None, Some(child_schema)) => visit(child, child_schema, &below, formats, found),
            (None, None) => {}
        }
    }
    for name in list(schema, "required")
        .into_iter()
        .flatten()
        .filter_map(Json::as_str)
    {
        if node.get(name).is_none() {
            found.push(Mistake::at(node, path, format!("`{name}` is missing")));
        }
    }
}

/// Takes the first branch that fits. When none does: a word is held against the
/// closed words; anything else gets the mistakes of the branch that has fewest
/// among those of its own type.
fn branch(node: &Node, branches: &[Json], path: &str, formats: Formats, found: &mut Vec<Mistake>) {
    let mut closest: Option<Vec<Mistake>> = None;
    for schema in branches {
        let mut mistakes = Vec::new();
        visit(node, schema, path, formats, &mut mistakes);
        if mistakes.is_empty() {
            return;
        }
        let fits_type = types(schema).is_none_or(|types| types.iter().any(|kind| is(node, kind)));
        let fewer = closest
            .as_ref()
            .is_none_or(|known| mistakes.len() < known.len());
        if fits_type && fewer {
            closest = Some(mistakes);
        }
    }
    let words: Vec<&str> = branches.iter().flat_map(choices).collect();
    let only_words = branches.iter().all(|schema| !choices(schema).is_empty());
    match closest {
        Some(mistakes) if node.text().is_none() || words.is_empty() => found.extend(mistakes),
        _ if !words.is_empty() && (only_words || node.text().is_some()) => {
            let given = node.text().unwrap_or(node.kind());
            let message = format!("`{given}` is not one of {}", listed(&words));
            found.push(Mistake::at(node, path, message));
        }
        _ => {
            let wanted: Vec<&str> = branches.iter().filter_map(types).flatten().collect();
            let message = wrong_type(node, &wanted);
            found.push(Mistake::at(node, path, message));
        }
    }
}

/// The types that a schema takes, or all its branches together; none if it takes any.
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

fn is(node: &Node, kind: &str) -> bool {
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

fn wrong_type(node: &Node, types: &[&str]) -> String {
    let wanted = types
        .iter()
        .find(|kind| **kind != "null")
        .copied()
        .unwrap_or("null");
    let wanted = match wanted {
        "string" => "text",
        "integer" => "a whole number",
        "number" => "a number",
        "boolean" => "true or false",
        "array" => "a list",
        "object" => "a mapping",
        _ => "nothing",
    };
    let tip = if wanted == "text"
        && !matches!(node.value, Value::List(_) | Value::Map(_) | Value::Null)
    {
        "; put it in quotes"
    } else {
        ""
    };
    format!("must be {wanted}, not {}{tip}", node.kind())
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
    if let Some(most) = schema.get("maxLength").and_then(Json::as_u64)
        && length > most
    {
        return Some(format!("is too long ({length} characters, limit {most})"));
    }
    let format = schema.get("format").and_then(Json::as_str)?;
    formats(format, text).err()
}

fn number_mistake(node: &Node, schema: &Json) -> Option<String> {
    let given = match node.value {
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
        (Some(least), _, _) if given < least => {
            Some(format!("is {given}, must be at least {least}"))
        }
        (_, Some(least), _) if given <= least => Some(format!("is {given}, must be above {least}")),
        (_, _, Some(most)) if given > most => Some(format!("is {given}, must be at most {most}")),
        _ => None,
    }
}

fn unknown<'a>(name: &str, known: impl Iterator<Item = &'a String>) -> String {
    let known: Vec<&str> = known.map(String::as_str).collect();
    let near = known
        .iter()
        .min_by_key(|candidate| distance(name, candidate));
    match near {
        Some(near) if distance(name, near) <= 2 => {
            format!("unknown key `{name}`; did you mean `{near}`?")
        }
        _ => format!("unknown key `{name}`; expected one of {}", listed(&known)),
    }
}

fn listed(words: &[&str]) -> String {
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

/// Edits between two words: insertions, deletions, replacements. Source:
/// Wagner and Fischer, 1974, with one row kept.
pub fn distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (above, letter) in left.chars().enumerate() {
        let mut diagonal = above;
        let mut before = above + 1;
        for (cell, other) in row.iter_mut().skip(1).zip(&right) {
            let replaced = diagonal + usize::from(letter != *other);
            diagonal = *cell;
            *cell = replaced.min(before + 1).min(diagonal + 1);
            before = *cell;
        }
        if let Some(first) = row.first_mut() {
            *first = above + 1;
        }
    }
    row.last().copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    /// The one format here.
    fn no_number(_: &str, text: &str) -> Result<(), String> {
        match text.parse::<f64>() {
            Ok(_) => Err(format!("`{text}` is a number")),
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
    fn all_mistakes_come_together_in_the_order_of_the_file() {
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
    fn a_key_that_cannot_be_a_name_is_told_at_its_place_beside_what_it_has() {
        let schema = json!({
            "type": "object",
            "propertyNames": {"format": "no-number"},
            "additionalProperties": {"type": "string"},
        });
        let node = Node::parse("a: x\nb: z\ninf: 4\n").unwrap();
        let found = check(&node, &schema, no_number).into_iter();
        let found: Vec<_> = found
            .map(|mistake| (mistake.line, mistake.column, mistake.message))
            .collect();
        assert_eq!(
            found,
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
