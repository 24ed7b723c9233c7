//! Mistakes that users make. Each area has a table of them, and one working deployment. A mistake
//! breaks that; the error or `kgents why` must name the cause, and the advice must mend it.
//!
//! The messages are in docs/reference/messages.md. `KGENTS_WRITE_DOCS=1` rewrites its tables.

mod agents;
mod budgets;
mod kubernetes;
mod logins;
mod models;
mod page;
mod policies;
mod programs;
mod rules;
mod sidecars;
mod symptom;
mod tls;

use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use kgents_tests::process::Killed;
use kgents_tests::{Agent, Mesh, binary, until};
use serde_json::{Value, json};

use symptom::{Outcome, Symptom};

/// How long a change may take to apply. A rule is compiled in that time.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The deployment that the mistakes of an area share.
trait World {
    fn mesh(&self) -> &Mesh;

    /// Plays whatever a running command waits for, such as a browser. `output` is the command's so far.
    fn meanwhile(&mut self, _output: &str) {}
}

impl World for Mesh {
    fn mesh(&self) -> &Mesh {
        self
    }
}

struct Mistake<W> {
    /// Its name on the page.
    title: &'static str,
    stage: fn(&mut W),
    /// What the user does. It fails once the mistake applies, and succeeds after the fix.
    attempt: fn(&mut W) -> Outcome,
    /// The words with which the error or `why` must name the cause.
    names: &'static [&'static str],
    fix: Fix<W>,
}

enum Fix<W> {
    /// The advice has a command that begins like this. Running it is all that it takes.
    Run(&'static str),
    /// The same, but the user then needs the command's output, such as a new key.
    RunAndUse(&'static str, fn(&mut W, &str)),
    /// The advice has these words, and this is what they describe. Its command, if any, runs afterwards.
    Edit(&'static str, fn(&mut W)),
}

/// Stages and mends each mistake in turn, and compares the messages with the page's section.
fn check<W: World>(section: &str, mut world: W, mistakes: &[Mistake<W>]) {
    let mut rows = Vec::new();
    let mut faults = Vec::new();
    for mistake in mistakes {
        match mistake.play(&mut world) {
            Ok(row) => rows.push(row),
            Err(fault) => faults.push(format!("{}: {fault}", mistake.title)),
        }
    }
    if page::is_rewritten() {
        page::write(section, &rows);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    page::compare(section, &rows);
}

impl<W: World> Mistake<W> {
    fn play(&self, world: &mut W) -> Result<page::Row, String> {
        (self.stage)(world);
        // A file applies a moment after it is written.
        let symptom = retry(|| match (self.attempt)(world) {
            Ok(()) => Err("the attempt succeeds".to_owned()),
            Err(symptom) => Ok(symptom),
        })?;
        // A sidecar ships its event a moment after the call.
        let symptom = retry(|| symptom.clone().explained(world.mesh()))?;

        let mended = self.mend(world, &symptom);
        if let Some(missing) = self.names.iter().find(|it| !symptom.text.contains(**it)) {
            return Err(format!("`{missing}` is not named in: {}", symptom.text));
        }
        mended?;
        Ok(page::Row::new(self.title, &symptom, world.mesh()))
    }

    /// Follows the advice. An edit is made even if it is not advised, so that later mistakes can run.
    fn mend(&self, world: &mut W, symptom: &Symptom) -> Result<(), String> {
        let command = symptom.command.as_deref();
        let expected = |start: &str| {
            let found = command.filter(|command| command.starts_with(start));
            found.ok_or_else(|| format!("no `{start}` is suggested in: {}", symptom.advice))
        };
        match self.fix {
            Fix::Run(start) => drop(run(world, expected(start)?)?),
            Fix::RunAndUse(start, apply) => {
                let output = run(world, expected(start)?)?;
                apply(world, output.trim());
            }
            Fix::Edit(_, edit) => {
                edit(world);
                if let Some(command) = command {
                    retry(|| run(world, command))?;
                }
            }
        }
        retry(|| (self.attempt)(world).map_err(|it| format!("it still fails: {}", it.text)))?;
        match self.fix {
            Fix::Edit(words, _) if !symptom.advice.contains(words) => {
                Err(format!("`{words}` is not advised in: {}", symptom.advice))
            }
            _ => Ok(()),
        }
    }
}

/// Polls until the closure succeeds. After [`TIMEOUT`] it returns the last error.
fn retry<T>(mut poll: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let start = Instant::now();
    loop {
        match poll() {
            Err(_) if start.elapsed() < TIMEOUT => thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

/// Runs a line as the operator would paste it into a shell, and returns its standard output.
fn run(world: &mut impl World, line: &str) -> Result<String, String> {
    let mesh = world.mesh();
    let bin = tempfile::tempdir().unwrap();
    symlink(binary(), bin.path().join("kgents")).unwrap();
    // No command may start a real browser.
    for opener in ["xdg-open", "open"] {
        symlink("/usr/bin/true", bin.path().join(opener)).unwrap();
    }
    let mut shell = Command::new("sh");
    for (name, value) in mesh.command().get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let path = format!("{}:{}", bin.path().display(), env::var("PATH").unwrap());
    let stdout = bin.path().join("stdout");
    let stderr = bin.path().join("stderr");
    shell
        .args(["-c", &format!("exec {line} >\"$0\"")])
        .arg(&stdout)
        .current_dir(mesh.scratch())
        .env("KGENTS_DATA", mesh.data())
        .env("PATH", path);
    let mut running = Killed::start(&mut shell, &stderr);
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let status = until(line, || {
        world.meanwhile(&read(&stderr));
        running.0.try_wait().unwrap()
    });
    if status.success() {
        Ok(read(&stdout))
    } else {
        Err(format!(
            "`{line}` fails: {}{}",
            read(&stdout),
            read(&stderr)
        ))
    }
}

/// Writes `agents/NAME.yaml`.
fn write_card(mesh: &Mesh, name: &str, mut spec: Value) {
    spec["description"] = json!("Files and approves expense reports");
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": name }, "spec": spec,
    });
    mesh.write(&format!("agents/{name}.yaml"), &card.to_string());
}

/// Deletes a file of the mesh folder.
fn remove(mesh: &Mesh, path: &str) {
    fs::remove_file(mesh.dir().join(path)).unwrap();
}

/// Writes mesh.yaml, which applies only after a restart.
fn reconfigure(mesh: &mut Mesh, settings: &Value) {
    mesh.write("mesh.yaml", &settings.to_string());
    mesh.restart();
}

/// Writes a card that makes this mock the agent `expenses`.
fn register(mesh: &Mesh, agent: &Agent) {
    let url = format!("http://{}/rpc", agent.address());
    write_card(mesh, "expenses", json!({ "interfaces": [{ "url": url }] }));
}
