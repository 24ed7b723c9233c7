//! `kgents demo --live`: three clusters with traffic, a generated week of history, an agent that fails
//! and recovers, and proposals.

use std::sync::Arc;
use std::time::Duration;

use kgents_types::caller::PrincipalKind;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::agents::{Agent, AgentServer, Calc, Compliance, TextStats, open, open_on, refunds};
use super::clusters::Cluster;
use super::commands::{failed, kgents};
use super::folder::Folder;
use super::history;
use super::requests::new_message;
use kgents_cli_base::Context;
use kgents_cli_base::client::Mesh;
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::templates;

const POLICY: &str = r#"@id("demo-callers")
permit (principal in Group::"everyone", action in [Action::"use", Action::"ask", Action::"infer", Action::"signal", Action::"balance", Action::"propose"], resource)
unless { principal == User::"eve" };
@id("demo-observers")
permit (principal in Group::"clusters", action in [Action::"observe", Action::"top-consumers"], resource);
"#;
/// The budgets of two callers: account, tokens, cost and window.
const BUDGETS: [(&str, u32, u32, &str); 2] = [
    ("ada", 100_000, 1, "hour"),
    ("support-bot", 1_000_000, 20, "day"),
];
/// The cluster that has the history, the models and the agents of a refund.
const FIRST: &str = "us-west";
const CALLERS: [(PrincipalKind, &str); 3] = [
    (PrincipalKind::Agent, "planner"),
    (PrincipalKind::User, "ada"),
    (PrincipalKind::Agent, "support-bot"),
];
const QUESTIONS: [&str; 7] = [
    "What is the sum of 12 and 30?",
    "Do we need consent under the GDPR?",
    "count the words in this text: the mesh routes by meaning",
    "how many tokens are left?",
    "What is the average of 3, 5 and 10?",
    "Who handles GDPR compliance?",
    "will it rain in Lisbon tomorrow?",
];
const PHEROMONES: [&str; 4] = ["OPPORTUNITY", "SCARCITY", "INTENT", "STATE"];
const TICK: Duration = Duration::from_millis(250);
/// The length of the outage cycle. The spare agent is down for the first half.
const OUTAGE_TICKS: u32 = 240;

/// Runs until it is dropped.
pub async fn run(home: &Folder, operator: &str, context: &Context) -> Result<Exit, Failure> {
    let is_connected = watch::Sender::new(true);
    let mut clusters = Vec::<Cluster>::new();
    let mut servers = Vec::new();
    let agents: [(&str, Arc<dyn Agent>); 3] = [
        (FIRST, Arc::new(Calc)),
        ("eu", Arc::new(Compliance)),
        ("apac", Arc::new(TextStats)),
    ];
    let first = &home.inner(FIRST);
    std::fs::create_dir(first.path()).map_err(failed)?;
    let generated = history::write(&first.data(), FIRST, clock::now_ms()).await?;
    let services = refunds::open(first.data()).await.map_err(failed)?;
    let providers = providers(&services);
    for (name, agent) in agents {
        let files = (
            home.inner(name),
            if name == FIRST {
                providers.as_str()
            } else {
                ""
            },
        );
        let cluster = Cluster::start(name, files, operator, is_connected.subscribe()).await?;
        templates::put(&cluster.folder.mesh().join("policies/demo.cedar"), POLICY)
            .map_err(failed)?;
        let server = open(agent).await.map_err(failed)?;
        kgents(&cluster.folder, &["agents", "add", &server.card_url()]).await?;
        if let Some(first) = clusters.first() {
            kgents(
                &cluster.folder,
                &[
                    "federation",
                    "join",
                    &kgents(&first.folder, &["federation", "invite"]).await?,
                ],
            )
            .await?;
        }
        clusters.push(cluster);
        servers.push(server);
    }
    add_services_and_budgets(first, &services).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let spare = open_on(Arc::new(Spare), listener).map_err(failed)?;
    kgents(first, &["agents", "add", &spare.card_url()]).await?;
    propose(first).await?;
    let data: Vec<_> = clusters
        .iter()
        .map(|cluster| cluster.folder.data())
        .collect();
    context.output.show_next(&json!({ "data": data, "generated_calls": generated }), |style| {
        let commands = ["ui", "stats --since 7d", "terrarium --all-clusters", "status --all-clusters"].map(|command| format!("  kgents {command} --data {}\n", first.data().display()));
        format!("{} three clusters are running, with traffic. The {generated} calls of the past week are generated. In another terminal, try:\n{}Ctrl-C stops them.", style.green("ready:"), commands.concat())
    });
    run_traffic(&clusters, spare, address).await;
    Ok(Exit::Done)
}

/// The settings of the stand-in provider, which serves the history's models.
fn providers(services: &AgentServer) -> String {
    let prices = history::MODELS
        .map(|(model, input, output)| (model, json!({ "input": input, "output": output })));
    let url = format!("{}v1", services.url());
    let models = history::MODELS.map(|(model, ..)| model);
    let provider = json!({ "url": url, "models": models, "prices": Value::from_iter(prices) });
    format!("providers:\n  {}: {provider}\n", history::PROVIDER)
}

async fn add_services_and_budgets(folder: &Folder, services: &AgentServer) -> Result<(), Failure> {
    for (account, tokens, cost, window) in BUDGETS {
        let spec = json!({ "account": account, "tokens": tokens, "cost": cost, "window": window });
        let budget = format!(
            "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata:\n  name: {account}\nspec: {spec}\n"
        );
        templates::put(
            &folder.mesh().join(format!("budgets/{account}.yaml")),
            &budget,
        )
        .map_err(failed)?;
    }
    let [planner, clerk, mcp] =
        ["planner", "clerk", "mcp"].map(|path| format!("{}{path}", services.url()));
    kgents(folder, &["agents", "add", &planner]).await?;
    kgents(folder, &["agents", "add", &clerk]).await?;
    kgents(folder, &["agents", "add", "--mcp", &mcp]).await?;
    Ok(())
}

/// Sends requests, and stops and starts the spare agent at `address`.
async fn run_traffic(clusters: &[Cluster], spare: AgentServer, address: std::net::SocketAddr) {
    let mut spare = Some(spare);
    for tick in 0..u32::MAX {
        match (tick % OUTAGE_TICKS, spare.take()) {
            (0, Some(server)) => server.close().await,
            (step, None) if step >= OUTAGE_TICKS / 2 => {
                spare = tokio::net::TcpListener::bind(address)
                    .await
                    .and_then(|listener| open_on(Arc::new(Spare), listener))
                    .ok()
            }
            (_, server) => spare = server,
        }
        // The traffic comes in waves, and mostly to the first cluster.
        for (number, cluster) in (1..)
            .zip(clusters)
            .filter(|(number, _)| tick % (number * (1 + tick / 80 % 2)) == 0)
        {
            // The demo includes refused requests on purpose.
            let _ = send(&cluster.folder, tick / number + number).await;
        }
        if let Some(first) = clusters.first().filter(|_| tick % 20 == 0) {
            let _ = refund(&first.folder, tick).await;
        }
        tokio::time::sleep(TICK).await;
    }
}

/// Sends a request that passes through two agents, a model and a tool.
async fn refund(folder: &Folder, order: u32) -> Result<(), Failure> {
    let mesh = Mesh::find(&folder.data(), PrincipalKind::User, "ada", clock::now_ms())?;
    let text = format!("refund order {order}");
    mesh.send(Some("planner"), &new_message(&text, false))
        .await?;
    Ok(())
}

async fn send(folder: &Folder, turn: u32) -> Result<(), Failure> {
    let pick = |all: &[&'static str], at: u32| {
        all.get(at as usize % all.len())
            .copied()
            .unwrap_or_default()
    };
    // Now and then a user without access calls.
    let usual = CALLERS
        .get(turn as usize % CALLERS.len())
        .filter(|_| turn % 97 != 50);
    let (kind, name) = usual.copied().unwrap_or((PrincipalKind::User, "eve"));
    let mesh = Mesh::find(&folder.data(), kind, name, clock::now_ms())?;
    if turn % 10 == 1 {
        let draft = json!({ "type": pick(&PHEROMONES, turn / 10), "target": pick(&["calc", "b-gent", "spare"], turn / 10), "halfLifeMinutes": 0.15 });
        mesh.post::<Value>("/v1/pheromones", draft.to_string().into())
            .await?;
    }
    mesh.send(None, &new_message(pick(&QUESTIONS, turn), false))
        .await?;
    Ok(())
}

/// Creates one proposal that merges automatically, and one that needs approval.
async fn propose(folder: &Folder) -> Result<(), Failure> {
    let examples = "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\nmetadata:\n  name: calc\nspec:\n  agent: calc\n  examples:\n    - add up these numbers\n";
    let budget = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata:\n  name: planner\nspec:\n  account: planner\n  parent: mesh\n  tokens: 500000\n";
    // Retry until the mesh has reloaded its folder and the demo's policy is active.
    super::commands::eventually(async || {
        let mesh = Mesh::find(
            &folder.data(),
            PrincipalKind::Agent,
            "planner",
            clock::now_ms(),
        )
        .map_err(|error| error.to_string())?;
        for (target, content, reason) in [
            (
                "RoutingExamples/calc",
                examples,
                "this wording was misrouted",
            ),
            (
                "Budget/planner",
                budget,
                "I need a budget of my own for long plans",
            ),
        ] {
            let draft = json!({ "target": target, "content": content, "reason": reason });
            mesh.post::<Value>("/v1/proposals", draft.to_string().into())
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    })
    .await
    .map_err(failed)
}

/// The agent that the demo stops and starts.
struct Spare;

impl Agent for Spare {
    fn name(&self) -> &'static str {
        "spare"
    }

    fn description(&self) -> &'static str {
        "Reverses a string; the demo stops it every minute"
    }

    fn skills(&self) -> Value {
        json!([{ "id": "reverse", "name": "Reverse", "description": "Reverses a string", "tags": ["string"], "examples": ["reverse this string"] }])
    }

    fn solve(&self, text: &str) -> Result<super::agents::Solution, String> {
        Ok(super::agents::Solution {
            steps: Vec::new(),
            answer: text.chars().rev().collect(),
            data: json!({}),
        })
    }
}
