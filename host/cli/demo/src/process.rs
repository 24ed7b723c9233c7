//! Runs the demo's mesh: this binary's `kgents up` as a child process.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::folder::Folder;
use crate::terminate;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::run::{self, Found, Run};
use kgents_config::values::Address;

/// How long a mesh may take to start: a second or two, but minutes if an unoptimised build compiles
/// the suite on a busy machine.
pub const START_MAX: Duration = Duration::from_secs(600);
/// How long a mesh may take to stop: its shutdown grace period plus a margin.
const STOP_MAX: Duration = Duration::from_secs(15);
/// The delay between checks of the process's state.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many log lines to show when the mesh does not start.
const LOG_LINES: usize = 8;

/// A running mesh process, which is killed on drop.
pub struct MeshProcess {
    child: Child,
    data: PathBuf,
    log: PathBuf,
    started: Instant,
    has_suite: bool,
}

impl MeshProcess {
    /// Starts a mesh on `folder`.
    ///
    /// # Errors
    /// When the binary cannot be run.
    pub fn start(folder: &Folder, listen: &Address) -> Result<Self, Failure> {
        Self::spawn(folder, listen, &[])
    }

    /// Like [`Self::start`], with the gateway and the deciders as a Spin application.
    pub fn start_with_suite(folder: &Folder, listen: &Address) -> Result<Self, Failure> {
        Self::spawn(folder, listen, &["--spin"])
    }

    fn spawn(folder: &Folder, listen: &Address, flags: &[&str]) -> Result<Self, Failure> {
        let failed = |what: &str, error: std::io::Error| {
            Failure::new(Exit::Failed, "DEMO_START", format!("{what}: {error}"))
        };
        let binary = std::env::current_exe()
            .map_err(|error| failed("cannot find the kgents binary", error))?;
        let log = folder.log();
        let log_file =
            File::create(&log).map_err(|error| failed("cannot create the log file", error))?;
        let started = Instant::now();
        let child = Command::new(binary)
            // The demo's mesh must not join the user's database.
            .env_remove("KGENTS_STATE")
            .env_remove("KGENTS_STATE_KEY")
            .arg("up")
            .arg(folder.mesh())
            .args(flags)
            .args(["--listen", &listen.to_string(), "--admin", "127.0.0.1:0"])
            .arg("--data")
            .arg(folder.data())
            .args(["--log", "text", "--color", "never"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log_file)
            .spawn()
            .map_err(|error| failed("cannot start the mesh", error))?;
        Ok(Self {
            child,
            data: folder.data(),
            log,
            started,
            has_suite: flags.contains(&"--spin"),
        })
    }

    /// Returns the time when the process was started.
    pub const fn started(&self) -> Instant {
        self.started
    }

    /// Whether it runs with `--spin`.
    pub const fn has_suite(&self) -> bool {
        self.has_suite
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the mesh is listening.
    ///
    /// # Errors
    /// When the mesh exits first, or takes too long. The error includes the end of its log.
    pub async fn listening(&mut self) -> Result<Run, Failure> {
        loop {
            if let Found::Running(run) = run::find(&self.data)
                && run.pid == self.child.id()
            {
                return Ok(run);
            }
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(self.did_not_start(&format!("the mesh exited with {status}")));
            }
            if self.started.elapsed() > START_MAX {
                let seconds = START_MAX.as_secs();
                return Err(self.did_not_start(&format!(
                    "timed out after {seconds} s waiting for the mesh to listen"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends SIGTERM and waits for the mesh to exit.
    ///
    /// # Errors
    /// When it does not exit in time, or exits with an error.
    pub async fn stop(&mut self) -> Result<(), Failure> {
        let failed = |message: String| Failure::new(Exit::Failed, "DEMO_STOP", message);
        if !terminate::process(self.child.id()) {
            return Err(failed("cannot send the stop signal to the mesh".to_owned()));
        }
        let signalled_at = Instant::now();
        loop {
            match self.child.try_wait() {
                Ok(Some(status)) => return check_exit(status).map_err(failed),
                Ok(None) if signalled_at.elapsed() < STOP_MAX => {}
                Ok(None) => {
                    let seconds = STOP_MAX.as_secs();
                    return Err(failed(format!(
                        "timed out after {seconds} s waiting for the mesh to stop"
                    )));
                }
                Err(error) => {
                    return Err(failed(format!("cannot wait for the mesh process: {error}")));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn did_not_start(&self, message: &str) -> Failure {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines.get(lines.len().saturating_sub(LOG_LINES)..);
        let last = last.unwrap_or_default().join("\n  ");
        let message = if last.is_empty() {
            message.to_owned()
        } else {
            format!("{message}; end of its log:\n  {last}")
        };
        Failure::new(Exit::Failed, "DEMO_START", message)
            .hint("`kgents demo --keep` keeps the folder and the log")
    }
}

impl Drop for MeshProcess {
    fn drop(&mut self) {
        // Does nothing to a process that has been waited for.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn check_exit(status: ExitStatus) -> Result<(), String> {
    if status.success() {
        Ok(())
    } else {
        Err(format!("the mesh exited with {status}"))
    }
}
