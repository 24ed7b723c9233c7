//! Hints for an unknown key that is another product's word for an action, or that belongs to an
//! action and is written beside it.

use serde_json::Value;

use crate::diagnostic::Mistake;

/// Words for an action that are not near its spelling.
const SYNONYMS: [(&str, &[&str]); 2] = [
    (
        "redact",
        &["mask", "hide", "scrub", "anonymize", "sanitize"],
    ),
    ("deny", &["block", "reject", "refuse", "forbid", "drop"]),
];

/// Rewords the schema error of such a key. `schema` is that of a ReflexSpec.
pub fn reword(mistake: Mistake, schema: &Value) -> Mistake {
    let key = mistake.message.strip_prefix("unknown key `");
    let hint = key.and_then(|rest| rest.split('`').next()).and_then(|key| {
        let hint = hint(key, &mistake, schema)?;
        Some((format!("unknown key `{key}`"), hint))
    });
    match hint {
        Some((message, hint)) => Mistake { message, ..mistake }.hint(hint),
        None => mistake,
    }
}

fn hint(key: &str, mistake: &Mistake, schema: &Value) -> Option<String> {
    let actions = ["spec", "then"]
        .into_iter()
        .try_fold(schema, |schema, name| {
            keyword(schema, "properties")?.get(name)
        })?;
    let actions = keyword(keyword(actions, "items")?, "properties")?.as_object()?;
    let path = mistake.path.as_str();
    let in_step = path.strip_prefix("spec.then[");
    let is_step = in_step.is_some_and(|rest| !rest.contains('.'));
    let synonym = SYNONYMS.iter().find(|(_, words)| words.contains(&key));
    match synonym.map(|(action, _)| *action) {
        Some(action) if is_step => return Some(format!("did you mean `{action}`?")),
        Some("redact") if in_step.is_some() && path.ends_with(".redact") => {
            return Some("`detect` or `pattern` says what to replace, and `with` by what".into());
        }
        _ => {}
    }
    if key.starts_with("restore") && !path.ends_with(".redact") && !path.contains(".examples") {
        return Some(
            "`restore` and `restore_in` go inside `redact`, as in \
             `redact: { detect: [secret], restore: true }`"
                .into(),
        );
    }
    let has_key =
        |action: &Value| keyword(action, "properties").is_some_and(|all| all.get(key).is_some());
    let owners = actions.iter().filter(|(_, action)| has_key(action));
    let owners: Vec<String> = owners.map(|(name, _)| format!("`{name}`")).collect();
    (is_step && !owners.is_empty()).then(|| {
        let owners = owners.join(" or ");
        format!("it belongs to {owners}; indent it further than the action's name")
    })
}

/// Returns a keyword of a schema, or of the first of its alternatives that has it.
fn keyword<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    let alternatives = schema.get("anyOf").and_then(Value::as_array);
    let mut schemas = std::iter::once(schema).chain(alternatives.into_iter().flatten());
    schemas.find_map(|schema| schema.get(name))
}
