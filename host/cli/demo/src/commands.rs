//! Runs this binary's commands on a demo's mesh, and waits for results.

use std::time::{Duration, Instant};

use tokio::process::Command;

use super::folder::Folder;
use super::reporter::Outcome;
use kgents_cli_base::exit::{Exit, Failure};

/// How long to wait for another process to observe a change.
pub const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn eventually(attempt: impl AsyncFn() -> Outcome) -> Outcome {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < CONVERGE_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(100)).await
            }
            outcome => return outcome,
        }
    }
}

/// Runs a `kgents` command against the demo's mesh and returns its stdout.
pub async fn kgents(folder: &Folder, arguments: &[&str]) -> Result<String, Failure> {
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command
        .env_remove("KGENTS_CONTEXT")
        .env_remove("KGENTS_SERVER")
        .env_remove("KGENTS_TOKEN");
    let output = command
        .args(arguments)
        .arg("--data")
        .arg(folder.data())
        .output()
        .await
        .map_err(failed)?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout)
            .trim_end()
            .to_owned())
    } else {
        Err(failed(String::from_utf8_lossy(&output.stderr)))
    }
}

pub fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, "DEMO_START", error.to_string())
}
