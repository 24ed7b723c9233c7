//! Counts system calls with `perf stat`. Unlike `strace`, it does not slow the process down,
//! which would change how many requests share a wake-up or a sync.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::process::is_installed;

use super::Counter;

const EVENT: &str = "raw_syscalls:sys_enter";

/// A `perf` that may read the kernel's tracepoints.
pub struct Perf;

impl Perf {
    /// Fails if `perf` is missing or cannot count this process's system calls.
    pub fn probe() -> Result<Self> {
        ensure!(is_installed("perf"), "not installed");
        Self.count("", &[std::process::id()], || Ok(()))
            .with_context(|| format!("cannot read `{EVENT}`, which usually needs root"))?;
        Ok(Self)
    }
}

impl Counter for Perf {
    type Counts = u64;
    const REQUESTS: u64 = 10_000;

    fn count(&self, _: &str, pids: &[u32], work: impl FnOnce() -> Result<()>) -> Result<u64> {
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        // perf counts while `cat` runs: from before its echo until its input is closed.
        let mut perf = Command::new("perf")
            .args([
                "stat",
                "-x,",
                "-e",
                EVENT,
                "-p",
                &pids.join(","),
                "--",
                "cat",
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut pipes = perf.stdin.take().zip(perf.stdout.take());
        let (stdin, stdout) = pipes.as_mut().context("perf has no pipes")?;
        let echoed = stdin
            .write_all(b"\n")
            .and_then(|()| stdout.read_exact(&mut [0]));
        let worked = if echoed.is_ok() { work() } else { Ok(()) };
        drop(pipes);
        let report = String::from_utf8(perf.wait_with_output()?.stderr)?;
        worked?;
        let line = report.lines().find(|line| line.contains(EVENT));
        let count = line.and_then(|line| line.split(',').next()?.parse().ok());
        count.with_context(|| format!("perf counted nothing: {report}"))
    }
}
