//! Runs a Spin application as a process, under `kgents up -f` or under Spin.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use tempfile::TempDir;

use crate::http::Client;
use crate::poll::until_started;
use crate::{binary, suite, until};

/// Environment variable that names Spin's binary, as `cargo xtask test --spin`
/// sets it.
pub const SPIN: &str = "KGENTS_SPIN";

/// The runtime of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runtime {
    /// `kgents up -f`.
    Ours,
    /// `spin up -f`, by the path of its binary.
    Spin(PathBuf),
}

/// A running application. Dropping it kills it.
#[derive(Debug)]
pub struct App {
    folder: TempDir,
    child: Child,
    /// Whether the child leads its own process group.
    is_group_leader: bool,
    url: String,
}

impl Runtime {
    /// Finds Spin through [`SPIN`] or on the PATH.
    pub fn spin() -> Option<Self> {
        let named = std::env::var_os(SPIN).map(PathBuf::from);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let found = std::env::split_paths(&path).map(|folder| folder.join("spin"));
        let mut all = named.into_iter().chain(found);
        all.find(|spin| spin.is_file()).map(Self::Spin)
    }

    /// Its name in messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Ours => "our engine",
            Self::Spin(_) => "Spin",
        }
    }
}

impl App {
    /// Starts an application on a free port with these variables, and waits until it serves.
    pub fn start(runtime: &Runtime, manifest: &Path, variables: &[(&str, &str)]) -> Self {
        Self::with(runtime, manifest, variables, &[])
    }

    /// Like `start`, with further arguments.
    pub fn with(
        runtime: &Runtime,
        manifest: &Path,
        variables: &[(&str, &str)],
        args: &[&str],
    ) -> Self {
        Self::in_folder(runtime, manifest, variables, args, None)
    }

    /// Like `with`, with a state folder that outlives the process.
    pub fn in_folder(
        runtime: &Runtime,
        manifest: &Path,
        variables: &[(&str, &str)],
        args: &[&str],
        state: Option<&Path>,
    ) -> Self {
        Self::with_environment(runtime, manifest, variables, args, (state, &[]))
    }

    /// Like `in_folder`, with further environment variables.
    pub fn with_environment(
        runtime: &Runtime,
        manifest: &Path,
        variables: &[(&str, &str)],
        args: &[&str],
        (state, environment): (Option<&Path>, &[(&str, &str)]),
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let has_own_state = state.is_some();
        let state = state.unwrap_or(folder.path());
        let mut command = match runtime {
            Runtime::Ours => kgents_command(state),
            Runtime::Spin(spin) => spin_command(spin, state),
        };
        if !has_own_state {
            command.env(suite::COMPILE_CACHE, suite::compile_cache());
        } else if matches!(runtime, Runtime::Spin(_)) {
            // Spin caches compiled code there, and would otherwise never start cold.
            command.env("XDG_CACHE_HOME", state.join("cache"));
        }
        if !args.contains(&"--listen") {
            let port = match runtime {
                Runtime::Ours => 0,
                // Spin does not accept port 0.
                Runtime::Spin(_) => crate::process::free_port(),
            };
            command.args(["--listen", &format!("127.0.0.1:{port}")]);
        }
        // A developer's `.env` in the checkout must not reach the application.
        command.current_dir(folder.path());
        command.envs(environment.iter().copied());
        command.arg("-f").arg(manifest).args(args);
        for (name, value) in variables {
            let name = format!("SPIN_VARIABLE_{}", name.to_uppercase());
            command.env(name, value);
        }
        let stdout = folder.path().join("out");
        let stderr = folder.path().join("log");
        command.stdout(File::create(&stdout).unwrap());
        command.stderr(File::create(stderr).unwrap());
        command.stdin(Stdio::null());
        let child = command.spawn().unwrap();
        let mut app = Self {
            folder,
            child,
            is_group_leader: matches!(runtime, Runtime::Spin(_)),
            url: String::new(),
        };
        app.url = until_started("the application to listen", || {
            let exit_status = app.child.try_wait().unwrap();
            assert_eq!(exit_status, None, "{}", app.log());
            address(&fs::read_to_string(&stdout).unwrap())
        });
        app
    }

    /// Its base URL, `http://host:port`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, such as SIGSTOP.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// A client with an optional token.
    pub fn client(&self, token: Option<&str>) -> Client {
        Client::new(&self.url, token)
    }

    /// Its log so far.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.folder.path().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Stops it gracefully, and asserts a clean exit.
    pub fn stop(mut self) {
        let pid = Pid::from_child(&self.child);
        if self.is_group_leader {
            kill_process_group(pid, Signal::TERM).unwrap();
        } else {
            kill_process(pid, Signal::TERM).unwrap();
        }
        let status = until("the application to end", || self.child.try_wait().unwrap());
        assert!(status.success(), "{status}: {}", self.log());
    }
}

fn kgents_command(folder: &Path) -> Command {
    let mut command = Command::new(binary());
    command.args(["up", "--output", "json"]);
    command.arg("--data").arg(folder.join("data"));
    command
}

fn spin_command(spin: &Path, folder: &Path) -> Command {
    let mut command = Command::new(spin);
    command.arg("up");
    command.arg("--state-dir").arg(folder.join("state"));
    // `spin up` serves from a child, `spin trigger`, which outlives it unless both are killed.
    command.process_group(0);
    command
}

/// The listening URL from our JSON or from Spin's log, once it is printed.
fn address(stdout: &str) -> Option<String> {
    for line in stdout.lines() {
        if let Ok(value) = serde_json::from_str::<Value>(line) {
            return value["listen"].as_str().map(str::to_owned);
        }
        if let Some(url) = line.trim().strip_prefix("Serving ") {
            return Some(url.trim_end_matches('/').to_owned());
        }
    }
    None
}

impl Drop for App {
    fn drop(&mut self) {
        if self.is_group_leader {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("the application's log is\n{}", self.log());
        }
    }
}
