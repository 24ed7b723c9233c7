//! Runs the Rust compiler so that it can do nothing but compile: with an environment of
//! its own, bounded processor time, memory and file sizes, and where the kernel has
//! Landlock, without the network and with no place to write but its own folder.
//!
//! What it is given was written by this crate, without macros or build scripts that
//! could run. This is the second fence.

use std::io::{self, Read};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// How long a compilation may take; a rule takes a quarter of a second on an idle
/// machine, and the runtime, once, a second.
pub(super) const LIMIT: Duration = Duration::from_secs(120);

/// What the process may use, far above what it needs: 60 s of processor time, 4 GiB of
/// addresses (half a gigabyte is the compiler itself), files of 64 MiB.
#[cfg(target_os = "linux")]
const BOUNDS: [(rustix::process::Resource, u64); 3] = [
    (rustix::process::Resource::Cpu, 60),
    (rustix::process::Resource::As, 4 << 30),
    (rustix::process::Resource::Fsize, 64 << 20),
];

/// What a process left behind.
pub(super) struct Exit {
    pub(super) status: ExitStatus,
    /// What it wrote to its error stream.
    pub(super) said: String,
}

impl Exit {
    /// Whether it ended at its bounds: by a signal that it brought upon itself. The kernel
    /// that lacks memory, or a person, sends others.
    #[cfg(target_os = "linux")]
    pub(super) fn is_at_bounds(&self) -> bool {
        use rustix::process::Signal;
        use std::os::unix::process::ExitStatusExt as _;
        let own = [Signal::XCPU, Signal::XFSZ, Signal::ABORT, Signal::SEGV];
        let signal = self.status.signal();
        own.iter().any(|own| signal == Some(own.as_raw()))
    }

    /// There are none.
    #[cfg(not(target_os = "linux"))]
    pub(super) fn is_at_bounds(&self) -> bool {
        false
    }
}

/// Runs a program in `folder`, the only place that it may write to; `readable` it may
/// read and run. `None` when it took longer than [`LIMIT`].
///
/// # Errors
/// When it cannot be started.
pub(super) fn run(
    mut command: Command,
    folder: &Path,
    readable: &[&Path],
) -> io::Result<Option<Exit>> {
    command
        .env_clear()
        .env("TMPDIR", folder)
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    // Landlock binds a thread and what it starts, for good: so a thread of its own.
    let started = thread::scope(|scope| {
        let child = scope.spawn(|| {
            fence(folder, readable);
            command.spawn()
        });
        child
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the thread that starts it ended")))
    });
    let mut child = started?;
    bound(&child);
    wait(&mut child)
}

fn wait(child: &mut Child) -> io::Result<Option<Exit>> {
    let mut stream = child.stderr.take();
    let (sender, receiver) = mpsc::channel();
    // Ends with the process, which holds the other end.
    thread::spawn(move || {
        let mut said = Vec::new();
        if let Some(stream) = &mut stream {
            // What cannot be read is not there to be shown.
            let _ = stream.read_to_end(&mut said);
        }
        let _ = sender.send(said);
    });
    let Ok(said) = receiver.recv_timeout(LIMIT) else {
        child.kill()?;
        child.wait()?;
        return Ok(None);
    };
    let status = child.wait()?;
    Ok(Some(Exit {
        status,
        said: String::from_utf8_lossy(&said).into_owned(),
    }))
}

#[cfg(target_os = "linux")]
fn bound(child: &Child) {
    use rustix::process::{Pid, Rlimit, prlimit};
    let Some(process) = Pid::from_raw(child.id().cast_signed()) else {
        return;
    };
    for (resource, most) in BOUNDS {
        let limit = Rlimit {
            current: Some(most),
            // A second more: at this one it is killed, which does not tell why.
            maximum: Some(most + 1),
        };
        if let Err(error) = prlimit(Some(process), resource, limit) {
            tracing::debug!(?resource, %error, "the compiler runs without this bound");
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn bound(_child: &Child) {}

/// Takes from this thread, and from what it starts, all files but these and the network.
#[cfg(target_os = "linux")]
fn fence(folder: &Path, readable: &[&Path]) {
    use landlock::{
        ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError,
        path_beneath_rules,
    };
    /// The newest whose rights are meant here; older kernels take what they know.
    const KNOWN: ABI = ABI::V5;
    /// What every program needs to start.
    const SYSTEM: [&str; 6] = [
        "/lib",
        "/lib64",
        "/usr",
        "/nix/store",
        "/etc/ld.so.cache",
        "/dev/urandom",
    ];
    let fenced = || -> Result<_, RulesetError> {
        let system = SYSTEM.map(Path::new);
        let readable = system.iter().chain(readable);
        let writable = [folder, Path::new("/dev/null")];
        Ruleset::default()
            .handle_access(AccessFs::from_all(KNOWN))?
            .handle_access(AccessNet::from_all(KNOWN))?
            .create()?
            .add_rules(path_beneath_rules(readable, AccessFs::from_read(KNOWN)))?
            .add_rules(path_beneath_rules(writable, AccessFs::from_all(KNOWN)))?
            .restrict_self()
    };
    match fenced() {
        Ok(status) => tracing::debug!(status = ?status.ruleset, "the compiler is fenced in"),
        Err(error) => tracing::debug!(%error, "the compiler runs without a fence"),
    }
}

#[cfg(not(target_os = "linux"))]
fn fence(_folder: &Path, _readable: &[&Path]) {}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn shell(script: &str, folder: &Path) -> Exit {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]);
        run(command, folder, &[]).unwrap().unwrap()
    }

    #[test]
    fn a_fenced_process_writes_nowhere_but_in_its_folder() {
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let end = shell("echo inside > here", own.path());
        assert!(end.status.success(), "{}", end.said);
        let outside = other.path().join("there");
        let end = shell(&format!("echo outside > {}", outside.display()), own.path());
        // Kernels without Landlock are fenced by the rest only.
        let fenced = landlock_there();
        assert_eq!(outside.exists(), !fenced, "{}", end.said);
    }

    fn landlock_there() -> bool {
        use landlock::{ABI, Access, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr};
        Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::from_all(ABI::V1))
            .and_then(Ruleset::create)
            .is_ok()
    }

    #[test]
    fn a_fenced_process_knows_nothing_of_its_parents_environment() {
        let folder = tempfile::tempdir().unwrap();
        let end = shell("env >&2", folder.path());
        assert!(!end.said.contains("CARGO"), "{}", end.said);
        assert!(end.said.contains("TMPDIR="), "{}", end.said);
    }

    #[test]
    fn a_process_is_told_of_its_time_before_it_is_killed() {
        let folder = tempfile::tempdir().unwrap();
        // It is bound just after it began.
        let script = "until [ \"$(ulimit -S -t)\" = 60 ]; do :; done; ulimit -H -t >&2";
        assert_eq!(shell(script, folder.path()).said.trim(), "61");
    }
}
