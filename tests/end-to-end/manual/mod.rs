//! Tests the manual: runs its commands and validates its YAML.
//!
//! docs/testing.md describes the kinds of code blocks.

mod blocks;
mod files;
mod package;
mod pages;
mod shell;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use kgents_tests::process::is_installed;
use kgents_tests::root;

pub use pages::{LOGIN_GUIDE, follow};

fn read(page: &str) -> String {
    fs::read_to_string(package::share().join(page)).unwrap()
}

/// The hand-written pages directly in a folder, as sorted paths from the repository's root.
fn written_pages(folder: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(folder)).unwrap();
    let mut pages: Vec<String> = entries
        .map(|entry| format!("{folder}/{}", entry.unwrap().file_name().display()))
        .filter(|page| Path::new(page).extension().is_some_and(|it| it == "md"))
        .filter(|page| !read(page).starts_with("<!-- Generated"))
        .collect();
    pages.sort();
    pages
}

/// The Helm on the PATH, or else the one that `tests/cluster/node.sh install` puts in the user's cache.
/// Reports the skip if there is none.
pub fn helm() -> Option<PathBuf> {
    let installed = is_installed("helm").then(|| PathBuf::from("helm"));
    let found = installed.or_else(cluster_helm);
    if found.is_none() {
        println!("skipped: helm: not installed");
    }
    found
}

fn cluster_helm() -> Option<PathBuf> {
    let cache = match env::var_os("XDG_CACHE_HOME") {
        Some(cache) => PathBuf::from(cache),
        None => Path::new(&env::var_os("HOME")?).join(".cache"),
    };
    let folders = fs::read_dir(cache.join("kgents")).ok()?.flatten();
    let mut candidates = folders.map(|folder| folder.path().join("conda/bin/helm"));
    candidates.find(|helm| helm.is_file())
}
