//! Lists the crates of other projects that are compiled into the binaries and their components.
//!
//! `cargo metadata` alone would list too many: it joins the features of the whole workspace, with
//! its tests. So `cargo tree` selects the crates, and `cargo metadata` describes them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::build::DECIDERS;
use crate::prerequisites::{DECIDER_TARGET, SPIN_TARGET};
use crate::workspace::{Workspace, output};

/// A package, as `cargo metadata` describes it.
#[derive(Deserialize)]
pub struct Crate {
    pub name: String,
    pub version: String,
    pub authors: Vec<String>,
    pub repository: Option<String>,
    pub manifest_path: PathBuf,
    license: Option<String>,
    /// `None` for the crates of this workspace.
    source: Option<String>,
}

impl Crate {
    /// The licence as an SPDX expression. Old crates separate alternatives with a slash.
    ///
    /// # Errors
    /// When the crate declares none.
    pub fn license(&self) -> Result<String> {
        let Self { name, version, .. } = self;
        let declared = self.license.as_deref().with_context(|| {
            format!("`{name}` {version} declares no licence, so it cannot be shipped")
        })?;
        let alternatives: Vec<&str> = declared.split('/').map(str::trim).collect();
        Ok(alternatives.join(" OR "))
    }
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
}

/// The crates that are shipped for these native targets, sorted by name.
///
/// # Errors
/// When cargo fails.
pub fn shipped(workspace: &Workspace, targets: &[&str]) -> Result<Vec<Crate>> {
    let mut used = tree(workspace, targets, &["kgents", "kgents-sidecar"])?;
    let deciders = DECIDERS.map(|name| format!("kgents-{name}"));
    let mut modules: Vec<&str> = deciders.iter().map(String::as_str).collect();
    modules.push("kgents-reflexes");
    used.extend(tree(workspace, &[DECIDER_TARGET], &modules)?);
    let spin_components = ["kgents-gateway", "kgents-decide"];
    used.extend(tree(workspace, &[SPIN_TARGET], &spin_components)?);

    let mut cargo = workspace.cargo("metadata");
    cargo.arg("--format-version=1");
    for target in targets.iter().chain(&[DECIDER_TARGET, SPIN_TARGET]) {
        cargo.args(["--filter-platform", target]);
    }
    let metadata = serde_json::from_str(&output(&mut cargo)?);
    let Metadata { mut packages } = metadata.context("cannot read `cargo metadata`")?;
    packages.retain(|package| {
        let line = format!("{} v{}", package.name, package.version);
        package.source.is_some() && used.contains(&line)
    });
    packages.sort_by(|a, b| (&a.name, &a.version).cmp(&(&b.name, &b.version)));
    Ok(packages)
}

/// `NAME vVERSION` of each crate that these packages link.
fn tree(workspace: &Workspace, targets: &[&str], packages: &[&str]) -> Result<BTreeSet<String>> {
    let mut cargo = workspace.cargo("tree");
    cargo.args([
        "--edges=normal,no-proc-macro",
        "--prefix=none",
        "--color=never",
    ]);
    cargo.args(targets.iter().flat_map(|target| ["--target", target]));
    cargo.args(packages.iter().flat_map(|package| ["-p", package]));
    let without_remarks = |line: &str| line.split(" (").take(1).collect();
    Ok(output(&mut cargo)?.lines().map(without_remarks).collect())
}
