//! Copies the manual and its examples into a package. They keep the paths that they have in the
//! checkout, so that one page serves the readers of both.

use std::path::Path;

use anyhow::{Context, Result};

use crate::docs::{map_links, resolve};
use crate::image::PLACEHOLDER_REGISTRY;
use crate::workspace::{VERSION, file_names, read, source_url, write};

/// Where a package has these files, under its prefix. Minimal systems leave out `share/doc`.
pub const PACKAGED: &str = "share/kgents";
/// The files and folders, one on each line. The tests of the manual get no others.
const SHARED: &str = include_str!("share.txt");
/// Build output, caches and secrets in the examples' folders, which are not packaged.
const LEFT_OUT: [&str; 6] = [
    ".env",
    ".spin",
    ".venv",
    "__pycache__",
    "node_modules",
    "target",
];

/// Copies the files to `to`. Their YAML then names the images in `registry`.
///
/// # Errors
/// When a file cannot be read or written.
pub fn stage(checkout: &Path, registry: &str, to: &Path) -> Result<()> {
    let repository = source_url();
    for file in files(checkout)? {
        let from = checkout.join(&file);
        let bytes = read(&from)?;
        let text = || str::from_utf8(&bytes).with_context(|| format!("`{file}` is not UTF-8"));
        let extension = from.extension().and_then(|extension| extension.to_str());
        let changed = match (extension, &repository) {
            (Some("yaml"), _) => Some(with_registry(text()?, registry)),
            (Some("md"), Some(repository)) => Some(with_source_links(&file, text()?, repository)),
            _ => None,
        };
        write(
            &to.join(&file),
            changed.as_ref().map_or(&bytes, String::as_bytes),
        )?;
    }
    Ok(())
}

/// The path of every shared file, from the checkout's root. Links are followed.
///
/// # Errors
/// When a folder cannot be read.
pub fn files(checkout: &Path) -> Result<Vec<String>> {
    let mut files = Vec::new();
    let mut pending: Vec<String> = SHARED.lines().map(str::to_owned).collect();
    while let Some(path) = pending.pop() {
        if checkout.join(&path).is_dir() {
            let names = file_names(&checkout.join(&path))?;
            let kept = names
                .iter()
                .filter(|name| !LEFT_OUT.contains(&name.as_str()));
            pending.extend(kept.map(|name| format!("{path}/{name}")));
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

/// Replaces the placeholder in the names of the images and of the Spin application. Comments stay.
fn with_registry(yaml: &str, registry: &str) -> String {
    let replace = |line: &str| {
        if line.trim_start().starts_with('#') {
            return line.to_owned();
        }
        line.replace(&format!("{PLACEHOLDER_REGISTRY}/"), &format!("{registry}/"))
    };
    yaml.split_inclusive('\n').map(replace).collect()
}

/// Points the links to files that no package has at this version's source.
fn with_source_links(page: &str, text: &str, repository: &str) -> String {
    map_links(text, |link| {
        let file = resolve(page, link);
        if SHARED
            .lines()
            .any(|shared| Path::new(&file).starts_with(shared))
        {
            link.to_owned()
        } else {
            format!("{repository}/blob/v{VERSION}/{file}")
        }
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::workspace::{Profile, Workspace};

    #[test]
    fn the_packaged_manifests_name_only_the_published_images() {
        let checkout = Workspace::find(Profile::Dev).unwrap().root;
        let share = tempfile::tempdir().unwrap();
        stage(&checkout, "registry.example/team", share.path()).unwrap();
        let text = |file: &str| fs::read_to_string(share.path().join(file)).unwrap();
        assert!(
            text("spinkube/chart/values.yaml")
                .contains("repository: registry.example/team/kgents\n")
        );
        let mut manifests = files(&checkout).unwrap();
        manifests.retain(|file| file.ends_with(".yaml"));
        for file in manifests {
            let is_stale = |line: &str| line.contains(PLACEHOLDER_REGISTRY) && !line.contains('#');
            assert!(!text(&file).lines().any(is_stale), "{file}");
        }
        // A link in the checkout.
        assert!(text("components/health/example/wit/health.wit").contains("world"));
    }

    #[test]
    fn a_link_to_a_file_outside_the_package_leads_to_the_source() {
        let page = "[a](../wit/a.wit) [b](../host/b.rs#L1) [c](../docs-old/c.md)";
        let source = format!("https://git.example/k/blob/v{VERSION}");
        assert_eq!(
            with_source_links("docs/page.md", page, "https://git.example/k"),
            format!("[a](../wit/a.wit) [b]({source}/host/b.rs#L1) [c]({source}/docs-old/c.md)")
        );
    }
}
