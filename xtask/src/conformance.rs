//! `conformance`: build, then run third-party test suites, directly and
//! through a mesh (`tests/conformance`).

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Result;

use crate::build;
use crate::workspace::{Workspace, step};

/// The suite runner. Example names must be unique in the workspace.
const EXAMPLE: &str = "conformance";

/// Selects the suites, and locates those that no package registry has.
#[derive(clap::Args)]
pub struct Arguments {
    /// Run only these suites; default: all that can run on this machine.
    #[arg(value_parser = ["a2a", "clients", "mcp"])]
    suites: Vec<String>,
    /// A checkout of the A2A TCK (a2aproject/a2a-tck, branch 1.0-dev).
    #[arg(long, value_name = "DIR")]
    tck: Option<PathBuf>,
    /// A checkout of rmcp (modelcontextprotocol/rust-sdk) in which its
    /// `conformance-server` is built: the MCP suite runs on that as well.
    #[arg(long, value_name = "DIR")]
    rmcp: Option<PathBuf>,
}

/// Build and run the suites.
///
/// # Errors
/// When the build fails, or a check that passes directly fails through the mesh.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<ExitCode> {
    build::components(workspace, build::Scope::Tests)?;
    let mut programs = workspace.cargo_native("build");
    programs.args(["--bin", "kgents", "--example", EXAMPLE]);
    step("binary and suites", &mut programs)?;
    let mut suites = Command::new(workspace.example(EXAMPLE));
    suites.args(&arguments.suites);
    for (option, folder) in [("--tck", &arguments.tck), ("--rmcp", &arguments.rmcp)] {
        if let Some(folder) = folder {
            suites.arg(option).arg(std::path::absolute(folder)?);
        }
    }
    step("conformance", &mut suites)?;
    Ok(ExitCode::SUCCESS)
}
