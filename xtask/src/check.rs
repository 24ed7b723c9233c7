//! `check`: format check, lints, and the tests of the changed crates.
//!
//! Lints cover the whole workspace, so a dependent that stops compiling is found; its tests are
//! not run. Dependencies keep the features of `test`, so both commands share their artifacts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::nextest::Nextest;
use crate::skips::Skips;
use crate::test::{self, FEATURE_ANCHORS};
use crate::test_report::TestReport;
use crate::workspace::{Workspace, output, succeeds};
use crate::{build, model};

/// The package whose tests run the `kgents` binary without depending on it.
const END_TO_END: &str = "kgents-tests";

/// A member of the workspace.
#[derive(Debug)]
struct Package {
    name: String,
    /// Relative to the root of the workspace.
    folder: PathBuf,
    /// Names of its dependencies of every kind.
    dependencies: Vec<String>,
    has_lib_tests: bool,
    /// Cargo's flags for its other test targets, such as `--test=cards`.
    named_tests: Vec<String>,
}

/// Lints everything and tests the crates that differ from the merge base with `base`.
///
/// # Errors
/// When git or cargo cannot be started, or a prerequisite is missing.
pub fn run(workspace: &Workspace, base: Option<&str>) -> Result<ExitCode> {
    let files = changed_files(&workspace.root, base)?;
    let mut metadata = workspace.cargo("metadata");
    let packages = packages(&output(metadata.args(["--no-deps", "--format-version=1"]))?)?;
    let changed: BTreeSet<&str> = files
        .iter()
        .filter_map(|file| owner(&packages, file))
        .collect();
    println!("changed crates: {}", list(&changed));
    let selected: Vec<_> = packages
        .iter()
        .filter(|package| changed.contains(&*package.name))
        .collect();
    let code = test::finish(
        lint_and_test(workspace, &selected),
        Skips::from_environment(),
    )?;

    let untested = dependents(&packages, &changed);
    let unowned: BTreeSet<&str> = files
        .iter()
        .filter(|file| owner(&packages, file).is_none())
        .map(String::as_str)
        .collect();
    println!("dependents not tested: {}", list(&untested));
    if !unowned.is_empty() {
        println!("changed files outside any crate: {}", list(&unowned));
    }
    if !changed.contains(END_TO_END) {
        println!("the end-to-end tests were not run; `cargo xtask test` runs everything");
    }
    Ok(code)
}

/// Lints everything, and runs the tests of these packages.
fn lint_and_test(workspace: &Workspace, packages: &[&Package]) -> Result<TestReport> {
    test::lint(workspace)?;
    if packages.iter().any(|package| package.name == END_TO_END) {
        build::binaries(workspace)?;
        model::fetch(workspace);
    }
    let nextest = Nextest::install(workspace)?;
    let mut report = TestReport::default();
    for selection in selections(packages) {
        let mut command = nextest.command("default");
        command.args(selection).arg("--no-tests=pass");
        report.add(nextest.run("default", command)?);
    }
    Ok(report)
}

/// Cargo's arguments for the unit tests of the libraries, and for all other test targets.
fn selections<'a>(packages: &[&'a Package]) -> Vec<Vec<&'a str>> {
    let mut libraries = Vec::new();
    let mut named = Vec::new();
    for package in packages {
        if package.has_lib_tests {
            libraries.extend(["-p", &package.name]);
        }
        named.extend(package.named_tests.iter().map(String::as_str));
    }
    let mut selections = Vec::new();
    if !libraries.is_empty() {
        selections.push([&["--lib"], &libraries[..], &FEATURE_ANCHORS].concat());
    }
    if !named.is_empty() {
        selections.push([&["--workspace"], &named[..]].concat());
    }
    selections
}

/// Files that differ from the merge base, relative to `root`: committed, uncommitted, untracked.
fn changed_files(root: &Path, base: Option<&str>) -> Result<Vec<String>> {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.current_dir(root).args(arguments);
        command
    };
    let base = base.unwrap_or_else(|| {
        ["main", "origin/main"]
            .into_iter()
            .find(|branch| succeeds(&mut git(&["merge-base", branch, "HEAD"])))
            .unwrap_or("HEAD")
    });
    let merge_base = output(&mut git(&["merge-base", base, "HEAD"]))
        .with_context(|| format!("cannot find the merge base of `{base}` and `HEAD`"))?;
    // A file that moved between crates changes both.
    let mut diff = git(&["diff", "--name-only", "--no-renames", "--relative", "-z"]);
    let mut untracked = git(&["ls-files", "--others", "--exclude-standard", "-z"]);
    let names = output(diff.arg(merge_base.trim()))? + &output(&mut untracked)?;
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}

/// The members in the output of `cargo metadata --no-deps`.
fn packages(metadata: &str) -> Result<Vec<Package>> {
    fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
        let text = value.pointer(pointer).and_then(Value::as_str);
        text.unwrap_or_default()
    }
    fn items<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        let items = value.get(field).and_then(Value::as_array);
        items.into_iter().flatten()
    }
    let metadata: Value =
        serde_json::from_str(metadata).context("`cargo metadata` printed invalid JSON")?;
    let root = text(&metadata, "/workspace_root");
    let mut packages = Vec::new();
    for member in items(&metadata, "packages") {
        let manifest = Path::new(text(member, "/manifest_path")).strip_prefix(root)?;
        let mut package = Package {
            name: text(member, "/name").to_owned(),
            folder: manifest.parent().unwrap_or(manifest).to_owned(),
            dependencies: items(member, "dependencies")
                .map(|dependency| text(dependency, "/name").to_owned())
                .collect(),
            has_lib_tests: false,
            named_tests: Vec::new(),
        };
        let has_tests = |target: &&Value| target.get("test") == Some(&Value::Bool(true));
        for target in items(member, "targets").filter(has_tests) {
            match text(target, "/kind/0") {
                kind @ ("test" | "bin" | "example" | "bench") => {
                    let name = text(target, "/name");
                    package.named_tests.push(format!("--{kind}={name}"));
                }
                _ => package.has_lib_tests = true,
            }
        }
        packages.push(package);
    }
    Ok(packages)
}

/// The innermost package that contains `file`.
fn owner<'a>(packages: &'a [Package], file: &str) -> Option<&'a str> {
    packages
        .iter()
        .filter(|package| Path::new(file).starts_with(&package.folder))
        .max_by_key(|package| package.folder.components().count())
        .map(|package| &*package.name)
}

/// The unchanged packages that depend on a changed one, directly or not.
fn dependents<'a>(packages: &'a [Package], changed: &BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let mut affected = changed.clone();
    let mut pending: Vec<_> = changed.iter().copied().collect();
    while let Some(name) = pending.pop() {
        for package in packages {
            if package.dependencies.iter().any(|used| used == name)
                && affected.insert(&package.name)
            {
                pending.push(&package.name);
            }
        }
    }
    &affected - changed
}

fn list(names: &BTreeSet<&str>) -> String {
    if names.is_empty() {
        return "none".to_owned();
    }
    Vec::from_iter(names.iter().copied()).join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::workspace::write;

    /// `cli` depends on `host`, which depends on `wire`, whose folder is inside `host`.
    fn workspace() -> Vec<Package> {
        let target = |kind, name, test| json!({"kind": [kind], "name": name, "test": test});
        let metadata = json!({"workspace_root": "/w", "packages": [
            {"name": "cli", "manifest_path": "/w/cli/Cargo.toml",
             "dependencies": [{"name": "host"}], "targets": [target("bin", "cli", true)]},
            {"name": "host", "manifest_path": "/w/host/Cargo.toml",
             "dependencies": [{"name": "wire"}],
             "targets": [target("cdylib", "host", true), target("test", "cards", true),
                         target("example", "show", false)]},
            {"name": "wire", "manifest_path": "/w/host/wire/Cargo.toml",
             "dependencies": [], "targets": [target("lib", "wire", true)]},
        ]});
        packages(&metadata.to_string()).unwrap()
    }

    #[test]
    fn a_file_belongs_to_the_innermost_crate() {
        let packages = workspace();
        assert_eq!(owner(&packages, "host/src/lib.rs"), Some("host"));
        assert_eq!(owner(&packages, "host/wire/src/lib.rs"), Some("wire"));
        assert_eq!(owner(&packages, "hostile.md"), None);
    }

    #[test]
    fn dependents_are_transitive_and_exclude_the_changed_crates() {
        let packages = workspace();
        let check = |changed: &[&'static str]| {
            list(&dependents(&packages, &changed.iter().copied().collect()))
        };
        assert_eq!(check(&["wire"]), "cli, host");
        assert_eq!(check(&["wire", "host"]), "cli");
        assert_eq!(check(&["cli"]), "none");
    }

    #[test]
    fn unit_tests_are_selected_by_package_and_other_tests_by_name() {
        let packages = workspace();
        let check = |index: usize| -> Vec<_> {
            let selections = selections(&[&packages[index]]);
            selections.iter().map(|words| words.join(" ")).collect()
        };
        assert_eq!(check(0), ["--workspace --bin=cli"]);
        assert_eq!(
            check(1),
            [
                "--lib -p host -p kgents -p xtask",
                "--workspace --test=cards"
            ]
        );
        assert!(selections(&[]).is_empty());
    }

    #[test]
    fn committed_uncommitted_and_untracked_changes_all_count() {
        if !succeeds(Command::new("git").arg("--version")) {
            return println!("skipped: git: not installed");
        }
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let git = |arguments: &str| {
            let mut git = Command::new("git");
            git.env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(root);
            git.args(["-c", "user.name=a", "-c", "user.email=a@example.org"]);
            assert!(succeeds(git.args(arguments.split(' '))), "{arguments}");
        };
        let edit = |name: &str, text: &str| write(&root.join(name), text.as_bytes()).unwrap();
        git("init --initial-branch=main");
        for name in ["same", "moved", "edited"] {
            edit(name, name);
        }
        git("add .");
        git("commit -m first");
        git("switch -c topic");
        git("mv moved renamed");
        git("commit -m second");
        edit("edited", "again");
        edit("new file", "");

        let changed = |base| changed_files(root, base).unwrap();
        assert_eq!(changed(None), ["edited", "moved", "renamed", "new file"]);
        assert_eq!(changed(Some("HEAD")), ["edited", "new file"]);
        git("branch -D main");
        assert_eq!(changed(None), ["edited", "new file"]);
    }
}
