//! A child process and its descendants, terminated together: `npx` or a shell runs the actual
//! server as a separate process.

use std::io;
use std::process::ExitStatus;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::process::{Child, Command};

#[cfg(unix)]
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

/// How long to wait for an exit after closing standard input, and again after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// A process group. Dropping it kills every process that is left.
pub(super) struct ProcessGroup {
    child: Child,
    exit: ExitWatch,
}

/// Tells how the leader of a group has ended, without reaping it.
#[derive(Clone)]
pub(super) struct ExitWatch {
    #[cfg(unix)]
    id: Option<Pid>,
    reaped: Arc<OnceLock<ExitStatus>>,
}

impl ExitWatch {
    /// A phrase such as "exited with code 1"; `None` while the process runs.
    pub fn describe(&self) -> Option<String> {
        let code = self.reaped.get().and_then(ExitStatus::code);
        #[cfg(unix)]
        let code = {
            use std::os::unix::process::ExitStatusExt as _;
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
            let (code, signal) = match self.reaped.get() {
                Some(status) => (code, status.signal()),
                None => {
                    let status = waitid(WaitId::Pid(self.id?), options).ok()??;
                    (status.exit_status(), status.terminating_signal())
                }
            };
            if let Some(signal) = signal {
                return Some(format!("was killed by signal {signal}"));
            }
            code
        };
        Some(format!("exited with code {}", code?))
    }
}

impl ProcessGroup {
    /// Spawns `command` as the leader of a new group.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        #[cfg(unix)]
        command.process_group(0);
        let child = command.kill_on_drop(true).spawn()?;
        let exit = ExitWatch {
            #[cfg(unix)]
            id: child
                .id()
                .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)),
            reaped: Arc::default(),
        };
        Ok(Self { child, exit })
    }

    /// Watches the group's leader.
    pub fn exit(&self) -> ExitWatch {
        self.exit.clone()
    }

    /// The group's leader.
    pub fn first(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Stops the group after its standard input was closed: waits, sends SIGTERM, waits, then kills.
    pub async fn end(mut self) {
        if self.wait().await {
            return;
        }
        #[cfg(unix)]
        self.signal(Signal::TERM);
        self.wait().await;
    }

    /// Whether the leader ends within the grace period.
    async fn wait(&mut self) -> bool {
        let ended = tokio::time::timeout(GRACE, self.child.wait()).await;
        if let Ok(Ok(status)) = ended {
            let _ = self.exit.reaped.set(status);
        }
        ended.is_ok()
    }

    #[cfg(unix)]
    fn signal(&self, signal: Signal) {
        // An error means that no process is left.
        let _ = self.exit.id.map(|id| kill_process_group(id, signal));
    }
}

#[cfg(unix)]
impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // INVARIANT: the leader is reaped right before this or not at all, so its process id has not
        // been reused.
        self.signal(Signal::KILL);
    }
}
