//! Finds names that match nothing in the mesh.

use serde_json::Value;

use super::{Mesh, Review};
use crate::comparison::Test;
use crate::expression::{comparison, walk};
use crate::schema::SCHEMA;
use crate::spelling::is_like;

/// Groups that the mesh or an identity provider fills, and their prefixes.
const GROUPS: [&str; 3] = ["everyone", "clusters", "kgents-admins"];
const GROUP_PREFIXES: [&str; 4] = ["oauth.", "cluster.", "namespace.", "k8s."];
/// The annotations that change what a policy does.
const ANNOTATIONS: [&str; 3] = ["approval", "shadow", "audit"];

/// Checks the agents, groups, attributes, models and annotations that a policy names.
pub(super) fn check(review: &mut Review<'_>, mesh: &Mesh) {
    let policy = review.policy;
    if let (Some(("Agent", name)), Some(agents)) = (policy.entity("resource"), &mesh.agents)
        && (policy.covers("list") || policy.covers("invoke"))
        && !agents.iter().any(|agent| agent == name)
    {
        review.warn(format!(
            "names the agent `{name}`, which is not in the mesh"
        ));
    }
    walk(&policy.json, |entity| {
        let field = |name| entity.get(name).and_then(Value::as_str);
        let message = match (field("type"), field("id")) {
            (Some("Group"), Some(name)) if is_unknown_group(name, &mesh.groups) => {
                format!("names the group `{name}`, which no API key has")
            }
            _ => return,
        };
        review.warn(message);
    });
    walk(&policy.json, |expression| {
        if let Some((variable, name)) = tested_attribute(expression)
            && !is_in_schema(name)
        {
            review.warn(format!(
                "tests `{variable} has {name}`, which is always false, since the schema has no such attribute"
            ));
        }
    });
    for (name, _) in policy.located.policy.annotations() {
        let is_meant = |known: &&str| {
            is_near(name, known) || (*known == "approval" && name.contains("approv"))
        };
        if let Some(known) = ANNOTATIONS
            .into_iter()
            .find(is_meant)
            .filter(|it| !policy.has(it))
        {
            review.warn(format!(
                "has the annotation `@{name}`, which has no effect; the mesh knows `@{known}`"
            ));
            let annotations = review
                .corrected
                .get_mut("annotations")
                .and_then(Value::as_object_mut);
            if let Some(annotations) = annotations {
                let value = annotations.remove(name).unwrap_or_default();
                annotations.insert(known.to_owned(), value);
            }
        }
    }
    for pattern in compared(review, "model") {
        let may_match = |served: &String| match (served.contains('*'), pattern.contains('*')) {
            (true, true) => true,
            (true, false) => is_like(&pattern, &split(served)),
            (false, _) => is_like(served, &split(&pattern)),
        };
        if mesh
            .models
            .as_ref()
            .is_some_and(|all| !all.iter().any(may_match))
        {
            review.warn(format!(
                "names the model `{pattern}`, which no provider serves"
            ));
        }
    }
}

/// The variable and the first attribute of an expression such as `resource has region`.
fn tested_attribute(expression: &Value) -> Option<(&str, &str)> {
    let test = expression.get("has")?;
    let variable = test.get("left")?.get("Var")?.as_str()?;
    let path = test.get("attr")?;
    Some((variable, path.get(0).unwrap_or(path).as_str()?))
}

/// Whether any entity or context declares this attribute. Cedar accepts `has` with any name.
fn is_in_schema(attribute: &str) -> bool {
    SCHEMA
        .split_whitespace()
        .filter_map(|word| word.strip_suffix(':'))
        .any(|declared| declared.trim_end_matches('?') == attribute)
}

/// Whether two names differ only in case, and in one place by at most two letters.
fn is_near(name: &str, known: &str) -> bool {
    let name = name.to_lowercase();
    let is_same = |(one, other): &(u8, u8)| one == other;
    let start = name.bytes().zip(known.bytes()).take_while(is_same).count();
    let end = name
        .bytes()
        .rev()
        .zip(known.bytes().rev())
        .take_while(is_same)
        .count();
    start > 0 && start + end + 2 >= name.len().max(known.len())
}

/// Tokens can have groups that the mesh has never seen, so only a mesh that uses keys for them can tell.
fn is_unknown_group(name: &str, known: &[String]) -> bool {
    let is_built_in =
        GROUPS.contains(&name) || GROUP_PREFIXES.iter().any(|it| name.starts_with(it));
    let can_tell = !known.is_empty() || GROUPS.contains(&name.to_lowercase().as_str());
    can_tell && !is_built_in && !known.iter().any(|group| group == name)
}

/// The names and patterns that a policy compares a context attribute with.
pub(super) fn compared(review: &Review<'_>, name: &str) -> Vec<String> {
    let atoms = review.policy.condition.atoms().into_iter();
    let mut texts = Vec::new();
    for (_, tests) in atoms
        .filter_map(|(atom, _)| comparison(atom))
        .filter(|it| it.0 == [name])
    {
        for (test, _) in tests.atoms() {
            match test {
                Test::Like(parts) => texts.push(parts.join("*")),
                Test::OneOf(all) => {
                    texts.extend(all.iter().filter_map(Value::as_str).map(str::to_owned))
                }
                Test::Order(..) => {}
            }
        }
    }
    texts
}

pub(super) fn split(pattern: &str) -> Vec<String> {
    pattern.split('*').map(str::to_owned).collect()
}
