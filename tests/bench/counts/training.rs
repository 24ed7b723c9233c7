//! Runs the counted calls as the training run of profile-guided optimisation.

use std::path::Path;

use anyhow::{Result, ensure};
use kgents_tests::process::Killed;
use rustix::process::{Pid, Signal, kill_process};

use super::Counter;
use crate::mesh::Mesh;

/// Instrumented programs count by themselves, and write their profiles when they exit normally.
struct Instrumented;

/// Sends every case through the binaries beside this program, with their folders below `work`.
pub fn train(work: &Path) -> Result<()> {
    super::measure(&Instrumented, work).map(drop)
}

impl Counter for Instrumented {
    type Counts = ();
    /// Enough that the calls outweigh the start of a process.
    const REQUESTS: u64 = 12_800;

    fn count(&self, _: &str, _: &[u32], work: impl FnOnce() -> Result<()>) -> Result<()> {
        work()
    }

    fn stop_sidecar(&self, mut sidecar: Killed) -> Result<()> {
        kill_process(Pid::from_child(&sidecar.0), Signal::TERM)?;
        let status = sidecar.0.wait()?;
        ensure!(status.success(), "a sidecar ended with {status}");
        Ok(())
    }

    fn stop_mesh(&self, mesh: Mesh) -> Result<()> {
        mesh.stop().map(drop)
    }
}
