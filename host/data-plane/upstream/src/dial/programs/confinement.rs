//! Confines a program with Landlock. A restriction applies to one thread and the processes that it
//! starts, so each program is started from a thread that then ends.

use kgents_types::resources::Program;
use std::path::Path;

/// These only ask a daemon to run the server, and the daemon mounts what the command names.
const CONTAINER_CLIENTS: [&str; 3] = ["docker", "podman", "nerdctl"];

/// What this machine's kernel can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confinement {
    /// Nothing: it is not Linux 6.2 or later with Landlock.
    None,
    /// It keeps a program from files, and from the memory of other processes.
    Files,
    /// It also keeps a program from sending signals to other processes, as Linux 6.12 does.
    FilesAndSignals,
}

impl Confinement {
    /// Asks the kernel.
    pub fn of_kernel() -> Self {
        kernel::support()
    }

    /// Why `program` can reach the folders that it is given, also the mesh's; `None` if it cannot.
    pub fn gap(self, program: &Program) -> Option<&'static str> {
        if program.unconfined {
            Some("it is `unconfined`")
        } else if self == Self::None {
            Some("this system cannot confine it")
        } else if starts_container(program) {
            Some("the mesh cannot confine a container")
        } else {
            None
        }
    }
}

/// Whether the command runs the server in a container.
pub fn starts_container(program: &Program) -> bool {
    let name = program.command.first().map(Path::new);
    let is_client = |client: &&str| name.is_some_and(|name| name.ends_with(client));
    CONTAINER_CLIENTS.iter().any(is_client)
}

pub(super) use kernel::{confine_thread, disks, scope_signals_of_thread};

#[cfg(target_os = "linux")]
mod kernel {
    use super::super::access::{Rules, entries};
    use super::Confinement;
    use landlock::{
        ABI, Access as _, AccessFs, CompatLevel, Compatible as _, Ruleset, RulesetAttr as _,
        RulesetCreatedAttr as _, RulesetError, Scope, path_beneath_rules,
    };
    use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
    use std::io;
    use std::os::unix::fs::FileTypeExt as _;
    use std::path::{Path, PathBuf};

    /// The first version that also guards against truncating a file.
    const FILES: ABI = ABI::V3;
    /// With these, a program of `root` could get around the rules, or read the mesh's variables.
    const DROPPED: CapabilitySet = CapabilitySet::SYS_ADMIN
        .union(CapabilitySet::SYS_MODULE)
        .union(CapabilitySet::SYS_RAWIO)
        .union(CapabilitySet::SYS_PTRACE)
        .union(CapabilitySet::SYS_BOOT)
        .union(CapabilitySet::PERFMON)
        .union(CapabilitySet::BPF)
        .union(CapabilitySet::MKNOD);

    /// A ruleset that fails unless the kernel enforces all of it.
    fn strict() -> Ruleset {
        Ruleset::default().set_compatibility(CompatLevel::HardRequirement)
    }

    fn for_files() -> Result<Ruleset, RulesetError> {
        strict().handle_access(AccessFs::from_all(FILES))
    }

    pub fn support() -> Confinement {
        match for_files().map(|files| files.scope(Scope::Signal)) {
            Ok(Ok(_)) => Confinement::FilesAndSignals,
            Ok(Err(_)) => Confinement::Files,
            Err(_) => Confinement::None,
        }
    }

    /// The block devices, from which `root` could read any file.
    pub fn disks() -> Vec<PathBuf> {
        let is_disk = |path: &PathBuf| {
            let found = path.symlink_metadata();
            found.is_ok_and(|found| found.file_type().is_block_device())
        };
        let devices = entries(Path::new("/dev")).filter(is_disk);
        devices
            .filter(|_| rustix::process::geteuid().is_root())
            .collect()
    }

    /// From now on, this thread's children can signal only each other and their descendants.
    pub fn scope_signals_of_thread() -> io::Result<()> {
        let restrict = || {
            // Each layer refuses to move files between folders, unless it allows that.
            let ruleset = strict().handle_access(AccessFs::Refer)?;
            let ruleset = ruleset.scope(Scope::Signal)?.create()?;
            let anywhere = path_beneath_rules(["/"], AccessFs::Refer);
            ruleset.add_rules(anywhere)?.restrict_self()
        };
        restrict().map(drop).map_err(io::Error::other)
    }

    /// From now on, this thread and its new children can use only the files of `rules`.
    pub fn confine_thread(rules: &Rules, confinement: Confinement) -> io::Result<()> {
        let restrict = || {
            let mut ruleset = for_files()?;
            if confinement == Confinement::FilesAndSignals {
                ruleset = ruleset.scope(Scope::Signal)?;
            }
            let writable = path_beneath_rules(&rules.writable, AccessFs::from_all(FILES));
            let readable = path_beneath_rules(&rules.readable, AccessFs::from_read(FILES));
            let ruleset = ruleset.create()?.add_rules(writable)?;
            ruleset.add_rules(readable)?.restrict_self()
        };
        restrict().map_err(io::Error::other)?;
        // Landlock has set `no_new_privs`, so a child cannot regain them.
        let mut held = capabilities(None)?;
        held.effective.remove(DROPPED);
        held.permitted.remove(DROPPED);
        held.inheritable.remove(DROPPED);
        Ok(set_capabilities(None, held)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod kernel {
    use super::super::access::Rules;
    use super::Confinement;
    use std::io;
    use std::path::PathBuf;

    pub fn support() -> Confinement {
        Confinement::None
    }

    pub fn disks() -> Vec<PathBuf> {
        Vec::new()
    }

    pub fn scope_signals_of_thread() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn confine_thread(_: &Rules, _: Confinement) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
