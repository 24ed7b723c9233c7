//! A child process and its descendants, terminated together: `npx` or a shell runs the actual
//! server as a separate process.

use std::io;
use std::time::Duration;
use tokio::process::{Child, Command};

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process_group};

/// How long to wait for an exit after closing standard input, and again after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// A process group. Dropping it kills every process that is left.
pub(super) struct ProcessGroup {
    child: Child,
    #[cfg(unix)]
    id: Option<Pid>,
}

impl ProcessGroup {
    /// Spawns `command` as the leader of a new group.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        #[cfg(unix)]
        command.process_group(0);
        let child = command.kill_on_drop(true).spawn()?;
        Ok(Self {
            #[cfg(unix)]
            id: child
                .id()
                .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)),
            child,
        })
    }

    /// The group's leader.
    pub fn first(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Stops the group after its standard input was closed: waits, sends SIGTERM, waits, then kills.
    pub async fn end(mut self) {
        if tokio::time::timeout(GRACE, self.child.wait()).await.is_ok() {
            return;
        }
        #[cfg(unix)]
        self.signal(Signal::TERM);
        let _ = tokio::time::timeout(GRACE, self.child.wait()).await;
    }

    #[cfg(unix)]
    fn signal(&self, signal: Signal) {
        // An error means that no process is left.
        let _ = self.id.map(|id| kill_process_group(id, signal));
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
