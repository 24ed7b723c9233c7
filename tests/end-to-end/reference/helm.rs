//! helm-values.md, from the comments of the chart's values.yaml and the types of its schema.
//!
//! A slot lists top-level values. Each value needs a comment above it, unless it only groups others.

use serde_json::Value;

use super::markdown::{description, row, table};
use super::schemas::type_of;
use super::{generate, read};

/// A line of values.yaml, with the comment above it.
struct Entry<'a> {
    path: Vec<&'a str>,
    default: &'a str,
    comment: String,
}

fn entries(values: &str) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    let mut path = Vec::new();
    let mut comment = String::new();
    for line in values.lines() {
        let text = line.trim_start();
        if let Some(text) = text.strip_prefix('#') {
            comment += text;
            continue;
        }
        let comment = std::mem::take(&mut comment);
        if let Some((key, default)) = text.split_once(':') {
            path.truncate((line.len() - text.len()) / 2);
            path.push(key);
            entries.push(Entry {
                path: path.clone(),
                default: default.trim(),
                comment,
            });
        }
    }
    entries
}

/// The schema of a value. It is null below an object whose keys the schema leaves open.
fn schema_of<'a>(schema: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(schema, |it, key| &it["properties"][key])
}

/// Fails if the schema has a value that values.yaml neither sets nor mentions in the parent's comment.
fn assert_complete(schema: &Value, parent: &[&str], entries: &[Entry<'_>]) {
    let find = |path: &[&str]| entries.iter().find(|entry| entry.path == path);
    let properties = schema_of(schema, parent)["properties"].as_object();
    for key in properties.into_iter().flat_map(|it| it.keys()) {
        let path = [parent, &[key.as_str()]].concat();
        // Helm adds `global`, and mesh-yaml.md describes the keys of `mesh`.
        if path == ["global"] || path == ["mesh"] {
            continue;
        }
        let is_mentioned = find(parent).is_some_and(|it| it.comment.contains(key.as_str()));
        assert!(
            is_mentioned || find(&path).is_some(),
            "values.yaml lacks {path:?}"
        );
        assert_complete(schema, &path, entries);
    }
}

#[test]
fn the_page_of_helm_values_is_current() {
    let values = read("spinkube/chart/values.yaml");
    let schema: Value = serde_json::from_str(&read("spinkube/chart/values.schema.json")).unwrap();
    let mut left = entries(&values);
    assert_complete(&schema, &[], &left);
    left.retain(|entry| !(entry.default.is_empty() && entry.comment.is_empty()));
    generate("helm-values", |names| {
        let entries = left.extract_if(.., |entry| names.contains(&entry.path[0]));
        let rows = entries.map(|entry| {
            let key = entry.path.join(".");
            let schema = schema_of(&schema, &entry.path);
            let is_open = schema.is_null();
            let kind = if is_open {
                String::new()
            } else {
                type_of(schema)
            };
            let default = format!("`{}`", entry.default).replace("``", "");
            let description = description(&key, &entry.comment);
            row(&[format!("`{key}`"), kind, default, description])
        });
        table(&["Value", "Type", "Default", "Description"], rows)
    });
    let left: Vec<_> = left.iter().map(|entry| &entry.path).collect();
    assert!(
        left.is_empty(),
        "helm-values.md.in has no slot for {left:?}"
    );
}
