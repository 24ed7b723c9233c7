//! Checks the dependency rules that ARCHITECTURE.md states.

use kgents_tests::root;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap().to_str().unwrap().to_owned()
}

#[test]
fn a_crate_depends_only_on_its_own_layer_and_those_above() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let rows = page
        .lines()
        .skip_while(|line| !line.starts_with("| Layer |"));
    let mut layers = BTreeMap::new();
    for (layer, row) in rows.take_while(|line| line.starts_with('|')).enumerate() {
        layers.extend(row.split('`').skip(1).step_by(2).map(|name| (name, layer)));
    }
    let crates = entries(&root().join("host"));
    assert_eq!(crates.len(), layers.len(), "the map lists every crate once");
    for folder in crates {
        let name = stem(&folder);
        let layer = layers
            .get(&*name)
            .unwrap_or_else(|| panic!("`{name}` is not in the map"));
        let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap();
        let manifest: toml::Table = manifest.parse().unwrap();
        let dependencies = manifest.get("dependencies").and_then(toml::Value::as_table);
        for dependency in dependencies.into_iter().flat_map(toml::Table::keys) {
            let other = dependency
                .strip_prefix("kgents-")
                .and_then(|other| layers.get(other));
            assert!(
                other.is_none_or(|other| other <= layer),
                "`{name}` depends on `{dependency}`"
            );
        }
    }
}

/// The words that follow `crate::` in a module's code, without its tests. In a top-level file
/// `super::` means the same.
fn imports(path: &Path, is_top: bool) -> BTreeSet<String> {
    if stem(path).ends_with("tests") {
        return BTreeSet::new();
    }
    if path.is_dir() {
        return entries(path)
            .iter()
            .flat_map(|file| imports(file, false))
            .collect();
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let mut code: String = code.collect();
    if is_top {
        code = code.replace("super::", "crate::");
    }
    let paths = code
        .split("crate::")
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split(';').next().unwrap().split(',').collect(),
            None => vec![rest],
        });
    let word = |path: &str| {
        path.trim()
            .chars()
            .take_while(|c| c.is_alphanumeric() || *c == '_')
            .collect()
    };
    paths.map(word).collect()
}

#[test]
fn no_crate_has_an_import_cycle_among_its_top_level_modules() {
    for folder in ["host", "components"]
        .iter()
        .flat_map(|top| entries(&root().join(top)))
    {
        let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for path in entries(&folder.join("src")) {
            graph
                .entry(stem(&path))
                .or_default()
                .extend(imports(&path, true));
        }
        // Remove modules that import none of the remaining ones; only cycles survive that.
        while let Some(leaf) = graph
            .iter()
            .find(|(name, imports)| {
                imports
                    .iter()
                    .all(|other| other == *name || !graph.contains_key(other))
            })
            .map(|(name, _)| name.clone())
        {
            graph.remove(&leaf);
        }
        assert!(graph.is_empty(), "{}: {:?}", folder.display(), graph.keys());
    }
}
