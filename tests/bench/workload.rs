//! A mesh with two sidecars, and the calls that users make through them. `hop` measures these
//! calls, and profile-guided optimisation trains on them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::process::Killed;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::agent::{self, Agent, LONG_MODEL, PACED_MODEL, SHORT_MODEL};
use crate::load::{Load, SERIAL, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders};
use crate::process;
use crate::sidecars::{CONNECTIONS, sidecar};

/// An example on the card of the agent that a routed call reaches.
pub const QUESTION: &str = "Is this GDPR compliant?";
/// Too long for the cache to take as a paraphrase.
const LONG_QUESTION: &str = "We would like to store the personal data of our customers for two \
    more years. Do we need their consent under the GDPR? See ticket";
/// The rule that masks secrets, as in the coding agent's guide.
const RULE: &str = include_str!("../../reflexes/mask-secrets.yaml");
/// Messages of 1 KB in the prompt of the paced stream, which stands for a coding agent's turn.
pub const PACED_TURNS: usize = 200;
/// The longest wait for a first response, or for background work to end.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The running processes, which are killed on drop.
pub struct Workload {
    /// Answers every call.
    pub agent: Agent,
    /// The nucleus.
    pub mesh: Mesh,
    /// The caller's sidecar, and then the agent's.
    pub sidecars: [Killed; 2],
    /// The start time of the caller's sidecar.
    pub sidecar_ready_after: Duration,
    /// One of each kind.
    pub calls: Vec<Call>,
}

/// A kind of call.
pub struct Call {
    /// Its row in a table.
    pub name: &'static str,
    /// The request.
    pub target: Target,
    /// The processes that forward it.
    pub pids: Vec<u32>,
    /// The compiler ranks code by how often it ran, so a long call is trained on less often.
    training_requests: u64,
}

impl Workload {
    /// Starts the processes from `binary`, with their folders below `work`.
    pub fn start(binary: &Path, work: &Path) -> Result<Self> {
        let agent = Agent::start()?;
        let folders = MeshFolders::of(binary, work)?;
        add_provider(&folders, &agent)?;
        std::fs::create_dir_all(folders.folder().join("reflexes"))?;
        std::fs::write(folders.folder().join("reflexes/mask-secrets.yaml"), RULE)?;
        folders.let_act_alone("caller")?;
        let mesh = folders.up()?;
        add_agents(&mesh, &agent)?;
        let tasks = agent::card_of("tasks", &agent.authority, agent::TASKS);
        mesh.add("tasks", &tasks)?;
        let upstream = format!("http://{}", agent.authority);
        let (callee, ..) = sidecar(&mesh, work, &[agent::NAME, "--upstream", &upstream], &[])?;
        let (caller, outbound, sidecar_ready_after) = sidecar(&mesh, work, &["caller"], &[])?;

        let at = mesh.authority.as_str();
        let token = mesh.token()?;
        let named = |path| Target::message(at, path, Some(&token));
        let question = |text: &str| Target::question(at, &token, text);
        let masked = |model, turns| Target::masked_completion(at, &token, model, turns);
        let new_question = question(&format!("{LONG_QUESTION} {SERIAL}."));
        let tool = Target::tool_call(at, &token, "tools__lookup");
        let calls = [
            ("named agent", 30_000, named("/agents/plain")),
            ("named agent, new task", 10_000, named("/agents/tasks")),
            ("cached question", 10_000, question(QUESTION)),
            ("new question", 300, new_question),
            ("MCP tool", 10_000, tool),
            ("model, 1 KB in, 1 token", 3_000, masked(SHORT_MODEL, 1)),
            ("model, 20 KB in, 1,000 tokens", 64, masked(LONG_MODEL, 20)),
            (
                "model, 200 KB in, 300 paced tokens",
                32,
                masked(PACED_MODEL, PACED_TURNS),
            ),
        ];
        let mut calls = Vec::from(calls.map(|(name, training_requests, target)| Call {
            name,
            target,
            pids: vec![mesh.pid()],
            training_requests,
        }));
        calls.push(Call {
            name: "two sidecars",
            target: Target::message(&outbound, &format!("/agents/{}", agent::NAME), None),
            pids: vec![caller.0.id(), callee.0.id()],
            training_requests: 10_000,
        });
        Ok(Self {
            agent,
            mesh,
            sidecars: [caller, callee],
            sidecar_ready_after,
            calls,
        })
    }

    /// Waits until every call succeeds, and the router is trained.
    pub async fn until_ready(&self) -> Result<()> {
        for call in &self.calls {
            until_answered(&call.target).await.context(call.name)?;
        }
        until_idle(&[self.mesh.pid()])
    }

    /// Stops the processes gracefully. An instrumented program writes its profile only then.
    pub fn stop(self) -> Result<()> {
        for mut sidecar in self.sidecars {
            kill_process(Pid::from_child(&sidecar.0), Signal::TERM)?;
            let status = sidecar.0.wait()?;
            ensure!(status.success(), "a sidecar ended with {status}");
        }
        self.mesh.stop().map(drop)
    }
}

/// Sends every call through an instrumented `binary`.
#[tokio::main(flavor = "current_thread")]
pub async fn train(binary: &Path, work: &Path) -> Result<()> {
    let workload = Workload::start(binary, work)?;
    workload.until_ready().await?;
    for call in &workload.calls {
        eprintln!("training: {}", call.name);
        let mut load = Load::open(&call.target, CONNECTIONS).await?;
        let requests = StopCondition::Requests(call.training_requests);
        load.run(requests).await.context(call.name)?;
    }
    eprintln!("training: Spin gateway");
    crate::spin::training::train(&workload.mesh, work).await?;
    workload.stop()
}

/// Makes the agent the provider of three models.
pub fn add_provider(folders: &MeshFolders, agent: &Agent) -> Result<()> {
    let file = folders.folder().join("mesh.yaml");
    let models = [SHORT_MODEL, LONG_MODEL, PACED_MODEL];
    let provider = json!({ "url": format!("http://{}/v1", agent.authority), "models": models });
    let settings = std::fs::read_to_string(&file)?;
    let providers = json!({ "measured": provider });
    Ok(std::fs::write(
        file,
        format!("{settings}\nproviders: {providers}\n"),
    )?)
}

/// Registers the agent under several names, and as an MCP server.
pub fn add_agents(mesh: &Mesh, agent: &Agent) -> Result<()> {
    let card_of = |name| agent::card_of(name, &agent.authority, agent::MESSAGES);
    for name in ["plain", agent::NAME] {
        mesh.add(name, &card_of(name))?;
    }
    let mut card: serde_json::Map<_, _> = serde_json::from_str(&card_of("privacy"))?;
    let skills = json!([{
        "id": "gdpr", "name": "GDPR compliance", "description": "Checks GDPR compliance",
        "tags": ["gdpr", "privacy"],
        "examples": [QUESTION, "Do we need consent to store personal data?", "Review our privacy policy"],
    }]);
    card.insert("skills".to_owned(), skills);
    mesh.add("privacy", &serde_json::to_string(&card)?)?;
    mesh.add_mcp(
        "tools",
        &format!("http://{}{}", agent.authority, agent::MCP),
    )
}

/// Repeats a request until it succeeds: sidecars sync, and tools are listed, after the start.
pub async fn until_answered(target: &Target) -> Result<()> {
    let began = Instant::now();
    loop {
        let mut load = Load::open(target, 1).await?;
        match load.run(StopCondition::Requests(1)).await {
            Err(_) if began.elapsed() < TIMEOUT => {}
            answered => return answered.map(drop),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Waits for a second in which the processes use less than a fifth of a core.
pub fn until_idle(pids: &[u32]) -> Result<()> {
    let cpu = || {
        let times = pids.iter().map(|pid| process::cpu(*pid));
        times
            .sum::<Option<Duration>>()
            .context("a process has exited")
    };
    let began = Instant::now();
    loop {
        let before = cpu()?;
        std::thread::sleep(Duration::from_secs(1));
        if cpu()?.saturating_sub(before) < Duration::from_millis(200) {
            return Ok(());
        }
        ensure!(
            began.elapsed() < TIMEOUT,
            "timed out waiting for background work to end"
        );
    }
}
