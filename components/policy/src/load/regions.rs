//! Keeps `region like "eu-*"` from matching the regions outside the EU that have such a name.
//!
//! The region keeps its name, so a policy can still compare it with `"eu-west-2"`.

use cedar_policy::Policy;
use serde_json::{Value, json};

use crate::expression::{binary, not, pattern};
use crate::problem::Mistake;

const REGION: &str = "region";
/// A pattern means the EU if it is one of these and a wildcard.
const PREFIXES: [&str; 4] = ["eu", "eu-", "europe", "europe-"];

/// Returns the policy to evaluate; `None` if that is the one given.
pub(super) fn rewrite(policy: &Policy) -> Result<Option<Policy>, Mistake> {
    let text = policy.to_string();
    if !text.contains(REGION) || !text.contains("like") {
        return Ok(None);
    }
    let complex = |error: &dyn std::fmt::Display| (error.to_string(), "simplify the condition");
    let mut json = policy.to_json().map_err(|error| complex(&error))?;
    let mut is_changed = false;
    let mut pending = Vec::from_iter(json.get_mut("conditions"));
    while let Some(value) = pending.pop() {
        if let Some(region) = tested_for_eu(value) {
            let outside = like_any(region, kgents_region::OUTSIDE_EU);
            *value = binary("&&", value.take(), not(outside));
            is_changed = true;
            continue;
        }
        match value {
            Value::Array(elements) => pending.extend(elements),
            Value::Object(members) => pending.extend(members.values_mut()),
            _ => {}
        }
    }
    if !is_changed {
        return Ok(None);
    }
    let rewritten = Policy::from_json(Some(policy.id().clone()), json);
    rewritten.map(Some).map_err(|error| complex(&error))
}

/// The region in an expression such as `resource.region like "eu-*"`.
fn tested_for_eu(expression: &Value) -> Option<&Value> {
    let operands = expression.get("like")?;
    let region = operands.get("left")?;
    let literals = pattern(operands)?;
    let [prefix, rest] = literals.as_slice() else {
        return None;
    };
    let is_eu = PREFIXES.contains(&prefix.as_str()) && rest.is_empty();
    (is_eu && is_region(region)).then_some(region)
}

/// A tool's argument of that name is not the mesh's region.
fn is_region(expression: &Value) -> bool {
    let has = |path, name: &str| expression.pointer(path).is_some_and(|it| it == name);
    has("/./attr", REGION)
        && (expression.pointer("/./left/Var").is_some() || has("/./left/./attr", "on_behalf_of"))
}

/// Builds a balanced tree, since Cedar evaluates recursively.
fn like_any(text: &Value, patterns: &[&str]) -> Value {
    match patterns {
        [] => json!({ "Value": false }),
        [only] => {
            let element = |character| match character {
                '*' => json!("Wildcard"),
                _ => json!({ "Literal": character }),
            };
            let elements: Vec<Value> = only.chars().map(element).collect();
            json!({ "like": { "left": text, "pattern": elements } })
        }
        _ => {
            let (first, second) = patterns.split_at(patterns.len() / 2);
            binary("||", like_any(text, first), like_any(text, second))
        }
    }
}
