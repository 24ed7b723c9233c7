//! mesh-yaml.md and resources.md, from docs/schemas and the CRD of proposals.
//!
//! The slot `{{SCHEMA PARENT KEY…}}` is a table of those keys of `PARENT` and all keys below them.
//! The parent `.` is the root, the key `*` stands for all keys, and `!KEY` leaves out those below one.
//! `{{omit SCHEMA PARENT KEY…}}` accounts for keys that the template describes in another way.

use std::collections::{BTreeMap, BTreeSet};

use kgents_config::MeshFile;
use serde_json::Value;

use super::markdown::{code_list, description, inline, row, table};
use super::{generate, read};

/// A key at any depth. In its path, `[]` stands for an item of a list and `NAME` for a key of a map.
struct Field {
    path: String,
    schema: Value,
    is_required: bool,
}

/// The alternatives of a schema, without `null`.
fn variants(schema: &Value) -> Vec<&Value> {
    match schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        Some(all) => all.iter().flat_map(variants).collect(),
        None if schema["type"] == "null" => Vec::new(),
        None => vec![schema],
    }
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(all) => format!("[{}]", all.iter().map(plain).collect::<Vec<_>>().join(", ")),
        _ => value.to_string(),
    }
}

fn type_of_variant(schema: &Value) -> String {
    if let Some(value) = schema.get("const") {
        return code_list([plain(value)]);
    }
    if let Some(values) = schema["enum"].as_array() {
        return code_list(values.iter().filter(|it| !it.is_null()).map(plain));
    }
    let name = schema["type"].as_str().or(schema["type"][0].as_str());
    let range = schema["minimum"].as_f64().zip(schema["maximum"].as_f64());
    match (name, schema["format"].as_str(), range) {
        (_, Some("kgents-duration" | "kgents-span" | "kgents-age"), _) => "duration".to_owned(),
        (_, Some("kgents-url"), _) => "URL".to_owned(),
        (Some("array"), ..) => match type_of(&schema["items"]) {
            item if item.contains(' ') || item.contains('`') => format!("list of: {item}"),
            item if item == "any" => "list".to_owned(),
            item => format!("list of {item}s"),
        },
        (Some("object"), ..) if schema["additionalProperties"].is_object() => "map".to_owned(),
        (Some(name), _, Some((low, high))) if high < 1e9 => format!("{name}, {low} to {high}"),
        (name, ..) => name.unwrap_or("any").to_owned(),
    }
}

pub fn type_of(schema: &Value) -> String {
    let mut types: Vec<String> = variants(schema).into_iter().map(type_of_variant).collect();
    types.dedup();
    let is_enum = types.iter().all(|it| it.starts_with('`'));
    types.join(if is_enum { ", " } else { " or " })
}

fn collect(schema: &Value, path: &str, fields: &mut Vec<Field>) {
    let all = variants(schema);
    for variant in &all {
        let properties = variant["properties"].as_object().into_iter().flatten();
        for (key, schema) in properties.clone() {
            let mut schema = schema.clone();
            // An enum's variant with a value is an object with one key.
            if all.len() > 1 && properties.clone().count() == 1 && schema["description"].is_null() {
                schema["description"] = variant["description"].clone();
            }
            let mut required = variant["required"].as_array().into_iter().flatten();
            let path = format!("{path}.{key}");
            fields.push(Field {
                path: path.clone(),
                schema: schema.clone(),
                is_required: all.len() == 1 && required.any(|it| it == key),
            });
            collect(&schema, &path, fields);
        }
        // A list beside other alternatives only repeats them.
        if variant["items"].is_object() && all.len() == 1 {
            collect(&variant["items"], &format!("{path}[]"), fields);
        }
        if variant["additionalProperties"].is_object() {
            collect(
                &variant["additionalProperties"],
                &format!("{path}.NAME"),
                fields,
            );
        }
    }
}

fn load(name: &str) -> Value {
    if name != "proposal" {
        return serde_json::from_str(&read(&format!("docs/schemas/{name}.json"))).unwrap();
    }
    let crds: Value = serde_json::from_str(&read("spinkube/chart/files/crds.json")).unwrap();
    let mut specs = crds["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["spec"]);
    let spec = specs.find(|it| it["names"]["kind"] == "Proposal").unwrap();
    spec["versions"][0]["schema"]["openAPIV3Schema"].clone()
}

fn field_row(field: &Field, key: &str) -> String {
    let schema = &field.schema;
    let default = match &schema["default"] {
        _ if field.is_required => "required".to_owned(),
        Value::Null | Value::Object(_) => String::new(),
        value if value == "" => String::new(),
        value => code_list([plain(value)]),
    };
    let own = schema["description"].as_str().unwrap_or_default();
    let mut text = description(&field.path, own);
    for variant in variants(schema)
        .into_iter()
        .chain(variants(&schema["items"]))
    {
        if let Some((value, meaning)) = variant.get("const").zip(variant["description"].as_str()) {
            text += &format!(" `{}`: {}", plain(value), inline(meaning));
        }
    }
    row(&[format!("`{key}`"), type_of(schema), default, text])
}

fn is_selected(key: &str, patterns: &[&str]) -> bool {
    let is_below = |it: &str| {
        key.strip_prefix(it)
            .is_some_and(|it| it.starts_with(['.', '[']))
    };
    let mut excluded = patterns.iter().filter_map(|it| it.strip_prefix('!'));
    patterns
        .iter()
        .any(|&it| it == "*" || it == key || is_below(it))
        && !excluded.any(is_below)
}

/// Generates a page, and returns its YAML examples.
fn generate_fields(page: &str) -> Vec<String> {
    let mut schemas = BTreeMap::new();
    let mut shown = BTreeSet::new();
    let text = generate(page, |slot| {
        let omitted = slot.strip_prefix(&["omit"]);
        let [name, parent, patterns @ ..] = omitted.unwrap_or(slot) else {
            panic!("unknown slot {slot:?}");
        };
        let fields = schemas.entry((*name).to_owned()).or_insert_with(|| {
            let mut fields = Vec::new();
            collect(&load(name), "", &mut fields);
            fields
        });
        let prefix = format!(".{parent}.").replace("...", ".");
        let keys = fields
            .iter()
            .filter_map(|it| Some((it, it.path.strip_prefix(&prefix)?)));
        let selected: Vec<_> = keys.filter(|(_, key)| is_selected(key, patterns)).collect();
        shown.extend(selected.iter().map(|(it, _)| format!("{name}{}", it.path)));
        let rows = selected.iter().map(|(field, key)| field_row(field, key));
        match omitted {
            Some(_) => String::new(),
            None => table(&["Key", "Type", "Default", "Description"], rows),
        }
    });
    for (name, fields) in schemas {
        for key in fields.iter().map(|field| format!("{name}{}", field.path)) {
            assert!(shown.contains(&key), "{page}.md.in has no slot for {key}");
        }
    }
    let blocks = text.split("```yaml\n").skip(1);
    blocks
        .map(|it| it.split("```").next().unwrap().to_owned())
        .collect()
}

#[test]
fn the_page_of_settings_is_current_and_its_examples_are_valid() {
    for example in generate_fields("mesh-yaml") {
        let parsed = kgents_config::read::parse::<MeshFile>(&example);
        assert!(parsed.is_ok(), "{example}{parsed:?}");
    }
}

#[test]
fn the_page_of_resources_is_current_and_its_examples_are_valid() {
    for example in generate_fields("resources") {
        let value: Value = serde_saphyr::from_str(&example).unwrap();
        let name = match value["kind"].as_str().unwrap_or("candidate") {
            "AgentCard" => "agent-card".to_owned(),
            "RoutingExamples" => "routing-examples".to_owned(),
            kind => kind.to_lowercase(),
        };
        let mut schemas = boon::Schemas::new();
        let mut compiler = boon::Compiler::new();
        compiler.add_resource("urn:schema", load(&name)).unwrap();
        let index = compiler.compile("urn:schema", &mut schemas).unwrap();
        let result = schemas.validate(&value, index);
        result.unwrap_or_else(|error| panic!("{example}{error:#}"));
    }
}
