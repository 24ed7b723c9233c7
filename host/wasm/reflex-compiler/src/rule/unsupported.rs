//! Diagnostics for features that reflexes do not support, each with a reason and an
//! alternative.

use kgents_config_yaml::{Node, Value, distance};

use super::part::Part;
use crate::diagnostic::{AN_AGENT, Mistake, NO_MODEL};

/// The valid values of `io_pattern`.
const IO_PATTERNS: [&str; 3] = ["none", "mesh-only", "k8s-api"];

/// Replaces null by `{}` in triggers and actions, so that `allow:` means `allow: {}`.
pub fn complete(document: &mut Node) {
    let Some(spec) = entry(document, "spec") else {
        return;
    };
    entry(spec, "trigger").into_iter().for_each(fill);
    items(entry(spec, "then")).for_each(fill);
    for example in items(entry(spec, "examples")) {
        items(entry(example, "expect")).for_each(fill);
    }
}

fn fill(node: &mut Node) {
    if let Value::Map(entries) = &mut node.value {
        for (_, node) in entries {
            if node.value == Value::Null {
                node.value = Value::Map(Vec::new());
            }
        }
    }
}

fn entry<'a>(node: &'a mut Node, name: &str) -> Option<&'a mut Node> {
    match &mut node.value {
        Value::Map(entries) => entries
            .iter_mut()
            .find(|(key, _)| key.name == name)
            .map(|(_, node)| node),
        _ => None,
    }
}

fn items(node: Option<&mut Node>) -> impl Iterator<Item = &mut Node> {
    match node.map(|node| &mut node.value) {
        Some(Value::List(items)) => items.as_mut_slice(),
        _ => &mut [],
    }
    .iter_mut()
}

/// Reports declared requirements that no reflex can meet.
pub fn needs(spec: &Part<'_>) -> Vec<Mistake> {
    let mut found = Vec::new();
    let mut report = |part: Part<'_>, message: &str| {
        found.push(
            Mistake::at(part.node, part.path, message)
                .too_complex()
                .hint(AN_AGENT),
        );
    };
    if let Some(part) = spec.get("requires_llm")
        && part.node.value == Value::Truth(true)
    {
        report(part, NO_MODEL);
    }
    if let Some(part) = spec.get("requires_python_libs")
        && matches!(&part.node.value, Value::List(items) if !items.is_empty())
    {
        report(
            part,
            "a reflex cannot use Python: it compiles to WebAssembly with no imports",
        );
    }
    found
}

/// Rewords a schema error that comes from asking for an unsupported feature.
pub fn reword(mistake: kgents_config_yaml::Mistake) -> Mistake {
    let mistake = Mistake::from(mistake);
    let value = mistake.message.split('`').nth(1).unwrap_or_default();
    if mistake.path.starts_with("spec.then[") && value == "propose" {
        return Mistake {
            message: "`propose` is not supported: this mesh has no proposals".to_owned(),
            hint: Some("`emit` an INTENT that describes the change instead".to_owned()),
            ..mistake
        };
    }
    if mistake.path == "spec" && value == "rust" {
        let message = "a reflex with `rust` is built from its crate, not from this file".to_owned();
        return Mistake { message, ..mistake }
            .hint("run `kgents reflex build` on the crate's folder, and deploy the `.wasm` file");
    }
    let is_typo = IO_PATTERNS.iter().any(|known| distance(known, value) <= 2);
    if mistake.path == "spec.io_pattern" && !value.is_empty() && !is_typo {
        let message = format!("a reflex cannot access `{value}`: it has no network or file access");
        return Mistake { message, ..mistake }.too_complex().hint(AN_AGENT);
    }
    mistake
}
