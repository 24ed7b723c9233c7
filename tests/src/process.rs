//! Other programs that tests run.

use std::env;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Below the ports that the kernel picks for port 0 and for clients, and below Kubernetes' node ports.
const PORTS: Range<u16> = 20_000..30_000;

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
    let path = env::var_os("PATH").unwrap_or_default();
    let mut folders = env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    folders.any(|folder| folder.join(program).is_file())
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
    match output.status.success() {
        true => Ok(stdout),
        false => Err(stdout + &String::from_utf8_lossy(&output.stderr)),
    }
}

/// Raises this process's limit of open files to `files`; false if the hard limit is lower.
pub fn raise_file_limit(files: u64) -> bool {
    let limit = getrlimit(Resource::Nofile);
    let current = Some(files);
    limit.current.is_none_or(|current| current >= files)
        || setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
}

/// A loopback port for a server that cannot choose its own, restarts, or must stay down. No other
/// test gets the port until this process ends, even while nothing listens on it.
pub fn free_port() -> u16 {
    // A random start avoids the ports of tests that have just ended.
    let start = usize::try_from(RandomState::new().hash_one(()) % u64::from(PORTS.end)).unwrap();
    let mut ports = PORTS.cycle().skip(start).take(PORTS.len());
    let port = ports.find(|port| reserve(*port));
    port.unwrap_or_else(|| panic!("no loopback port in {PORTS:?} is free"))
}

/// An `IP:PORT` with a [`free_port`].
pub fn free_address() -> String {
    format!("127.0.0.26:{}", free_port())
}

/// Locks a TCP port by holding the UDP port of the same number, which the kernel gives to one
/// socket and frees when the process ends.
fn reserve(port: u16) -> bool {
    let Ok(lock) = UdpSocket::bind(("127.0.0.1", port)) else {
        return false;
    };
    let is_free = |host| TcpListener::bind((host, port)).is_ok();
    let is_reserved = is_free("127.0.0.1") && is_free("127.0.0.26");
    if is_reserved {
        std::mem::forget(lock);
    }
    is_reserved
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_port_is_given_out_once_although_nothing_listens_on_it() {
        let ports: HashSet<u16> = (0..200).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 200);
        for port in ports {
            assert!(!reserve(port));
            TcpListener::bind(("127.0.0.1", port)).unwrap();
        }
    }
}
