//! The demo's steps, in order.

mod authorization;
pub mod components;
pub mod delegation;
mod ejection;
mod trail;

use std::collections::BTreeSet;
use std::sync::Arc;

use kgents_types::caller::PrincipalKind;
use serde::Serialize;
use serde_json::{Value, json};

use super::agents::{Agent, AgentServer, Calc, TextStats, open};
use super::folder::Folder;
use super::process::MeshProcess;
use super::reporter::{Outcome, Reporter, ensure, milliseconds};
use super::requests::{self, Caller, DirectCall, RoutedRequest};
use kgents_agent_commands::agents;
use kgents_agent_commands::agents::Added;
use kgents_agent_commands::allow;
use kgents_agent_commands::model;
use kgents_cli_base::Context;
use kgents_cli_base::audit;
use kgents_cli_base::client::{Error, Mesh};
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::run::Run;

/// Facts about the mesh and the run, for the report.
#[derive(Debug, Default, Serialize)]
pub struct RunInfo {
    /// The mesh's run.json.
    pub mesh: Option<Run>,
    /// The sentence encoder; `None` if routing used keywords only.
    pub encoder: Option<&'static str>,
    /// Milliseconds from starting the process until it listened.
    pub listening_ms: Option<f64>,
    /// Milliseconds from starting the process to the first answer.
    pub first_answer_ms: Option<f64>,
}

/// The demo's clients, one per identity.
pub struct Callers {
    /// The local operator, who may do everything.
    pub operator: Mesh,
    /// An authenticated user without any extra permissions.
    pub visitor: Mesh,
    /// A caller without a token.
    pub anonymous: Mesh,
}

impl Callers {
    fn as_operator(&self) -> Caller<'_> {
        Caller {
            prompt: "$ kgents",
            mesh: &self.operator,
        }
    }
}

/// Runs the whole demo.
///
/// # Errors
/// When the mesh or an agent does not start. Other failures are recorded in the steps.
pub async fn run(
    reporter: &mut Reporter,
    facts: &mut RunInfo,
    mesh: &mut MeshProcess,
    context: &Context,
    folder: &Folder,
    refunds: &AgentServer,
) -> Result<(), Failure> {
    let callers = start(reporter, facts, mesh, context, folder).await?;
    first_answer(reporter, facts, mesh, &callers).await;
    let calc = start_agent(Arc::new(Calc)).await?;
    let text_stats = start_agent(Arc::new(TextStats)).await?;
    register(reporter, &callers, &[&calc, &text_stats]).await;
    list(reporter, &callers).await;
    route_requests(reporter, &callers, facts.encoder.is_some()).await;
    authorization::show(reporter, &callers, facts.encoder.is_some()).await;
    components::reflex_denies(reporter, &callers).await;
    components::through_gateway(reporter, &callers, folder, mesh.has_suite()).await;
    delegation::show(reporter, &callers, folder, refunds).await;
    let copy = start_agent(Arc::new(Calc)).await?;
    ejection::show(reporter, &callers, folder, [&calc, &copy]).await;
    text_stats.close().await;
    authorization::unreachable(reporter, &callers).await;
    trail::tail(reporter, context);
    trail::verify(reporter, context);
    trail::tamper(reporter, context, folder);
    trail::metrics(reporter, &callers).await;
    calc.close().await;
    copy.close().await;
    stop(reporter, mesh, context).await;
    Ok(())
}

/// Returns the name of the installed sentence encoder, which the mesh will also find.
fn encoder(context: &Context) -> Option<&'static str> {
    let status = model::status(context.environment.model_path());
    (status.installed && status.problem.is_none()).then_some(status.name)
}

async fn start(
    reporter: &mut Reporter,
    facts: &mut RunInfo,
    mesh: &mut MeshProcess,
    context: &Context,
    folder: &Folder,
) -> Result<Callers, Failure> {
    let (title, flag) = if mesh.has_suite() {
        (
            "Start a mesh whose gateway and deciders are a Spin application",
            " --spin",
        )
    } else {
        ("Start a mesh: one process, one folder", "")
    };
    let mut step = reporter.begin(title);
    let command = format!(
        "$ kgents init {mesh} && kgents up {mesh}{flag}",
        mesh = folder.mesh().display()
    );
    reporter.command(&mut step, command);
    // Check the model while the mesh is starting.
    facts.encoder = encoder(context);
    let run = mesh.listening().await?;
    let took_ms = milliseconds(mesh.started().elapsed());
    let routing = match facts.encoder {
        Some(name) => format!("requests are routed by meaning and keywords ({name})"),
        None => "requests are routed by keywords only: no sentence encoder is installed".to_owned(),
    };
    reporter.print(&format!(
        "process {} listens on {} after {took_ms:.0} ms\n{routing}",
        run.pid, run.listen
    ));
    let now_ms = clock::now_ms();
    let operator = context.mesh()?;
    let visitor = Mesh::find(&context.data_dir, PrincipalKind::User, "visitor", now_ms)?;
    let anonymous = operator.without_identity();
    reporter.watch_trail(audit::dir(&context.data_dir));
    step.found = Some(json!({ "pid": run.pid, "listen": run.listen }));
    reporter.end(step, Ok(()));
    facts.listening_ms = Some(took_ms);
    facts.mesh = Some(run);
    Ok(Callers {
        operator,
        visitor,
        anonymous,
    })
}

async fn first_answer(
    reporter: &mut Reporter,
    facts: &mut RunInfo,
    mesh: &MeshProcess,
    callers: &Callers,
) {
    let call = DirectCall {
        title: "Call a built-in agent",
        caller: callers.as_operator(),
        agent: "l-gent",
        text: "which agents are there?",
        stream: false,
    };
    requests::call(reporter, &call, &["b-gent", "echo"]).await;
    facts.first_answer_ms = Some(milliseconds(mesh.started().elapsed()));
}

async fn start_agent(agent: Arc<dyn Agent>) -> Result<AgentServer, Failure> {
    let name = agent.name();
    open(agent).await.map_err(|error| {
        let message = format!("cannot start the agent `{name}`: {error}");
        Failure::new(Exit::Failed, "DEMO_AGENT", message)
    })
}

async fn register(reporter: &mut Reporter, callers: &Callers, servers: &[&AgentServer]) {
    let mut step = reporter.begin("Register two agents by their card URLs");
    let command = |url: &str| format!("$ kgents agents add {url} --allow everyone");
    let mut all = Vec::new();
    let mut outcome: Outcome = Ok(());
    for server in servers {
        let url = server.card_url();
        match register_one(callers, &url).await {
            Ok(added) => all.push((url, added)),
            Err(failure) => {
                reporter.command(&mut step, command(&url));
                outcome = Err(failure.message);
            }
        }
    }
    // Both policies are written before waiting, so that one reload picks them up.
    for (url, added) in &mut all {
        reporter.command(&mut step, command(url));
        let in_force = allow::is_loaded(&callers.operator, &added.name).await;
        added.in_force = in_force.ok();
        reporter.print(&agents::added_text(added, reporter.style()));
        if added.in_force != Some(true) {
            let name = &added.name;
            outcome = Err(format!("the policy for {name} was not loaded"));
        }
    }
    let names: Vec<&str> = all.iter().map(|(_, added)| added.name.as_str()).collect();
    step.found = Some(json!({ "registered": names }));
    let both = ensure(names == ["calc", "text-stats"], || {
        format!("unexpected agents were registered: {}", names.join(", "))
    });
    reporter.end(step, outcome.and(both));
}

async fn register_one(callers: &Callers, url: &str) -> Result<Added, Failure> {
    let policies = allow::policies_of(&callers.operator)?;
    let body = serde_json::json!({ "url": url }).to_string().into_bytes();
    let registered: agents::Registered = callers.operator.post("/v1/agents", body).await?;
    let mut added = Added::from(registered);
    let policy = allow::write(&policies, &added.name)?;
    added.policy = Some(policy.display().to_string());
    Ok(added)
}

async fn list(reporter: &mut Reporter, callers: &Callers) {
    let mut step = reporter.begin("List the agents");
    reporter.command(&mut step, "$ kgents agents list".to_owned());
    let listing: Result<Value, Error> = callers.operator.get("/v1/agents").await;
    let outcome = listing
        .map_err(|error| Failure::from(error).message)
        .and_then(|listing| {
            reporter.print(&agents::list_text(
                &listing,
                reporter.columns().map(|columns| columns.saturating_sub(4)),
                reporter.style(),
            ));
            let expected = BTreeSet::from([
                "b-gent",
                "calc",
                "echo",
                "l-gent",
                "n-gent",
                "t-gent",
                "text-stats",
            ]);
            let names: BTreeSet<&str> = listing
                .get("agents")
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
                .filter_map(|agent| agent.get("name")?.as_str())
                .collect();
            let outcome = ensure(expected == names, || {
                format!("unexpected agents: {names:?}")
            });
            step.found = Some(listing);
            outcome
        });
    reporter.end(step, outcome);
}

/// Sends natural-language requests. A paraphrase that shares no word with a card needs the
/// sentence encoder.
async fn route_requests(reporter: &mut Reporter, callers: &Callers, has_model: bool) {
    let allocate = DirectCall {
        title: "Call an agent by name to allocate tokens to a team",
        caller: callers.as_operator(),
        agent: "b-gent",
        text: "allocate 2000 tokens to translation",
        stream: false,
    };
    requests::call(reporter, &allocate, &["2,000", "translation"]).await;
    let routed = [
        RoutedRequest {
            title: "Route a request: show the decision, then send the request, which hits the cache",
            text: "how many tokens does the translation team have left?",
            agent: "b-gent",
            expected: "2,000",
            needs_model: false,
        },
        RoutedRequest {
            title: "Route a paraphrase of the same request",
            text: "how much of translation's token budget is still available?",
            agent: "b-gent",
            expected: "2,000",
            needs_model: true,
        },
        RoutedRequest {
            title: "Route a request to a newly registered agent",
            text: "what is the sum of 17 and 391?",
            agent: "calc",
            expected: "408",
            needs_model: false,
        },
        RoutedRequest {
            title: "Route a request to the other new agent",
            text: "count the words and characters of the following text: the ferry leaves at seven tonight",
            agent: "text-stats",
            expected: "6 words",
            needs_model: false,
        },
    ];
    for request in &routed {
        let caller = callers.as_operator();
        requests::ask(reporter, caller, request, has_model).await;
    }
    let steps = DirectCall {
        title: "Stream a response",
        caller: callers.as_operator(),
        agent: "calc",
        text: "add 72, 12 and 76",
        stream: true,
    };
    requests::call(reporter, &steps, &["72 + 12 = 84", "84 + 76 = 160", "160"]).await;
    let unmatched = "book me a flight to Lisbon on Friday";
    requests::unroutable(reporter, callers.as_operator(), unmatched).await;
}

async fn stop(reporter: &mut Reporter, mesh: &mut MeshProcess, context: &Context) {
    let mut step = reporter.begin("Stop the mesh and verify the audit trail again");
    reporter.command(&mut step, format!("$ kill -TERM {}", mesh.id()));
    let outcome = match mesh.stop().await {
        Ok(()) => trail::check(reporter, context, &mut step),
        Err(failure) => Err(failure.message),
    };
    reporter.end(step, outcome);
}
