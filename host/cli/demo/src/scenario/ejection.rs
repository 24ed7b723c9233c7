//! Steps in which an agent starts to fail, its questions move to a copy, and it returns.

use kgents_types::FailureKind;
use serde_json::{Value, json};

use super::Callers;
use crate::agents::AgentServer;
use crate::commands::{eventually, kgents};
use crate::folder::Folder;
use crate::reporter::{Outcome, Reporter, Step, ensure};
use crate::requests::{self, ExpectedRefusal, expect_agent, expect_text, message};
use kgents_cli_base::client::Mesh;

/// One of the card's examples, so it matches while the classifier is being trained.
const QUESTION: &str = "add up the numbers 12, 30 and 38";
const ANSWER: &str = "80";
const ORIGINAL: &str = "calc";
const COPY: &str = "calc-2";

/// Breaks and repairs `calc`. `copy` serves the same card, and is not registered yet.
pub async fn show(
    reporter: &mut Reporter,
    callers: &Callers,
    folder: &Folder,
    [calc, copy]: [&AgentServer; 2],
) {
    let mesh = &callers.operator;
    let mut step = reporter.begin("An agent goes bad: it passes its probes, but fails every call");
    let outcome = async {
        let url = copy.card_url();
        run(
            reporter,
            &mut step,
            folder,
            &["agents", "add", &url, "--name", COPY],
        )
        .await?;
        calc.set_broken(true);
        reporter.print("calc now answers every call with HTTP 503");
        fail_calls(reporter, &mut step, mesh).await?;
        until_counted(mesh).await?;
        run(reporter, &mut step, folder, &["agents", "show", ORIGINAL]).await
    }
    .await;
    reporter.end(step, outcome);

    let mut step =
        reporter.begin("The mesh ejects it for this caller, whose questions go to the copy");
    let outcome = ask(reporter, &mut step, mesh, COPY).await;
    reporter.end(step, outcome);

    let mut step = reporter.begin("The agent recovers, and gets its questions back");
    calc.set_broken(false);
    reporter.print("calc works again; a call by name shows that sooner than the mesh's trial call");
    let outcome = async {
        reporter.command(
            &mut step,
            format!("$ kgents call {ORIGINAL} \"{QUESTION}\""),
        );
        let sent = requests::send(reporter, &mut step, mesh, Some(ORIGINAL), QUESTION).await;
        sent.map_err(message)?;
        ask(reporter, &mut step, mesh, ORIGINAL).await
    }
    .await;
    reporter.end(step, outcome);
}

/// Makes the three failed calls that eject an agent. Routing avoids it for a second after each, so
/// only the first is routed.
async fn fail_calls(reporter: &Reporter, step: &mut Step, mesh: &Mesh) -> Outcome {
    for agent in [None, Some(ORIGINAL), Some(ORIGINAL)] {
        let command = agent.map_or_else(|| "ask".to_owned(), |agent| format!("call {agent}"));
        reporter.command(step, format!("$ kgents {command} \"{QUESTION}\""));
        let expected = ExpectedRefusal {
            status: 200,
            reason: FailureKind::Unreachable,
        };
        requests::refused(reporter, step, mesh, agent, QUESTION, expected).await?;
    }
    Ok(())
}

/// Waits until the question is routed to `agent`, shows why, and checks that agent's answer.
async fn ask(reporter: &Reporter, step: &mut Step, mesh: &Mesh, agent: &str) -> Outcome {
    eventually(async || {
        let body = json!({ "text": QUESTION }).to_string().into_bytes();
        let route: Value = mesh.post("/v1/route", body).await.map_err(message)?;
        let found = route.get("agent").and_then(Value::as_str);
        ensure(found == Some(agent), || {
            format!("expected a route to {agent}, found {found:?}")
        })
    })
    .await?;
    reporter.command(step, format!("$ kgents route \"{QUESTION}\""));
    let route = requests::route(reporter, mesh, QUESTION).await;
    step.decision = Some(route.map_err(message)?);
    reporter.command(step, format!("$ kgents ask \"{QUESTION}\""));
    let sent = requests::send(reporter, step, mesh, None, QUESTION).await;
    let (head, content) = sent.map_err(message)?;
    expect_agent(&head, agent)?;
    expect_text(&content.text, &[ANSWER])
}

/// The mesh reads the outcomes of calls from its audit trail, a moment after they end.
async fn until_counted(mesh: &Mesh) -> Outcome {
    eventually(async || {
        let path = format!("/v1/agents/{ORIGINAL}");
        let agent: Value = mesh.get(&path).await.map_err(message)?;
        let failed = agent.pointer("/calls/failed").and_then(Value::as_u64);
        ensure(failed == Some(3), || {
            format!("expected 3 failed calls, found {failed:?}")
        })
    })
    .await
}

async fn run(reporter: &Reporter, step: &mut Step, folder: &Folder, arguments: &[&str]) -> Outcome {
    reporter.command(step, format!("$ kgents {}", arguments.join(" ")));
    let output = kgents(folder, arguments).await;
    reporter.print(&output.map_err(|failure| failure.message)?);
    Ok(())
}
