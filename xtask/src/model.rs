//! The sentence encoder: downloads it through `kgents encoder install`, and finds it for packages.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::workspace::{Workspace, headline, output, shell_line, succeeds};

/// Where a package has the sentence encoder, under its prefix.
pub const PACKAGED: &str = "share/kgents/models/all-minilm-l6-v2.kgmodel";
/// Its credit and licence notice, in the checkout.
pub const NOTICE: &str = "host/matching/encoder/NOTICE";
/// Where a package has that notice, under its prefix.
pub const PACKAGED_NOTICE: &str = "share/doc/kgents/NOTICE";

/// Whether the sentence encoder is installed and intact.
pub fn is_installed(workspace: &Workspace) -> bool {
    succeeds(Command::new(workspace.binary("kgents")).args(["encoder", "status"]))
}

/// Downloads the sentence encoder if it is missing. A failure is only reported, because routing
/// falls back to keyword matching.
pub fn fetch(workspace: &Workspace) {
    if is_installed(workspace) {
        return;
    }
    headline("sentence encoder (once, into your cache folder)");
    let mut install = Command::new(workspace.binary("kgents"));
    install.args(["encoder", "install"]);
    if !install.status().is_ok_and(|status| status.success()) {
        eprintln!(
            "note: continuing without the sentence encoder, so routing uses keywords only; \
             install it later with\n  {}",
            shell_line(&install)
        );
    }
}

/// Has `kgents` verify or download the sentence encoder, and returns its file.
///
/// # Errors
/// When it is missing and cannot be downloaded.
pub fn install(mut kgents: Command) -> Result<PathBuf> {
    let report = output(kgents.args(["encoder", "install", "--output", "json"]))
        .context("packages and images need the sentence encoder")?;
    let report: Value = serde_json::from_str(&report)?;
    let path = report.get("path").and_then(Value::as_str);
    Ok(path
        .context("`kgents encoder install` named no file")?
        .into())
}
