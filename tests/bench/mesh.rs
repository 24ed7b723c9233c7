//! Runs the `kgents` binary for benchmarks, as an operator would.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The file in the work folder that receives the mesh's stderr.
const LOG: &str = "mesh.log";

/// A mesh folder and a data folder, for one mesh at a time.
#[derive(Clone)]
pub struct MeshFolders {
    binary: PathBuf,
    work: PathBuf,
}

/// A running mesh, killed on drop.
pub struct Mesh {
    child: Child,
    folders: MeshFolders,
    /// Where callers connect, `127.0.0.1:PORT`.
    pub authority: String,
    /// Time from spawning to listening.
    pub listening_after: Duration,
}

impl MeshFolders {
    /// Runs `kgents init` below `work`.
    pub fn new(work: &Path) -> Result<Self> {
        Self::of(&binary()?, work)
    }

    /// Like [`Self::new`], for a mesh that runs from another `binary`.
    pub fn of(binary: &Path, work: &Path) -> Result<Self> {
        std::fs::create_dir_all(work)?;
        let folders = Self {
            binary: binary.to_owned(),
            work: work.to_owned(),
        };
        run(folders
            .kgents()
            .args(["init", "--no-encoder"])
            .arg(folders.folder()))?;
        Ok(folders)
    }

    /// The mesh folder.
    pub fn folder(&self) -> PathBuf {
        self.work.join("mesh")
    }

    /// Lets an agent make calls of its own, without a user to act for.
    pub fn let_act_alone(&self, agent: &str) -> Result<()> {
        let policy = format!(
            r#"permit (principal == Agent::"{agent}", action == Action::"act-alone", resource);"#
        );
        let file = self
            .folder()
            .join(format!("policies/{agent}-acts-alone.cedar"));
        Ok(std::fs::write(file, policy)?)
    }

    /// A `kgents` command that uses this data folder.
    fn kgents(&self) -> Command {
        self.kgents_with(&[])
    }

    fn kgents_with(&self, launcher: &[String]) -> Command {
        let mut command = launch(launcher, &self.binary);
        command
            .current_dir(&self.work)
            .stdin(Stdio::null())
            .env("KGENTS_DATA", self.work.join("data"));
        command
    }

    /// Issues a token for an hour. No mesh needs to run.
    pub fn token(&self) -> Result<String> {
        let mut command = self.kgents();
        run(command.args(["token", "--ttl", "1h"]))
    }

    /// Starts the mesh and waits until it listens. An error includes its log.
    pub fn up(self) -> Result<Mesh> {
        self.up_with(&[])
    }

    /// Like [`Self::up`], with a launcher as in [`launch`].
    pub fn up_with(self, launcher: &[String]) -> Result<Mesh> {
        let log = self.work.join(LOG);
        let mut command = self.kgents_with(launcher);
        command
            .arg("up")
            .arg(self.folder())
            .args(["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .args(["--output", "json"])
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?);
        let began = Instant::now();
        let mut child = command.spawn().context("cannot start the mesh")?;
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        let listening_after = began.elapsed();
        let run = serde_json::from_str::<Value>(&line).ok();
        let listen = run.as_ref().and_then(|run| run.get("listen"));
        let authority = listen
            .and_then(Value::as_str)
            .and_then(|url| url.strip_prefix("http://"));
        let Some(authority) = authority.map(str::to_owned) else {
            let _ = child.kill();
            let _ = child.wait();
            let stderr = std::fs::read_to_string(&log).unwrap_or_default();
            bail!("the mesh did not come up: {line}{stderr}");
        };
        Ok(Mesh {
            child,
            folders: self,
            authority,
            listening_after,
        })
    }
}

impl Mesh {
    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The program that it runs from.
    pub fn binary(&self) -> &Path {
        &self.folders.binary
    }

    /// Issues a caller's token.
    pub fn token(&self) -> Result<String> {
        self.folders.token()
    }

    /// Issues a gateway's token.
    pub fn gateway_token(&self) -> Result<String> {
        let mut command = self.folders.kgents();
        run(command.args(["token", "--gateway", "measured", "--ttl", "1h"]))
    }

    /// Issues a token with which a sidecar joins as `agent`.
    pub fn join_token(&self, agent: &str) -> Result<String> {
        run(self.folders.kgents().args(["identity", "join", agent]))
    }

    /// Registers an agent by its card and lets everyone use it.
    pub fn add(&self, name: &str, card: &str) -> Result<()> {
        let file = self.folders.work.join(format!("{name}.json"));
        std::fs::write(&file, card)?;
        let mut command = self.folders.kgents();
        command.args(["agents", "add"]).arg(&file);
        run(command.args(["--name", name, "--allow", "everyone"]))?;
        Ok(())
    }

    /// Registers an MCP server by its URL and lets everyone use it.
    pub fn add_mcp(&self, name: &str, url: &str) -> Result<()> {
        let mut command = self.folders.kgents();
        command.args(["agents", "add", "--mcp", url]);
        run(command.args(["--name", name, "--allow", "everyone"]))?;
        Ok(())
    }

    /// Stops the mesh gracefully and returns its folders.
    pub fn stop(self) -> Result<MeshFolders> {
        self.end(Signal::TERM)
    }

    /// Kills the mesh and returns its folders.
    pub fn kill(self) -> Result<MeshFolders> {
        self.end(Signal::KILL)
    }

    fn end(mut self, signal: Signal) -> Result<MeshFolders> {
        kill_process(Pid::from_child(&self.child), signal).context("cannot stop the mesh")?;
        let status = self.child.wait()?;
        ensure!(
            status.success() || signal == Signal::KILL,
            "the mesh ended with {status}"
        );
        Ok(self.folders.clone())
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        // After `wait` this does nothing.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The `kgents` binary to measure.
pub fn binary() -> Result<PathBuf> {
    let binary = kgents_tests::binary();
    ensure!(
        binary.is_file(),
        "`{}` is missing; run `cargo xtask build`",
        binary.display()
    );
    Ok(binary)
}

/// A command for `program`. A `launcher`, unless empty, is a command line that executes it in the
/// same process.
pub fn launch(launcher: &[String], program: &Path) -> Command {
    let Some((first, arguments)) = launcher.split_first() else {
        return Command::new(program);
    };
    let mut command = Command::new(first);
    command.args(arguments).arg(program);
    command
}

/// Runs a command and returns its standard output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {stderr}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
