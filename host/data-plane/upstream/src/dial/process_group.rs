//! A child process and its descendants, terminated together: `npx` or a shell runs the actual
//! server as a separate process. A watchdog ends them even if the mesh is killed.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};

#[cfg(unix)]
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

/// How long to wait for an exit after closing standard input, and again after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// Reads the program's group, and waits until the mesh closes the pipe or dies. It then ends the
/// program's processes and deletes the folder `$2`.
///
/// The target `-1` means every process that the shell may signal. So the script uses it only if `$1`
/// says that Landlock limits these, and if it cannot signal the mesh.
const WATCHDOG: &str = r#"trap '' HUP INT TERM
read -r group
target=-$group
[ "$1" = scoped ] && ! kill -0 "$PPID" && [ -d "/proc/$PPID" ] && target=-1
read -r _
if [ -n "$group" ] && kill -s TERM -- "$target"; then
  command -p sleep 2
  kill -s KILL -- "$target"
fi
command -p rm -rf -- "$2"
"#;

/// A process group. Dropping it kills every process that is left.
pub(super) struct ProcessGroup {
    child: Child,
    exit: ExitWatch,
    _watchdog: Watchdog,
}

/// The processes that a watchdog ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// Those in the program's process group.
    Group,
    /// All descendants, also those that have left the group. The calling thread must be in a new
    /// signal scope of Landlock.
    SignalScope,
}

/// Acts when it is dropped.
pub(super) struct Watchdog {
    /// `None` on a system without a shell, such as the mesh's container image. All processes of a
    /// container end with the mesh anyway.
    pipe: Option<io::PipeWriter>,
    /// Kept only without a shell to delete it.
    _temporary: Option<TempDir>,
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

impl Watchdog {
    /// Spawns `command` as the leader of a new group.
    pub fn start(self, command: &mut Command) -> io::Result<ProcessGroup> {
        #[cfg(unix)]
        command.process_group(0);
        let child = command.kill_on_drop(true).spawn()?;
        if let Some((mut pipe, id)) = self.pipe.as_ref().zip(child.id()) {
            io::Write::write_all(&mut pipe, format!("{id}\n").as_bytes())?;
        }
        let exit = ExitWatch {
            #[cfg(unix)]
            id: child
                .id()
                .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)),
            reaped: Arc::default(),
        };
        Ok(ProcessGroup {
            child,
            exit,
            _watchdog: self,
        })
    }
}

impl ProcessGroup {
    /// Starts the watchdog of a new group, which also deletes `temporary`.
    pub fn prepare(temporary: TempDir, reach: Reach) -> io::Result<Watchdog> {
        let (input, pipe) = io::pipe()?;
        let reach = match reach {
            Reach::Group => "group",
            Reach::SignalScope => "scoped",
        };
        let mut command = Command::new("/bin/sh");
        command.args(["-c", WATCHDOG, "kgents-watchdog", reach]);
        command.arg(temporary.path()).current_dir("/").env_clear();
        command.stdout(Stdio::null()).stderr(Stdio::null());
        // In its own group, it survives a signal to the mesh's. The runtime reaps it.
        #[cfg(unix)]
        command.process_group(0);
        match command.stdin(input).spawn() {
            Ok(_) => {
                drop(temporary.keep());
                Ok(Watchdog {
                    pipe: Some(pipe),
                    _temporary: None,
                })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::warn!("without /bin/sh, a program can outlive a mesh that is killed");
                Ok(Watchdog {
                    pipe: None,
                    _temporary: Some(temporary),
                })
            }
            Err(error) => Err(error),
        }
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
