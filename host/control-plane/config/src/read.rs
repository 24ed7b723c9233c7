//! Parses YAML documents into types, checking the string formats of `values`.

use kgents_config_yaml::{Mistake, Node};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::deciders::{ComponentSource, DeciderSource};
use crate::layout::KINDS;
use crate::values::check_format;

/// Parses a document as a `T`, or returns all errors in file order. An empty document counts as
/// an empty mapping.
pub fn parse<T: JsonSchema + DeserializeOwned>(text: &str) -> Result<T, Vec<Mistake>> {
    kgents_config_yaml::parse(text, formats)
}

/// Like [`parse`], for a document that is already a tree.
pub fn parse_node<T: JsonSchema + DeserializeOwned>(node: Node) -> Result<T, Vec<Mistake>> {
    kgents_config_yaml::parse_node(node, formats)
}

fn formats(format: &str, text: &str) -> Result<(), Box<dyn std::error::Error>> {
    match format {
        "kgents-decider" => text.parse::<DeciderSource>().map(drop)?,
        "kgents-component" => text.parse::<ComponentSource>().map(drop)?,
        _ => check_format(format, text)?,
    }
    Ok(())
}

/// Calls `read` on each resource of a file, or returns all errors in file order. Every resource
/// must be of this `kind`.
pub fn resources<T>(
    text: &str,
    kind: &str,
    mut read: impl FnMut(Node) -> Result<T, Vec<Mistake>>,
) -> Result<Vec<T>, Vec<Mistake>> {
    let mut values = Vec::new();
    let mut mistakes = Vec::new();
    for node in kgents_config_yaml::kubernetes::resources(text) {
        let node = node.and_then(|node| check_kind(&node, kind).map(|()| node));
        match node.map_err(|mistake| vec![mistake]).and_then(&mut read) {
            Ok(value) => values.push(value),
            Err(found) => mistakes.extend(found),
        }
    }
    if mistakes.is_empty() {
        Ok(values)
    } else {
        Err(mistakes)
    }
}

/// Reports a resource of another kind once, instead of once for each of its fields.
fn check_kind(node: &Node, expected: &str) -> Result<(), Mistake> {
    let Some(kind) = node.get("kind") else {
        return Ok(());
    };
    let actual = kind.text().unwrap_or(expected);
    if kgents_config_yaml::distance(actual, expected) <= 2 {
        return Ok(());
    }
    let fix = match KINDS.iter().find(|(known, _)| *known == actual) {
        Some((_, folder)) => format!("move it to {folder}/"),
        None => "move it to a file outside the mesh folder".to_owned(),
    };
    let message = format!("expected `{expected}`, found `{actual}`; {fix}");
    Err(Mistake::at(kind, "kind", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::{Budget, Window};

    #[test]
    fn a_budget_is_read_and_refused_by_field() {
        let good = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {name: mesh}\n\
                    spec: {account: mesh, tokens: 1000}\n";
        assert_eq!(parse::<Budget>(good).unwrap().spec.window, Window::Day);
        for (from, to, expected) in [
            (
                "tokens: 1000",
                "tokens: 0",
                "line 4: spec.tokens: is 0, must be at least 1",
            ),
            (
                "tokens: 1000",
                "tokens: 5, window: year",
                "line 4: spec.window: `year` is not one of `day`, `hour`, `week`, `month`, `total`",
            ),
            (
                "kind: Budget",
                "kind: Purse",
                "line 2: kind: `Purse` is not one of `Budget`",
            ),
            (
                "tokens: 1000",
                "tokens: many",
                "line 4: spec.tokens: must be a whole number, not text",
            ),
        ] {
            let mistakes = parse::<Budget>(&good.replace(from, to)).unwrap_err();
            assert_eq!(mistakes[0].to_string(), expected);
        }
    }
}
