//! Steps that follow a request through two agents, a model and a tool, for two users.

use kgents_types::error_chain;
use serde_json::{Value, json};

use super::Callers;
use super::authorization::VISITOR;
use crate::agents::{AgentServer, refunds};
use crate::commands::{failed, kgents};
use crate::folder::Folder;
use crate::reporter::{Outcome, Reporter, Step, ensure};
use crate::requests::{self, Caller};
use kgents_cli_base::exit::Failure;
use kgents_config::{MESH_FILE, templates};

const POLICIES: &str = include_str!("../refunds.cedar");
const REQUEST: &str = "refund order 1042";

/// Starts the services, and writes their policies and settings. The mesh reads its settings only
/// when it starts.
///
/// # Errors
/// When the services cannot listen, or a file cannot be written.
pub async fn prepare(folder: &Folder) -> Result<AgentServer, Failure> {
    let services = refunds::open(folder.data()).await.map_err(failed)?;
    let provider = json!({"url": format!("{}v1", services.url()), "models": [refunds::MODEL]});
    let settings = templates::MESH_YAML;
    let settings = format!("{settings}\nproviders:\n  stand-in: {provider}\n");
    templates::put(&folder.mesh().join(MESH_FILE), &settings)
        .and_then(|()| templates::put(&folder.mesh().join("policies/refunds.cedar"), POLICIES))
        .map_err(|error| failed(error_chain(&error)))?;
    Ok(services)
}

/// Shows the tree of the operator's request, and the refusal in the visitor's.
pub async fn show(
    reporter: &mut Reporter,
    callers: &Callers,
    folder: &Folder,
    services: &AgentServer,
) {
    let mut step = reporter.begin("Follow a request through two agents, a model and an MCP tool");
    let outcome = async {
        register(reporter, &mut step, folder, services.url()).await?;
        let operator = callers.as_operator();
        follow(reporter, &mut step, operator, folder, "ALLOWED").await
    }
    .await;
    reporter.end(step, outcome);

    let mut step = reporter.begin("The visitor may not call that tool, nor have agents call it");
    let visitor = Caller {
        prompt: VISITOR,
        mesh: &callers.visitor,
    };
    let outcome = follow(reporter, &mut step, visitor, folder, "DENIED").await;
    reporter.end(step, outcome);
}

async fn register(reporter: &Reporter, step: &mut Step, folder: &Folder, url: &str) -> Outcome {
    for (flag, path) in [(None, "planner"), (None, "clerk"), (Some("--mcp"), "mcp")] {
        let url = format!("{url}{path}");
        let mut arguments = vec!["agents", "add"];
        arguments.extend(flag);
        arguments.push(&url);
        reporter.command(step, format!("$ kgents {}", arguments.join(" ")));
        run(folder, &arguments).await?;
    }
    Ok(())
}

/// Sends the request, prints its tree, and checks that its tool call has the outcome `expected`.
async fn follow(
    reporter: &Reporter,
    step: &mut Step,
    Caller { prompt, mesh }: Caller<'_>,
    folder: &Folder,
    expected: &str,
) -> Outcome {
    reporter.command(step, format!("{prompt} call planner \"{REQUEST}\""));
    let sent = requests::send(reporter, step, mesh, Some("planner"), REQUEST).await;
    let (head, _) = sent.map_err(|error| Failure::from(error).message)?;
    let event = head.event.ok_or("the response names no audit event")?;
    reporter.command(step, format!("$ kgents audit tree {event}"));
    reporter.print(&run(folder, &["audit", "tree", &event]).await?);
    let tree = run(folder, &["audit", "tree", &event, "--output", "json"]).await?;
    let tree: Value = serde_json::from_str(&tree).map_err(|error| error.to_string())?;
    let has =
        |pointer: &str, text: &str| tree.pointer(pointer).and_then(Value::as_str) == Some(text);
    let is_expected =
        has("/calls/0/calls/0/kind", "model") && has("/calls/0/calls/1/calls/0/outcome", expected);
    step.found = Some(tree);
    ensure(is_expected, || {
        format!("expected a model call, and a tool call with the outcome {expected}")
    })
}

async fn run(folder: &Folder, arguments: &[&str]) -> Result<String, String> {
    let output = kgents(folder, arguments).await;
    output.map_err(|failure| failure.message)
}
