//! Checks that every promise in tests/guarantees.md names tests that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use kgents_tests::root;

const HEADER: &str = "| Promise | Limits | Test |";
/// Conditions that hold when `cargo xtask test` runs on Linux.
const TRUE_CONDITIONS: [&str; 4] = [
    "#[cfg(test)]",
    "#[cfg(unix)]",
    r#"#[cfg(target_os = "linux")]"#,
    r#"#[cfg(feature = "compile")]"#,
];

/// The suite of each test, by the test's name. The default suite has the empty name.
type Tests = BTreeMap<String, &'static str>;

/// Adds the tests in all Rust files below `folder`.
fn collect_tests(folder: &Path, tests: &mut Tests) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") {
            collect_tests(&path, tests);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            tests.extend(tests_in(&path, &fs::read_to_string(&path).unwrap()));
        }
    }
}

/// The functions that have a test attribute and are compiled, each with the suite that runs it.
fn tests_in(file: &Path, source: &str) -> Tests {
    let mut tests = Tests::new();
    let mut attributes = Vec::new();
    let mut module = file.file_stem().unwrap().to_str().unwrap();
    for line in source.lines().map(str::trim) {
        if line.starts_with("#[") {
            attributes.push(line);
        } else if let Some(declaration) = line.strip_prefix("mod ") {
            module = declaration.strip_suffix(" {").unwrap_or(module);
            attributes.clear();
        } else if let Some(signature) = line.trim_start_matches("async ").strip_prefix("fn ") {
            let name = signature.split('(').next().unwrap();
            tests.extend(suite(module, &attributes).map(|suite| (name.to_owned(), suite)));
            attributes.clear();
        } else if line.is_empty() {
            attributes.clear();
        }
    }
    tests
}

/// The suite that runs a function with these attributes, as `cargo xtask test` selects them.
fn suite(module: &str, attributes: &[&str]) -> Option<&'static str> {
    let has = |prefix| attributes.iter().any(|line| line.starts_with(prefix));
    let mut conditions = attributes.iter().filter(|line| line.starts_with("#[cfg"));
    if !(has("#[test]") || has("#[tokio::test"))
        || conditions.any(|line| !TRUE_CONDITIONS.contains(line))
    {
        return None;
    }
    Some(match module {
        _ if !has("#[ignore") => "",
        "replicas" if has(r#"#[ignore = "replicas"]"#) => "replicas",
        "third_party" => "third-party",
        _ if has(r#"#[ignore = "slow"]"#) => "long",
        _ => return None,
    })
}

pub fn tests_in_checkout() -> Tests {
    let mut tests = Tests::new();
    for folder in ["components", "host", "tests", "xtask"] {
        collect_tests(&root().join(folder), &mut tests);
    }
    tests
}

/// The names of the tests in tests/guarantees.md.
pub fn cited_tests() -> BTreeSet<String> {
    let page = fs::read_to_string(root().join("tests/guarantees.md")).unwrap();
    assert!(page.contains(HEADER));
    let is_promise = |line: &&str| line.starts_with("| ") && *line != HEADER;
    let mut cited = BTreeSet::new();
    for row in page.lines().filter(is_promise) {
        let cell = row.rsplit('|').nth(1).unwrap();
        let named: Vec<&str> = cell.split('`').skip(1).step_by(2).collect();
        assert!(!named.is_empty(), "this promise names no test: {row}");
        cited.extend(named.into_iter().map(str::to_owned));
    }
    cited
}

#[test]
fn only_functions_that_run_as_tests_count() {
    for (source, expected) in [
        ("fn a() {}", None),
        ("#[test]\nfn a() {}", Some("")),
        (
            "#[tokio::test(start_paused = true)]\nasync fn a() {}",
            Some(""),
        ),
        ("#[test]\nfn b() {}\nfn a() {}", None),
        ("#[test]\n#[ignore]\nfn a() {}", None),
        ("#[test]\n#[cfg(windows)]\nfn a() {}", None),
        ("#[test]\n#[ignore = \"slow\"]\nfn a() {}", Some("long")),
        ("#[test]\n#[ignore = \"replicas\"]\nfn a() {}", None),
        (
            "mod replicas {\n#[test]\n#[ignore = \"replicas\"]\nfn a() {}",
            Some("replicas"),
        ),
        (
            "mod third_party {\n#[test]\n#[ignore = \"slow\"]\nfn a() {}",
            Some("third-party"),
        ),
    ] {
        let tests = tests_in(Path::new("calls.rs"), source);
        assert_eq!(tests.get("a").copied(), expected, "{source}");
    }
}

#[test]
fn every_test_that_the_spin_suite_skips_exists_and_has_a_reason() {
    let tests = tests_in_checkout();
    let skipped = fs::read_to_string(root().join("tests/end-to-end/spin/skipped.txt")).unwrap();
    for line in skipped.lines().filter(|line| !line.starts_with('#')) {
        let (path, _reason) = line.split_once(' ').unwrap();
        assert!(
            tests.contains_key(path.rsplit("::").next().unwrap()),
            "{line}"
        );
    }
}

#[test]
fn every_promise_names_tests_that_exist() {
    let tests = tests_in_checkout();
    let mut missing = cited_tests();
    missing.retain(|name| !tests.contains_key(name));
    assert!(missing.is_empty(), "there are no such tests: {missing:#?}");
}
