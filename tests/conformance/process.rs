//! Runs third-party programs with a timeout and stops them by process id.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kgents_tests::process::free_port;
use serde_json::Value;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a server to listen.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A server process, killed on drop.
pub struct Server {
    child: Child,
    /// The server's URL.
    pub url: String,
}

impl Server {
    /// Starts a program that prints `{"url": …}` once it listens. An error includes the end of its
    /// log.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let mut child = command
            // It exits when stdin closes, even if this program is killed.
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(log)?)
            .spawn()
            .with_context(|| format!("cannot start {command:?}"))?;
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        let report: Option<Value> = serde_json::from_str(&line).ok();
        let url = report
            .as_ref()
            .and_then(|report| report.get("url")?.as_str());
        let mut server = Self {
            child,
            url: url.unwrap_or_default().to_owned(),
        };
        if server.url.is_empty() {
            server.end();
            bail!("the server did not print its URL:\n{line}{}", tail(log));
        }
        Ok(server)
    }

    /// Starts a program that listens on `$PORT` and serves at `path`. An error includes the end of
    /// its log.
    pub fn at_port(command: &mut Command, path: &str, log: &Path) -> Result<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let child = logged(command.env("PORT", address.port().to_string()), log)?;
        let url = format!("http://{address}{path}");
        let mut server = Self { child, url };
        let began = Instant::now();
        while TcpStream::connect(address).is_err() {
            let is_starting = server.child.try_wait()?.is_none() && began.elapsed() < START_TIMEOUT;
            ensure!(
                is_starting,
                "the server did not start listening:\n{}",
                tail(log)
            );
            thread::sleep(POLL_INTERVAL);
        }
        Ok(server)
    }

    fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs a program with its output in `log`, and kills it after `limit`.
pub fn run(command: &mut Command, log: &Path, limit: Duration) -> Result<ExitStatus> {
    let mut child = logged(command, log)?;
    let began = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if began.elapsed() > limit {
            child.kill()?;
            child.wait()?;
            bail!("timed out after {} s:\n{}", limit.as_secs(), tail(log));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn logged(command: &mut Command, log: &Path) -> Result<Child> {
    let out = File::create(log)?;
    command
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out)
        .spawn()
        .with_context(|| format!("cannot start {command:?}"))
}

/// The commit of a checkout.
pub fn revision(folder: &Path) -> Result<String> {
    let mut git = Command::new("git");
    git.arg("-C")
        .arg(folder)
        .args(["rev-parse", "--short=7", "HEAD"]);
    let output = git.output().context("cannot start git")?;
    ensure!(
        output.status.success(),
        "{} is not a git checkout",
        folder.display()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The last lines of a log.
pub fn tail(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().rev().take(20).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}
