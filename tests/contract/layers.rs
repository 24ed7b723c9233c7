//! Checks the map, the dependency rules and the request path that ARCHITECTURE.md states.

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

/// A crate in `host/FOLDER/NAME`.
struct Crate {
    folder: String,
    path: PathBuf,
    /// Names of the crates under `host/` that it needs outside tests.
    dependencies: Vec<String>,
}

fn crates() -> BTreeMap<String, Crate> {
    let paths = entries(&root().join("host"));
    let paths: Vec<_> = paths.iter().flat_map(|folder| entries(folder)).collect();
    let names: BTreeSet<String> = paths.iter().map(|path| stem(path)).collect();
    let read = |path: PathBuf| {
        let manifest = fs::read_to_string(path.join("Cargo.toml")).unwrap();
        let manifest: toml::Table = manifest.parse().unwrap();
        let targets = manifest.get("target").and_then(toml::Value::as_table);
        let targets = targets.into_iter().flat_map(toml::Table::values);
        let dependencies = targets
            .filter_map(toml::Value::as_table)
            .chain([&manifest])
            .flat_map(|table| [table.get("dependencies"), table.get("build-dependencies")])
            .filter_map(|table| table?.as_table())
            .flat_map(toml::Table::keys)
            .filter_map(|package| names.get(package.strip_prefix("kgents-")?).cloned())
            .collect();
        let folder = stem(path.parent().unwrap());
        (
            stem(&path),
            Crate {
                folder,
                path,
                dependencies,
            },
        )
    };
    paths.into_iter().map(read).collect()
}

/// The rows of the table that starts with `header`: the first name in backticks, and the others.
fn table(header: &str) -> Vec<(String, Vec<String>)> {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let rows = page.lines().skip_while(|line| !line.starts_with(header));
    let read = |row: &str| {
        let mut names = row.split('`').skip(1).step_by(2).map(str::to_owned);
        let first = names.next().unwrap().trim_end_matches('/').to_owned();
        (first, names.collect())
    };
    let rows = rows.take_while(|line| line.starts_with('|')).skip(2);
    rows.map(read).collect()
}

/// The rows of the map: each folder with its crates, from the lowest layer up.
fn map() -> Vec<(String, Vec<String>)> {
    table("| In `host/` |")
}

#[test]
fn the_functions_of_the_request_path_exist_and_have_distinct_names() {
    let mut seen = BTreeSet::new();
    for (function, names) in table("| Function |") {
        let file = root().join("host/data-plane").join(&names[0]);
        let code = fs::read_to_string(&file).unwrap_or_default();
        let is_defined = |next: &char| code.contains(&format!("fn {function}{next}"));
        assert!(
            ['(', '<'].iter().any(is_defined),
            "{file:?} lacks `{function}`"
        );
        assert!(
            seen.insert(function.clone()),
            "`{function}` is listed twice"
        );
    }
    assert!(!seen.is_empty());
}

#[test]
fn the_map_lists_every_crate_in_its_folder() {
    let listed: BTreeSet<_> = map()
        .iter()
        .flat_map(|(folder, names)| names.iter().map(move |name| format!("{folder}/{name}")))
        .collect();
    let found = crates()
        .into_iter()
        .map(|(name, krate)| format!("{}/{name}", krate.folder));
    assert_eq!(listed, found.collect());
}

/// One order for all folders leaves no room for a cycle between them.
#[test]
fn a_folder_depends_only_on_earlier_folders() {
    let crates = crates();
    let map = map();
    let layer = |krate: &Crate| {
        let layer = map.iter().position(|(folder, _)| *folder == krate.folder);
        layer.unwrap_or_else(|| panic!("the map lacks `{}`", krate.folder))
    };
    for (name, krate) in &crates {
        for dependency in &krate.dependencies {
            let used = &crates[dependency];
            assert!(
                layer(used) <= layer(krate),
                "`{}/{name}` depends on `{}/{dependency}`, which is in a later layer",
                krate.folder,
                used.folder,
            );
        }
    }
}

#[test]
fn no_crate_in_host_has_more_than_one_integration_test_binary() {
    for (name, krate) in crates() {
        let tests = fs::read_dir(krate.path.join("tests")).into_iter().flatten();
        let binaries = tests.map(|entry| entry.unwrap().path()).filter(|path| {
            path.extension().is_some_and(|end| end == "rs") || path.join("main.rs").exists()
        });
        let binaries: Vec<_> = binaries.collect();
        assert!(binaries.len() <= 1, "`{name}` has {binaries:?}");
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
    let host = crates().into_values().map(|krate| krate.path);
    let components = entries(&root().join("components")).into_iter();
    let mut cycles = Vec::new();
    for folder in host.chain(components.filter(|path| path.is_dir())) {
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
        if !graph.is_empty() {
            cycles.push(format!("{}: {:?}", folder.display(), graph.keys()));
        }
    }
    assert!(cycles.is_empty(), "{cycles:#?}");
}
