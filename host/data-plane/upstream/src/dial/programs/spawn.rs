//! Starts one process of a program: in its own folders, confined, and with a watchdog.

use super::access::{
    Blocked, Coverage, FilePolicy, ProgramPaths, Rules, TEMPORARY_PREFIX, resolved,
};
use super::confinement::{Confinement, confine_thread, disks, scope_signals_of_thread};
use super::home::{link_entries, share_downloads};
use crate::dial::process_group::{ProcessGroup, Reach};
use kgents_types::resources::Program;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::process::Command;

/// The file in a user's folder that names her. Her program cannot reach it.
pub(super) const USER_FILE: &str = "user";

/// A socket's path has at most 107 bytes, and Chromium adds 45 to the temporary folder.
const SCRATCH_BYTES_MAX: usize = 55;

/// Lists the files that the registered agents' credentials come from.
pub(in crate::dial) type SecretFiles = Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>;

/// Why a process was not started.
#[derive(Debug, thiserror::Error)]
pub(in crate::dial) enum SpawnError {
    #[error("{exposure}, and {gap}; give it only other folders")]
    Exposed { exposure: String, gap: &'static str },
    #[error("cannot prepare its folders")]
    Folders(#[source] io::Error),
    #[error("cannot confine it")]
    Confinement(#[source] io::Error),
    #[error("cannot start `{program}`")]
    Start { program: String, source: io::Error },
}

/// Where a process runs, and what it is kept from.
#[derive(Clone, Default)]
pub(in crate::dial) struct Site {
    /// The folder that outlasts the process; without one, it keeps nothing.
    pub folder: Option<PathBuf>,
    /// The SPIFFE ID of the user whose folder that is.
    pub user: Option<String>,
    /// A protected folder for the temporary folders of confined processes.
    pub scratch: Option<PathBuf>,
    pub files: Option<Arc<dyn FilePolicy>>,
    pub secret_files: Option<SecretFiles>,
}

impl Site {
    /// Starts `command`, which was built for `program`.
    pub async fn spawn(
        &self,
        program: &Program,
        command: Command,
    ) -> Result<ProcessGroup, SpawnError> {
        let site = self.clone();
        let program = program.clone();
        let runtime = tokio::runtime::Handle::current();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new().spawn(move || {
            let _runtime = runtime.enter();
            let confinement = Confinement::of_kernel();
            // If nobody waits any more, dropping the process stops it.
            let _ = sender.send(site.spawn_here(&program, command, confinement));
        });
        thread.map_err(SpawnError::Confinement)?;
        let ended = |error| SpawnError::Confinement(io::Error::other(error));
        receiver.await.map_err(ended)?
    }

    /// The paths that matter for `program`. Blocks.
    pub fn paths(&self, program: &Program) -> ProgramPaths {
        let paths = self.files.as_ref().map(|files| files.paths(program));
        paths.unwrap_or_default()
    }

    /// Confines the calling thread for good.
    fn spawn_here(
        &self,
        program: &Program,
        mut command: Command,
        confinement: Confinement,
    ) -> Result<ProcessGroup, SpawnError> {
        let mut paths = self.paths(program);
        if let Some((exposure, gap)) = paths.exposure.take().zip(confinement.gap(program)) {
            return Err(SpawnError::Exposed { exposure, gap });
        }
        let secret_files = self.secret_files.iter().flat_map(|list| list());
        paths.protected.extend(secret_files.chain(disks()));
        let is_confined = confinement != Confinement::None && !program.unconfined;
        let temporary = self.temporary(is_confined, &mut paths);
        let temporary = temporary.map_err(SpawnError::Folders)?;
        let paths = is_confined.then_some(&paths);
        let rules = self.prepare(program, &mut command, temporary.path(), paths);
        let rules = rules.map_err(SpawnError::Folders)?;
        let reach = if is_confined && confinement == Confinement::FilesAndSignals {
            scope_signals_of_thread().map_err(SpawnError::Confinement)?;
            Reach::SignalScope
        } else {
            Reach::Group
        };
        let group = ProcessGroup::prepare(temporary, reach).map_err(|source| {
            let program = "/bin/sh".to_owned();
            SpawnError::Start { program, source }
        })?;
        if let Some(rules) = rules {
            confine_thread(&rules, confinement).map_err(SpawnError::Confinement)?;
        }
        group.start(&mut command).map_err(|source| {
            let program = command.as_std().get_program().display().to_string();
            SpawnError::Start { program, source }
        })
    }

    /// Creates the process's temporary folder, where other processes cannot reach it.
    fn temporary(&self, is_confined: bool, paths: &mut ProgramPaths) -> io::Result<TempDir> {
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        if let Some(scratch) = self.scratch.as_ref().filter(|_| is_confined) {
            create_private(scratch)?;
            if scratch.as_os_str().len() <= SCRATCH_BYTES_MAX {
                return builder.prefix("").tempdir_in(scratch);
            }
            // Programs then cannot create files directly in the system's temporary folder.
            let system = std::env::temp_dir();
            paths.protected.push(system.join(TEMPORARY_PREFIX));
        }
        builder.prefix(TEMPORARY_PREFIX).tempdir()
    }

    /// Creates the process's other folders. Returns its rules if it has `paths`.
    fn prepare(
        &self,
        program: &Program,
        command: &mut Command,
        temporary: &Path,
        paths: Option<&ProgramPaths>,
    ) -> io::Result<Option<Rules>> {
        let own = self.folder.as_deref().unwrap_or(temporary);
        let (work, home) = (own.join("work"), own.join("home"));
        create_private(&work)?;
        create_private(&home)?;
        if let Some(user) = &self.user {
            // A rewrite that a full disk or a kill cuts short would hide her files from an erasure.
            let file = own.join(USER_FILE);
            if !std::fs::read_to_string(&file).is_ok_and(|known| known == *user) {
                std::fs::write(file, user)?;
            }
        }
        if program.cwd.is_none() {
            command.current_dir(&work);
        }
        if !program.env.contains_key("TMPDIR") {
            command.env("TMPDIR", temporary);
        }
        let Some(paths) = paths else {
            return Ok(None);
        };
        let protected = Blocked::new(&paths.protected);
        let real_home = variable(command, "HOME").map(|home| resolved(Path::new(&home)));
        if let Some(real_home) = real_home.filter(|home| home.is_dir()) {
            share_downloads(&real_home, Path::new(command.as_std().get_program()));
            if paths.unwritable().coverage(&real_home) != Coverage::None {
                link_entries(&real_home, &home, &protected)?;
                command.env("HOME", &home);
            }
        }
        link_python_modules(command, paths, temporary, &protected)?;
        Ok(Some(paths.rules(&[&work, &home, temporary])))
    }
}

/// Python finds modules by listing a folder, so it gets a copy of each that it may not list.
fn link_python_modules(
    command: &mut Command,
    paths: &ProgramPaths,
    temporary: &Path,
    protected: &Blocked,
) -> io::Result<()> {
    let configured = variable(command, "PYTHONPATH");
    let mut searched: Vec<PathBuf> = configured.iter().flat_map(std::env::split_paths).collect();
    let cwd = command.as_std().get_current_dir().unwrap_or(temporary);
    let of_script = paths.script.as_deref().and_then(Path::parent);
    let folders = searched.iter().map(PathBuf::as_path).chain(of_script);
    let mut hidden: Vec<PathBuf> = folders.map(|folder| resolved(&cwd.join(folder))).collect();
    hidden.push(resolved(cwd));
    hidden.retain(|folder| protected.coverage(folder) == Coverage::Part);
    hidden.dedup();
    if hidden.is_empty() {
        return Ok(());
    }
    for (number, folder) in hidden.iter().enumerate() {
        let copy = temporary.join(format!(".modules-{number}"));
        link_entries(folder, &copy, protected)?;
        searched.push(copy);
    }
    let searched = std::env::join_paths(searched).map_err(io::Error::other)?;
    command.env("PYTHONPATH", searched);
    Ok(())
}

fn variable(command: &Command, name: &str) -> Option<OsString> {
    let mut all = command.as_std().get_envs();
    let (_, value) = all.find(|(variable, _)| *variable == name)?;
    value.map(ToOwned::to_owned)
}

fn create_private(folder: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct GivenTheMeshFolder;

    impl FilePolicy for GivenTheMeshFolder {
        fn paths(&self, _: &Program) -> ProgramPaths {
            ProgramPaths {
                exposure: Some("an argument gives it the mesh folder".to_owned()),
                ..ProgramPaths::default()
            }
        }
    }

    #[test]
    fn a_program_that_is_given_the_mesh_folder_is_refused_unless_it_is_confined() {
        let site = Site {
            files: Some(Arc::new(GivenTheMeshFolder)),
            ..Site::default()
        };
        for (name, unconfined, confinement, expected) in [
            ("node", false, Confinement::None, "this system cannot"),
            ("node", true, Confinement::Files, "`unconfined`"),
            ("/bin/docker", false, Confinement::Files, "a container"),
        ] {
            let program = Program {
                command: vec![name.to_owned()],
                unconfined,
                ..Program::default()
            };
            let refused = site.spawn_here(&program, Command::new(name), confinement);
            let message = refused.err().unwrap().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
