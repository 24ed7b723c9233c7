//! Checks that the tag, the changelog, the chart and the examples name the version of `Cargo.toml`. Otherwise a
//! release would pull images that do not exist, or those of an earlier release.

use std::path::Path;

use anyhow::{Result, ensure};

use crate::dist::share;
use crate::image::PLACEHOLDER_REGISTRY;
use crate::workspace::{VERSION, read_text};

const CHART: &str = "spinkube/chart/Chart.yaml";

/// Checks a git tag.
///
/// # Errors
/// When it is not `v` and the version.
pub fn check_tag(tag: &str) -> Result<()> {
    ensure!(
        tag.strip_prefix('v') == Some(VERSION),
        "the tag is `{tag}`, but Cargo.toml has version {VERSION}; push the tag `v{VERSION}` instead"
    );
    Ok(())
}

/// Checks the changelog, the chart, and the image tags in every manifest that is shipped.
///
/// # Errors
/// The first file that has another version.
pub fn check_files(checkout: &Path) -> Result<()> {
    for (file, start) in [
        ("CHANGELOG.md", "##"),
        (CHART, "version:"),
        (CHART, "appVersion:"),
    ] {
        let expected = format!("{start} {VERSION}");
        ensure!(
            read_text(&checkout.join(file))?
                .lines()
                .any(|line| line == expected),
            "`{file}` needs the line `{expected}`, as Cargo.toml has that version"
        );
    }
    let mut files = share::files(checkout)?;
    files.retain(|file| Path::new(file).extension().is_some_and(|end| end == "yaml"));
    for file in files {
        let text = read_text(&checkout.join(&file))?;
        let outdated = outdated_tags(&text, VERSION);
        ensure!(
            outdated.is_empty(),
            "`{file}` has the image tags {outdated:?}; change them to version {VERSION}"
        );
    }
    Ok(())
}

/// The tags of kgents' images in `yaml` that are neither `version` nor `version-NAME`.
fn outdated_tags<'a>(yaml: &'a str, version: &str) -> Vec<&'a str> {
    let is_in_reference = |c: char| c.is_ascii_alphanumeric() || "./:_-".contains(c);
    let is_current = |tag: &str| {
        tag.strip_prefix(version).is_some_and(|suffix| {
            let name = suffix.strip_prefix('-');
            suffix.is_empty() || name.is_some_and(|name| name.chars().all(char::is_alphabetic))
        })
    };
    yaml.split(|c| !is_in_reference(c))
        .filter_map(|word| word.strip_prefix(PLACEHOLDER_REGISTRY)?.split_once(':'))
        .map(|(_, tag)| tag)
        .filter(|tag| !is_current(tag))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::{Profile, Workspace};

    #[test]
    fn the_chart_and_the_examples_have_the_version_of_the_crates() {
        check_files(&Workspace::find(Profile::Dev).unwrap().root).unwrap();
    }

    #[test]
    fn a_tag_or_an_image_of_another_version_stops_the_release() {
        check_tag(&format!("v{VERSION}")).unwrap();
        for tag in [VERSION, "v0.0.0", &format!("v{VERSION}-rc.1")] {
            assert!(check_tag(tag).is_err(), "{tag}");
        }
        let yaml = r#"a: kgents.invalid/kgents:1.2.0
            b: "{\"image\":\"kgents.invalid/kgents:1.1.0-sidecar\"}"
            c: [kgents.invalid/suite:1.2.0-router, kgents.invalid/kgents, python:3]
            d: kgents.invalid/kgents:1.2.0-rc.1"#;
        assert_eq!(
            outdated_tags(yaml, "1.2.0"),
            ["1.1.0-sidecar", "1.2.0-rc.1"]
        );
    }
}
