//! Builds the manual as a site, with mdBook.
//!
//! The pages link to each other and to source files as they do in the repository. So they are first
//! copied to one folder, and each link to a file outside the manual is pointed at the repository.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::tool::Tool;
use crate::workspace::{Workspace, headline, read, source_url, succeeds, write};

const MDBOOK: Tool = Tool {
    name: "mdbook",
    version: "0.5.2",
    features: "search",
};
/// The sidebar, which lists every page of the site.
const SUMMARY: &str = "docs/SUMMARY.md";
/// Files in these folders are copied into the site.
const ASSETS: [&str; 2] = ["docs/images/", "docs/schemas/"];

/// Writes the site to `target/docs/book`.
///
/// # Errors
/// When a page is missing, or mdBook fails or warns.
pub fn run(workspace: &Workspace) -> Result<()> {
    let prefix = workspace.target.join("mdbook");
    let mdbook = prefix.join("bin").join(MDBOOK.name);
    if !succeeds(Command::new(&mdbook).arg("--version")) {
        MDBOOK.install(workspace, &prefix)?;
    }
    headline("the manual");
    let site = workspace.target.join("docs");
    if site.exists() {
        fs::remove_dir_all(&site).with_context(|| format!("cannot clear `{}`", site.display()))?;
    }
    stage(&workspace.root, &site)?;
    let mut build = Command::new(mdbook);
    let built = build.arg("build").arg(&site).env("MDBOOK_LOG", "warn");
    let built = built.output().context("cannot start mdbook")?;
    ensure!(
        built.status.success() && built.stderr.is_empty(),
        "mdbook reports:\n{}",
        String::from_utf8_lossy(&built.stderr)
    );
    println!("{}", site.join("book/index.html").display());
    Ok(())
}

/// Copies the settings, the pages and their images to `site`.
fn stage(root: &Path, site: &Path) -> Result<()> {
    let text = |page: &str| anyhow::Ok(String::from_utf8(read(&root.join(page))?)?);
    let copy = |file: &str, to: PathBuf| write(&to, &read(&root.join(file))?);
    copy("docs/book.toml", site.join("book.toml"))?;
    let mut pages = Vec::new();
    let summary = map_links(&text(SUMMARY)?, |link| {
        let page = resolve(SUMMARY, link);
        pages.push(page.clone());
        site_path(&page)
    });
    write(&site.join("src/SUMMARY.md"), summary.as_bytes())?;
    let repository = match source_url() {
        Some(url) => format!("{url}/blob/HEAD"),
        None => format!("file://{}", root.display()).replace(' ', "%20"),
    };
    let mut assets = Vec::new();
    for page in &pages {
        let staged = map_links(&text(page)?, |link| {
            let file = resolve(page, link);
            if pages.contains(&file) {
                site_path(link)
            } else if ASSETS.iter().any(|folder| file.starts_with(folder)) {
                assets.push(file);
                link.to_owned()
            } else {
                format!("{repository}/{file}")
            }
        });
        write(&site.join("src").join(site_path(page)), staged.as_bytes())?;
    }
    let copy_asset = |file: &String| copy(file, site.join("src").join(file));
    assets.iter().try_for_each(copy_asset)
}

/// A folder's README becomes its index page.
fn site_path(path: &str) -> String {
    path.replace("README.md", "index.md")
}

/// The path, from the repository's root, of the file that a page's relative link leads to.
pub fn resolve(page: &str, link: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Replaces the path of each relative link and image outside code blocks. Anchors stay.
pub fn map_links(page: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let mut result = String::new();
    let mut is_code = false;
    for line in page.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        let mut pieces = line.split("](");
        result.extend(pieces.next());
        for piece in pieces {
            let (path, rest) = piece.split_at(piece.find([')', '#']).unwrap_or_default());
            result.push_str("](");
            if is_code || path.is_empty() || path.contains(':') {
                result.push_str(piece);
            } else {
                result.extend([&replace(path), rest]);
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_relative_links_outside_code_are_replaced() {
        let page = "[a](../a.md#x) ![b](b.png) [c](#c) [d](https://d.example)\n```\nf[0](e)\n```\n";
        assert_eq!(
            map_links(page, |link| resolve("docs/guides/page.md", link)),
            "[a](docs/a.md#x) ![b](docs/guides/b.png) [c](#c) [d](https://d.example)\n```\nf[0](e)\n```\n"
        );
    }
}
