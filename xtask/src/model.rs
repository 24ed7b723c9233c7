//! Downloads the encoder's model into the user's cache folder, through `kgents model install`.

use std::process::Command;

use crate::workspace::{Workspace, headline, shell_line, succeeds};

/// Whether the model is installed and intact.
pub fn is_installed(workspace: &Workspace) -> bool {
    succeeds(Command::new(workspace.binary("kgents")).args(["model", "status"]))
}

/// Downloads the model if it is missing. A failure is only reported, because routing falls back
/// to keyword matching.
pub fn fetch(workspace: &Workspace) {
    if is_installed(workspace) {
        return;
    }
    headline("language model (once, into your cache folder)");
    let mut install = Command::new(workspace.binary("kgents"));
    install.args(["model", "install"]);
    if !install.status().is_ok_and(|status| status.success()) {
        eprintln!(
            "note: continuing without the model, so routing uses keywords only; install it \
             later with\n  {}",
            shell_line(&install)
        );
    }
}
