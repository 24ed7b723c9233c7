//! `up` and `demo`: build the binary, download the model, then exec `kgents`.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::build::{self, Scope};
use crate::model;
use crate::workspace::{Workspace, shell_line};

/// Builds, then replaces this process with `kgents SUBCOMMAND`, which then receives the signals
/// and sets the exit code.
///
/// # Errors
/// When it does not build or start.
pub fn run(workspace: &Workspace, subcommand: &str, arguments: &[String]) -> Result<ExitCode> {
    build::cli(workspace, Scope::Embedded)?;
    model::fetch(workspace);
    let mut command = Command::new(workspace.binary("kgents"));
    command.arg(subcommand).args(arguments);
    exec(command)
}

#[cfg(unix)]
fn exec(mut command: Command) -> Result<ExitCode> {
    use std::os::unix::process::CommandExt;
    let error = command.exec();
    Err(error).with_context(|| format!("cannot start `{}`", shell_line(&command)))
}

#[cfg(not(unix))]
fn exec(mut command: Command) -> Result<ExitCode> {
    let status = command
        .status()
        .with_context(|| format!("cannot start `{}`", shell_line(&command)))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
