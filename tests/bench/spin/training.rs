//! The Spin gateway's part of the training run for profile-guided optimisation.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::process::{Killed, run};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::agent::SHORT_MODEL;
use crate::load::{Load, StopCondition, Target};
use crate::mesh::Mesh;
use crate::sidecars::CONNECTIONS;

/// Sends calls and model streams to `mesh`, through the gateway that its binary embeds.
pub async fn train(mesh: &Mesh, work: &Path) -> Result<()> {
    let kgents = || {
        let mut command = Command::new(mesh.binary());
        command.current_dir(work).args(["--data", "gateway"]);
        command
    };
    run(kgents().args(["app", "export", "suite"])).map_err(anyhow::Error::msg)?;
    let nucleus = format!("http://{}", mesh.authority);
    let gateway = kgents()
        .args(["up", "-f", "suite", "--component-id", "gateway"])
        .args(["--listen", "127.0.0.1:0", "--output", "json"])
        .env("SPIN_VARIABLE_NUCLEUS_URL", nucleus)
        .env("SPIN_VARIABLE_GATEWAY_TOKEN", mesh.gateway_token()?)
        .stdout(Stdio::piped())
        .spawn();
    let mut gateway = Killed(gateway.context("cannot start the gateway")?);
    let mut line = String::new();
    BufReader::new(gateway.0.stdout.as_mut().context("no output")?).read_line(&mut line)?;
    let serving: Value = serde_json::from_str(&line).context("the gateway did not start")?;
    let url = serving.get("listen").and_then(Value::as_str);
    let at = url
        .and_then(|url| url.strip_prefix("http://"))
        .context("the gateway printed no address")?;

    let token = mesh.token()?;
    for (target, requests) in [
        (Target::message(at, "/agents/plain", Some(&token)), 15_000),
        (Target::completion(at, &token, SHORT_MODEL, 1), 2_000),
    ] {
        let mut load = Load::open(&target, CONNECTIONS).await?;
        load.run(StopCondition::Requests(requests)).await?;
    }
    // An instrumented program writes its profile only when it stops gracefully.
    kill_process(Pid::from_child(&gateway.0), Signal::TERM)?;
    let status = gateway.0.wait()?;
    ensure!(status.success(), "the gateway ended with {status}");
    Ok(())
}
