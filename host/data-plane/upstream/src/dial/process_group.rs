//! A child process and its descendants, terminated together: `npx` or a shell runs the actual
//! server as a separate process.

use std::io;
use std::time::Duration;
use tokio::process::{Child, Command};

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process_group};

/// How long they may take to end once their input has, and as long again once they are told to.
const GRACE: Duration = Duration::from_secs(2);

/// Whatever of it still runs is killed when this is dropped.
pub(super) struct ProcessGroup {
    child: Child,
    #[cfg(unix)]
    id: Option<Pid>,
}

impl ProcessGroup {
    /// Starts the first of them.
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

    /// The first of them, to take its streams.
    pub fn first(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Ends them, whose input has ended: the first is waited for, then told to end, then killed
    /// with all others.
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
        // An error says that none is left.
        let _ = self.id.map(|id| kill_process_group(id, signal));
    }
}

#[cfg(unix)]
impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // INVARIANT: the first is waited for right before this or never, so that its number is
        // nobody else's yet.
        self.signal(Signal::KILL);
    }
}
