//! A `kgents-sidecar` process.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{Client, Mesh, binary, components, until};

/// A sidecar process with its own temporary folder. Dropping it kills it.
#[derive(Debug)]
pub struct Sidecar {
    folder: TempDir,
    arguments: Vec<String>,
    /// The environment of its next start.
    pub env: Vec<(String, String)>,
    /// The `kgents` of another release, whose sidecar starts next. At first it is the mesh's.
    pub release: Option<PathBuf>,
    child: Option<Child>,
    announced: Vec<String>,
}

impl Sidecar {
    /// Joins `mesh` as `agent`. With an upstream, it waits until the agent is registered.
    pub fn join(mesh: &Mesh, agent: &str, upstream: Option<&str>) -> Self {
        Self::join_with(mesh, agent, upstream, &[])
    }

    /// Like [`Sidecar::join`], with other values of flags such as `--server`.
    pub fn join_with(
        mesh: &Mesh,
        agent: &str,
        upstream: Option<&str>,
        flags: &[(&str, &str)],
    ) -> Self {
        let token = mesh.cli(&["identity", "join", agent]).ended(0).stdout;
        let mut arguments = vec!["--join", token.trim()];
        arguments.extend(upstream.iter().flat_map(|url| ["--upstream", url]));
        let mut sidecar = Self::new(mesh, &arguments);
        for (flag, value) in flags {
            sidecar.set_argument(flag, value);
        }
        sidecar.up();
        if upstream.is_some() {
            until("the agent's registration", || {
                (mesh.cli(&["agents", "show", agent]).code == 0).then_some(())
            });
        }
        sidecar
    }

    /// Configures a sidecar without starting it.
    pub fn new(mesh: &Mesh, arguments: &[&str]) -> Self {
        let common = [
            "--server",
            mesh.nucleus_url(),
            "--listen",
            "127.0.0.1:0",
            "--inbound",
            "127.0.0.1:0",
        ];
        Self {
            folder: tempfile::tempdir().unwrap(),
            arguments: common
                .iter()
                .chain(arguments)
                .map(|word| (*word).to_owned())
                .collect(),
            env: Vec::new(),
            release: mesh.release(),
            child: None,
            announced: Vec::new(),
        }
    }

    /// Starts it, and waits until it is ready.
    pub fn up(&mut self) {
        assert!(self.try_up(), "{}", self.log());
    }

    /// Starts it without waiting.
    pub fn start(&mut self) {
        let out = self.folder.path().join("out");
        let log = self.folder.path().join("log");
        let (kgents, deciders) = match &self.release {
            Some(kgents) => (kgents.clone(), kgents.with_file_name("components")),
            None => (binary(), deciders()),
        };
        let mut command = Command::new(kgents.with_file_name("kgents-sidecar"));
        command
            .args(&self.arguments)
            .envs(self.env.clone())
            .arg("--deciders")
            .arg(deciders)
            .arg("--data")
            .arg(self.data());
        command
            .stdin(Stdio::null())
            .stdout(File::create(&out).unwrap());
        command.stderr(File::options().create(true).append(true).open(log).unwrap());
        self.child = Some(command.spawn().unwrap());
    }

    /// Like [`Sidecar::up`], but returns false if the process exits.
    pub fn try_up(&mut self) -> bool {
        self.start();
        let out = self.folder.path().join("out");
        let child = self.child.as_mut().unwrap();
        let announced = until("a sidecar to start or exit", || {
            let text = fs::read_to_string(&out).unwrap();
            let is_complete = text.ends_with('\n');
            (is_complete || child.try_wait().unwrap().is_some()).then_some(text)
        });
        self.announced = announced.split_whitespace().map(str::to_owned).collect();
        !self.announced.is_empty()
    }

    fn announced(&self, after: &str) -> &str {
        let mut words = self.announced.iter().skip_while(|word| *word != after);
        words.nth(1).unwrap()
    }

    /// Its id.
    pub fn id(&self) -> &str {
        self.announced("sidecar")
    }

    /// The URL at which its agent calls the mesh.
    pub fn url(&self) -> &str {
        self.announced("on")
    }

    /// A client that calls the mesh through this sidecar, as its agent.
    pub fn client(&self) -> Client {
        Client::new(self.url(), None)
    }

    /// `HOST:PORT` of its mutual TLS listener.
    pub fn inbound(&self) -> &str {
        self.announced("inbound")
    }

    /// Its data folder.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// What it wrote to standard error.
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// Stops it with SIGTERM, and waits for a clean exit.
    pub fn stop(&mut self) {
        let mut child = self.child.take().unwrap();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert!(child.wait().unwrap().success(), "{}", self.log());
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), Signal::TERM).unwrap();
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), Signal::HUP).unwrap();
    }

    /// Changes the value of a flag, for its next start.
    pub fn set_argument(&mut self, flag: &str, value: &str) {
        let at = self.arguments.iter().position(|word| word == flag).unwrap();
        value.clone_into(&mut self.arguments[at + 1]);
    }

    /// Suspends or resumes it.
    pub fn freeze(&self, is_frozen: bool) {
        let signal = if is_frozen {
            Signal::STOP
        } else {
            Signal::CONT
        };
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    /// Waits until it exits by itself.
    pub fn exited(&mut self) -> ExitStatus {
        let child = self.child.as_mut().unwrap();
        until("a sidecar to exit", || child.try_wait().unwrap())
    }

    /// Kills it.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("the log of a sidecar:\n{}", self.log());
        }
    }
}

/// The folder with the sidecar's precompiled deciders: `KGENTS_TEST_DECIDERS`, else the built components.
fn deciders() -> PathBuf {
    std::env::var_os("KGENTS_TEST_DECIDERS").map_or_else(components, PathBuf::from)
}
