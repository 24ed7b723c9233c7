//! Checks that every relative link in the Markdown files leads to a file, and to a heading in it.

use std::fs;
use std::path::{Path, PathBuf};

use kgents_tests::root;

/// Adds the Markdown files below `folder`, except those of builds and installed packages.
pub fn collect_pages(folder: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "target" || name == "node_modules" {
            continue;
        }
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            collect_pages(&path, pages);
        } else if is_page(&path) {
            pages.push(path);
        }
    }
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The lines outside code blocks.
fn prose(page: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push(line);
        }
    }
    lines
}

/// The targets of inline links and images that have no scheme.
fn relative_links(page: &str) -> Vec<&str> {
    let lines = prose(page).into_iter();
    let starts = lines.flat_map(|line| line.split("](").skip(1));
    let targets = starts.filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).collect()
}

/// The anchors that GitHub gives the headings, without the suffixes of repeated ones.
fn anchors(page: &str) -> Vec<String> {
    let headings = prose(page).into_iter().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let mut text = heading.trim_start_matches('#').trim().to_lowercase();
        text.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
        text.replace(' ', "-")
    };
    headings.map(anchor).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        _ => page.parent().unwrap().join(file),
    };
    if anchor.is_empty() || !is_page(&target) {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    anchors(&text).iter().any(|known| known == anchor)
}

#[test]
fn a_missing_file_or_heading_is_a_broken_link() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("a.md");
    let text = "# What `verify` proves\n```\n# comment [code](c.md)\n```\n\
        [1](a.md#what-verify-proves) [2](#comment) [3](b.md) [4](https://example.com) [5](a.md)\n";
    fs::write(&page, text).unwrap();
    let mut broken = relative_links(text);
    broken.retain(|link| !resolves(&page, link));
    assert_eq!(broken, ["#comment", "b.md"]);
}

#[test]
fn every_relative_link_and_anchor_resolves() {
    let mut pages = Vec::new();
    collect_pages(&root(), &mut pages);
    assert!(pages.contains(&root().join("README.md")));
    let mut broken = Vec::new();
    for page in &pages {
        let text = fs::read_to_string(page).unwrap();
        for link in relative_links(&text) {
            if !resolves(page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links are broken: {broken:#?}");
}
