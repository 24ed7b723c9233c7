//! Validates the manual's YAML blocks. The comment in a block's first line names its file.

use std::env;
use std::fs;
use std::process::Command;

use kgents_config::MeshFile;
use kgents_tests::process::run;
use kgents_tests::root;
use serde_json::Value;

use super::blocks::blocks;
use super::{helm, read, written_pages};

const FOLDERS: [&str; 7] = [
    "docs",
    "docs/concepts",
    "docs/guides",
    "docs/guides/frameworks",
    "docs/operate",
    "docs/reference",
    "docs/internals",
];

fn check_values(text: &str) -> Result<(), String> {
    let Some(helm) = helm() else {
        return Ok(());
    };
    let values = tempfile::NamedTempFile::new().unwrap();
    fs::write(&values, text).unwrap();
    let mut command = Command::new(helm);
    let fixed = "template kgents spinkube/chart --kube-version 1.34.0 -f";
    command.current_dir(root()).args(fixed.split(' '));
    run(command.arg(values.path())).map(drop)
}

/// Checks the syntax of a document, and a kgents resource against the schema of its kind.
fn check_document(text: &str) -> Result<(), String> {
    let value: Value = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
    let group = value["apiVersion"].as_str().unwrap_or_default();
    let Some(kind) = value["kind"].as_str().filter(|_| group.contains("kgents")) else {
        return Ok(());
    };
    let file = match kind {
        // Only a CRD describes this kind.
        "Proposal" => return Ok(()),
        "AgentCard" => "agent-card".to_owned(),
        "RoutingExamples" => "routing-examples".to_owned(),
        _ => kind.to_lowercase(),
    };
    let schema = serde_json::from_str(&read(&format!("docs/schemas/{file}.json"))).unwrap();
    let mut schemas = boon::Schemas::new();
    let mut compiler = boon::Compiler::new();
    compiler.add_resource("urn:schema", schema).unwrap();
    let index = compiler.compile("urn:schema", &mut schemas).unwrap();
    let result = schemas.validate(&value, index);
    result.map_err(|error| format!("{error:#}"))
}

fn check(text: &str) -> Result<(), String> {
    match text.lines().next() {
        Some("# mesh.yaml") => kgents_config::read::parse::<MeshFile>(text)
            .map(drop)
            .map_err(|mistakes| format!("{mistakes:?}")),
        Some(line) if line.starts_with("# values.yaml") => check_values(text),
        _ => text.split("\n---\n").try_for_each(check_document),
    }
}

#[test]
fn every_yaml_block_is_valid() {
    let mut pages: Vec<String> = FOLDERS.into_iter().flat_map(written_pages).collect();
    pages.push("README.md".to_owned());
    pages.retain(|page| {
        env::var(super::pages::PAGE)
            .ok()
            .is_none_or(|it| it == *page)
    });
    let mut faults = Vec::new();
    for page in pages {
        for (_, text) in blocks(&read(&page)).filter(|(kind, _)| *kind == "yaml") {
            faults.extend(check(text).err().map(|it| format!("{page}:\n{text}{it}\n")));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn an_unknown_key_makes_a_block_invalid() {
    let budget = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {name: a}\n\
        spec: {account: a, tokens: 1}\n";
    for (valid, key) in [(budget, "tokens"), ("# mesh.yaml\ncluster: a\n", "cluster")] {
        assert_eq!(check(valid), Ok(()));
        assert!(check(&valid.replace(key, "unknown")).is_err(), "{valid}");
    }
}
