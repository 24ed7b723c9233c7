//! Other programs that tests run.

use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub use kgents_free_port::{free_address, free_port};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A process that is killed on drop.
#[derive(Debug)]
pub struct Killed(pub Child);

impl Killed {
    /// Starts a program that writes both its outputs to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let log = File::create(log).unwrap();
        let command = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap());
        Self(command.stderr(log).spawn().unwrap())
    }
}

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Whether a program is on the PATH, or in `/usr/sbin` or `/sbin`, which a user's PATH omits.
pub fn is_installed(program: &str) -> bool {
    let folders = search_path(["/usr/sbin", "/sbin"].map(PathBuf::from));
    folders.iter().any(|folder| folder.join(program).is_file())
}

/// The `preferred` folders and then those of the PATH. Under `cargo xtask test --bare`, only the PATH.
pub(crate) fn search_path(preferred: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    let is_bare = env::var_os("KGENTS_TEST_BARE").is_some();
    let preferred = preferred.into_iter().filter(|_| !is_bare);
    let path = env::var_os("PATH").unwrap_or_default();
    preferred.chain(env::split_paths(&path)).collect()
}

/// Whether a program is installed. If not, this prints the line that marks the test as skipped.
pub fn has(program: &str) -> bool {
    let is_installed = is_installed(program);
    if !is_installed {
        println!("skipped: {program}: not installed");
    }
    is_installed
}

/// Runs a program to its end, and returns its standard output.
///
/// # Errors
/// Its standard output and standard error, if it fails.
pub fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(stdout + &String::from_utf8_lossy(&output.stderr))
    }
}

/// Raises this process's limit of open files to `files`; false if the hard limit is lower.
pub fn raise_file_limit(files: u64) -> bool {
    let limit = getrlimit(Resource::Nofile);
    let current = Some(files);
    limit.current.is_none_or(|current| current >= files)
        || setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
}
