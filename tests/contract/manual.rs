//! Checks the manual's size, and that its sidebar lists every page.

use std::fs;

use kgents_tests::root;

use crate::links::collect_pages;

/// The limits of the hand-written pages for users, as `wc -w` counts them.
const WORDS_MAX: usize = 50_000;
const PAGE_WORDS_MAX: usize = 2_000;

/// The pages below docs/: each one's path from there, and its text.
fn pages() -> Vec<(String, String)> {
    let docs = root().join("docs");
    let mut files = Vec::new();
    collect_pages(&docs, &mut files);
    let pages = files.iter().map(|file| {
        let path = file.strip_prefix(&docs).unwrap().display().to_string();
        (path, fs::read_to_string(file).unwrap())
    });
    pages.collect()
}

#[test]
fn the_pages_for_users_are_short() {
    let mut pages = pages();
    pages.retain(|(path, text)| {
        let is_for_contributors = path.starts_with("internals/") || path == "testing.md";
        !is_for_contributors && !text.starts_with("<!-- Generated")
    });
    for page in ["README.md", "CHANGELOG.md", "SECURITY.md"] {
        let text = fs::read_to_string(root().join(page)).unwrap();
        pages.push((format!("../{page}"), text));
    }
    let mut total = 0;
    for (path, text) in pages {
        let words = text.split_whitespace().count();
        assert!(words <= PAGE_WORDS_MAX, "docs/{path} has {words} words");
        total += words;
    }
    assert!(
        total <= WORDS_MAX,
        "the pages have {total} words; cut some, or move details to docs/internals"
    );
}

#[test]
fn the_sidebar_lists_every_page() {
    let summary = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let mut missing: Vec<String> = pages().into_iter().map(|(path, _)| path).collect();
    missing.retain(|path| path != "SUMMARY.md" && !summary.contains(&format!("]({path})")));
    assert_eq!(missing, [""; 0], "add these pages to docs/SUMMARY.md");
}
