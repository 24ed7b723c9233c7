//! Checks the current binary against the fixtures of every earlier release. See `README.md`.

mod expected;
mod safeguards;
mod stored;
mod surface;
mod tools;
mod unpack;
mod upgrade_steps;
mod user;

use std::fs;
use std::path::PathBuf;

/// The `release-N` folders, oldest first.
fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(kgents_tests::root().join("tests/compatibility")).unwrap();
    let mut releases: Vec<PathBuf> = entries
        .map(Result::unwrap)
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("release-"))
        .map(|entry| entry.path())
        .collect();
    releases.sort();
    assert!(!releases.is_empty());
    releases
}
