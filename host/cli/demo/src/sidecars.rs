//! `kgents demo --sidecars`: two agents call each other over mutual TLS, with and without the
//! nucleus.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::Arc;

use kgents_client::{Client, Message, MessageId};
use kgents_types::error_chain;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::agents::{Agent, AgentServer, Calc, TextStats, open};
use super::commands::{CONVERGE_TIMEOUT, eventually, failed, kgents};
use super::folder::Folder;
use super::process::MeshProcess;
use super::reporter::{Outcome, Reporter, Step, ensure};
use super::scenario::RunInfo;
use kgents_cli_base::Context;
use kgents_cli_base::audit;
use kgents_cli_base::clock;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::content_of;
use kgents_config::templates;

const POLICY: &str = "@id(\"agents\")\n\
    permit (principal is Agent, action in [Action::\"use\", Action::\"act-alone\"], resource);\n";
const CALLS_WITHOUT_NUCLEUS: usize = 100;

/// An agent and its sidecar, which is killed when this is dropped.
struct MeshedAgent {
    name: &'static str,
    /// The question that the other agent sends to this one.
    question: &'static str,
    client: Client,
    _sidecar: Child,
    _agent: AgentServer,
}

/// Runs the demo.
///
/// # Errors
/// When a process does not start. Other failures are recorded in the steps.
pub async fn run(
    reporter: &mut Reporter,
    facts: &mut RunInfo,
    mesh: &mut MeshProcess,
    context: &Context,
    folder: &Folder,
) -> Result<(), Failure> {
    let mut step = reporter.begin("Start the nucleus, and a sidecar for each of two agents");
    templates::put(&folder.mesh().join("policies/agents.cedar"), POLICY)
        .map_err(|error| failed(error_chain(&error)))?;
    let run = mesh.listening().await?;
    let meshed = [
        MeshedAgent::start(
            Arc::new(Calc),
            "add 12 and 30",
            &run.listen,
            folder,
            reporter,
            &mut step,
        )
        .await?,
        MeshedAgent::start(
            Arc::new(TextStats),
            "count the words in: to be or not to be",
            &run.listen,
            folder,
            reporter,
            &mut step,
        )
        .await?,
    ];
    let [calc, stats] = &meshed;
    let pairs = [(stats, calc), (calc, stats)];
    let ready = eventually(async || {
        for (from, to) in pairs {
            from.call(to).await?;
        }
        Ok(())
    });
    reporter.end(step, ready.await);

    let mut events = Vec::new();
    let step = reporter.begin("The agents call each other over mutual TLS");
    let outcome = exchange(reporter, &pairs, pairs.len(), &mut events).await;
    reporter.end(step, outcome);

    let step = reporter.begin("Stop the nucleus: calls continue within the sidecars' leases");
    mesh.stop().await?;
    let outcome = exchange(reporter, &pairs, CALLS_WITHOUT_NUCLEUS, &mut events).await;
    reporter.end(step, outcome);

    let mut step =
        reporter.begin("Restart the nucleus: every call is in its audit trail exactly once");
    let listen = run
        .listen
        .trim_start_matches("http://")
        .parse()
        .map_err(failed)?;
    *mesh = MeshProcess::start(folder, &listen)?;
    facts.mesh = Some(mesh.listening().await?);
    let outcome = eventually(async || in_trail(context, &events)).await;
    reporter.command(&mut step, "$ kgents sidecars list".to_owned());
    reporter.print(&kgents(folder, &["sidecars", "list"]).await?);
    reporter.end(step, outcome);
    drop(meshed);
    mesh.stop().await
}

impl MeshedAgent {
    async fn start(
        agent: Arc<dyn Agent>,
        question: &'static str,
        server: &str,
        folder: &Folder,
        reporter: &Reporter,
        step: &mut Step,
    ) -> Result<Self, Failure> {
        let name = agent.name();
        let agent = open(agent).await.map_err(failed)?;
        let upstream = agent.card_url().replace("/.well-known/agent-card.json", "");
        let arguments = [
            "sidecar",
            "--agent",
            name,
            "--upstream",
            &upstream,
            "--server",
            server,
        ];
        reporter.command(
            step,
            format!(
                "$ kgents {} --join $(kgents identity join {name})",
                arguments.join(" ")
            ),
        );
        let log =
            std::fs::File::create(folder.path().join(format!("{name}.log"))).map_err(failed)?;
        let mut sidecar = Command::new(std::env::current_exe().map_err(failed)?);
        sidecar.args(arguments).args([
            "--listen",
            "127.0.0.1:0",
            "--inbound",
            "127.0.0.1:0",
            "--output",
            "json",
        ]);
        sidecar.arg("--data").arg(folder.path().join(name));
        sidecar.env(
            "KGENTS_JOIN",
            kgents(folder, &["identity", "join", name]).await?,
        );
        let mut sidecar = sidecar
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        let mut line = String::new();
        if let Some(stdout) = sidecar.stdout.take() {
            let mut stdout = BufReader::new(stdout);
            let _ = tokio::time::timeout(CONVERGE_TIMEOUT, stdout.read_line(&mut line)).await;
        }
        let listening: Value = serde_json::from_str(&line).unwrap_or_default();
        let text = |key| {
            listening
                .get(key)
                .and_then(Value::as_str)
                .ok_or_else(|| failed(format!("the sidecar did not start: {line}")))
        };
        reporter.print(&format!(
            "{} accepts calls at {}",
            text("svid")?,
            text("inbound")?
        ));
        Ok(Self {
            name,
            question,
            client: Client::new(text("listen")?)?,
            _sidecar: sidecar,
            _agent: agent,
        })
    }

    /// Calls `other` through this agent's sidecar. Returns the audit event's name and the answer.
    async fn call(&self, other: &Self) -> Result<(String, String), String> {
        let id = MessageId::new(clock::now_ms(), std::process::id(), 0);
        let message = Message {
            text: other.question,
            data: None,
            reply_to: None,
            id,
            stream: false,
        };
        let answer = self
            .client
            .send(Some(other.name), &message)
            .await
            .map_err(|error| error_chain(&error))?;
        Ok((
            answer.head.event.unwrap_or_default(),
            content_of(&answer.result).text,
        ))
    }
}

/// Makes `count` calls, in both directions.
async fn exchange(
    reporter: &Reporter,
    pairs: &[(&MeshedAgent, &MeshedAgent)],
    count: usize,
    events: &mut Vec<String>,
) -> Outcome {
    for (number, (from, to)) in pairs.iter().cycle().take(count).enumerate() {
        let (event, answer) = from.call(to).await?;
        events.push(event);
        if number < pairs.len() {
            reporter.print(&format!(
                "{} asks {}: {}\n  {}",
                from.name,
                to.name,
                to.question,
                kgents_cli_base::output::one_line(&answer)
            ));
        }
    }
    reporter.print(&format!("{count} of {count} calls answered"));
    Ok(())
}

fn in_trail(context: &Context, events: &[String]) -> Outcome {
    let mut latest = audit::Latest::new(usize::MAX);
    latest
        .read(&audit::dir(&context.data_dir))
        .map_err(|error| error_chain(&error))?;
    let entries = latest.take();
    let events = events.iter().map(String::as_str).collect::<BTreeSet<_>>();
    let found = entries
        .iter()
        .filter(|entry| events.contains(entry.event()))
        .count();
    ensure(found == events.len(), || {
        format!("the trail has {found} events for {} calls", events.len())
    })
}
