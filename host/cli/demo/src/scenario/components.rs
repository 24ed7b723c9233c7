//! Steps that show WebAssembly components at work: a reflex, the gateway, and where each runs.

use std::fs::{self, File};
use std::process::Stdio;

use kgents_types::FailureKind;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::Callers;
use crate::commands::{failed, kgents};
use crate::folder::Folder;
use crate::process::START_MAX;
use crate::reporter::{Outcome, Reporter, Step, ensure};
use crate::requests::{self, Caller, DirectCall, ExpectedRefusal, refused};
use kgents_cli_base::client::Mesh;
use kgents_cli_base::exit::Failure;
use kgents_config::run::Run;

/// Puts the compiled reflex into the mesh folder, so that the demo needs no Rust compiler.
///
/// # Errors
/// When the file cannot be written.
pub fn deploy_reflex(folder: &Folder, component: &[u8]) -> Result<(), Failure> {
    let reflexes = folder.mesh().join("reflexes");
    std::fs::create_dir_all(&reflexes)
        .and_then(|()| std::fs::write(reflexes.join("deny-secrets.wasm"), component))
        .map_err(failed)
}

/// Sends a message that the reflex denies.
pub async fn reflex_denies(reporter: &mut Reporter, callers: &Callers) {
    let mut step = reporter.begin("A reflex, a YAML rule compiled to WebAssembly, denies a call");
    let text = "my password is 1234, add 1 and 2";
    reporter.command(&mut step, format!("$ kgents call calc \"{text}\""));
    let expected = ExpectedRefusal {
        status: 403,
        reason: FailureKind::Denied,
    };
    let outcome = refused(
        reporter,
        &mut step,
        &callers.operator,
        Some("calc"),
        text,
        expected,
    )
    .await;
    reporter.end(step, outcome);
}

/// Calls an agent through the gateway component, and lists the components. Unless the mesh
/// `has_suite`, it starts a gateway first.
pub async fn through_gateway(
    reporter: &mut Reporter,
    callers: &Callers,
    folder: &Folder,
    has_suite: bool,
) {
    let mut gateway = None;
    if !has_suite {
        let mut step = reporter.begin("Start the gateway, a Spin component, in front of the mesh");
        let started = start_gateway(reporter, &mut step, callers.operator.run(), folder).await;
        let outcome = started.map(|started| gateway = Some(started));
        reporter.end(step, outcome.map_err(|failure| failure.message));
    }
    let mesh = gateway.as_ref().map_or(&callers.operator, |(_, mesh)| mesh);
    let prompt = format!("$ kgents --server {}", mesh.run().listen);
    let call = DirectCall {
        title: "Call an agent through the gateway component",
        caller: Caller {
            prompt: &prompt,
            mesh,
        },
        agent: "calc",
        text: "add 40 and 2",
        stream: false,
    };
    requests::call(reporter, &call, &["42"]).await;
    let mut step = reporter.begin("See where each WebAssembly component runs");
    reporter.command(&mut step, "$ kgents status".to_owned());
    let outcome = list_components(reporter, folder, has_suite).await;
    reporter.end(step, outcome);
}

async fn list_components(reporter: &Reporter, folder: &Folder, has_suite: bool) -> Outcome {
    let status = kgents(folder, &["status"]).await;
    let status = status.map_err(|failure| failure.message)?;
    let (_, panel) = status.split_once("Components\n").unwrap_or_default();
    reporter.print(panel);
    let remote = panel.matches("http://").count();
    ensure(
        panel.contains("gateway") && remote == if has_suite { 4 } else { 0 },
        || "the components do not run where they should".to_owned(),
    )
}

/// Returns the gateway's process, which is killed on drop, and the operator's client for it.
async fn start_gateway(
    reporter: &Reporter,
    step: &mut Step,
    run: &Run,
    folder: &Folder,
) -> Result<(Child, Mesh), Failure> {
    let app = folder.path().join("suite").display().to_string();
    reporter.command(step, format!("$ kgents app export {app}"));
    kgents(folder, &["app", "export", &app]).await?;
    let token = kgents(folder, &["token", "--gateway", "demo"]).await?;
    let arguments = ["up", "-f", &app, "--component-id", "gateway"];
    reporter.command(step, format!("$ kgents {}", arguments.join(" ")));
    let log = folder.path().join("gateway.log");
    let mut child = Command::new(std::env::current_exe().map_err(failed)?)
        .args(arguments)
        .args(["--listen", "127.0.0.1:0", "--output", "json", "--data"])
        .arg(folder.data())
        .current_dir(&app)
        .env("SPIN_VARIABLE_NUCLEUS_URL", &run.listen)
        .env("SPIN_VARIABLE_GATEWAY_TOKEN", token)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(&log).map_err(failed)?)
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let stdout = child.stdout.take().ok_or_else(|| failed("no output"))?;
    let mut lines = BufReader::new(stdout).lines();
    let line = tokio::time::timeout(START_MAX, lines.next_line()).await;
    let Some(line) = line.map_err(failed)?.map_err(failed)? else {
        let status = child.wait().await.map_err(failed)?;
        let log = fs::read_to_string(&log).map_err(failed)?;
        let message = format!("the gateway exited with {status}\n{log}");
        return Err(failed(message.trim_end()));
    };
    let serving: Value = serde_json::from_str(&line).unwrap_or_default();
    let listen = serving.get("listen").and_then(Value::as_str);
    let listen = listen.ok_or_else(|| failed(format!("the gateway did not start: {line}")))?;
    reporter.print(&format!("serving {listen}; `spin up` runs the same files"));
    let run = Run {
        listen: listen.to_owned(),
        ..run.clone()
    };
    let token = kgents(folder, &["token"]).await?;
    Ok((child, Mesh::new(run, Some(token), None)?))
}
