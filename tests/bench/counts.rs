//! Instructions, allocations and system calls per request. Unlike times, they barely depend on
//! the machine's speed or load.
//!
//! Every case runs twice: natively for the system calls, because valgrind serializes threads and
//! turns clock reads into system calls, and under callgrind for the rest.

mod callgrind;
mod perf;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::process::is_installed;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::agent::{self, Agent};
use crate::load::{Load, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders};
use crate::sidecars::{CONNECTIONS, sidecar};
use crate::table::{Cell, Table};
use crate::{Settings, process};
use callgrind::Callgrind;

/// The rows, in the order that they are measured.
const CASES: [&str; 4] = ["two sidecars", "named A2A", "routed A2A", "MCP tool"];
/// An example on the card of the agent that the routed call reaches.
const QUESTION: &str = "Is this GDPR compliant?";
/// The longest wait for a first response, or for background work to end.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A tool that counts events in running processes.
trait Counter {
    /// The counts, in the order of their columns.
    type Counts;
    /// Requests to count. Half as many are sent before, as a warm-up.
    const REQUESTS: u64;

    /// The command that a measured program is started with, if any.
    fn launcher(&self) -> Vec<String> {
        Vec::new()
    }

    /// Called before the warm-up of each case.
    fn prepare(&self, _pids: &[u32]) -> Result<()> {
        Ok(())
    }

    /// Counts over all `pids` while `work` runs.
    fn count(
        &self,
        case: &str,
        pids: &[u32],
        work: impl FnOnce() -> Result<()>,
    ) -> Result<Self::Counts>;
}

/// Counts with each tool that is available, and names the others in a note.
pub fn run(settings: &Settings) -> Result<Table> {
    let mut table = Table::new(
        "Counts per request at 32 connections",
        &["call", "instructions", "allocations", "system calls"],
    );
    let mut system_calls = Vec::new();
    match perf::Perf::probe() {
        Ok(perf) => system_calls = measure(&perf, &settings.work.join("perf"))?,
        Err(cause) => table.note(format!("skipped: perf: {cause}")),
    }
    let mut profiles = Vec::new();
    let mut tools = ["valgrind", "vgdb", "taskset"].into_iter();
    if let Some(missing) = tools.find(|tool| !is_installed(tool)) {
        table.note(format!("skipped: {missing}: not installed"));
    } else {
        let work = settings.work.join("callgrind");
        let callgrind = Callgrind::new(&work, settings.profiles.clone())?;
        profiles = measure(&callgrind, &work)?;
    }
    let each = |count: Option<u64>, requests: u64, decimals| {
        count.map_or(Cell::Missing, |count| {
            Cell::Number(count as f64 / requests as f64, decimals)
        })
    };
    for (row, case) in CASES.into_iter().enumerate() {
        let profile = profiles.get(row);
        let instructions = profile.map(|profile| profile.instructions);
        let allocations = profile.map(|profile| profile.allocations);
        table.row([
            Cell::text(case),
            each(instructions, Callgrind::REQUESTS, 0),
            each(
                allocations.filter(|count| *count > 0),
                Callgrind::REQUESTS,
                1,
            ),
            each(system_calls.get(row).copied(), perf::Perf::REQUESTS, 2),
        ]);
    }
    if profiles.iter().any(|profile| profile.allocations == 0) {
        table.note("skipped: allocations: a binary has no symbols; run `cargo xtask bench hop`");
    }
    table.note(
        "All threads, with the background work that the calls cause; for sidecars, without the \
         nucleus. Instructions exclude the kernel, and valgrind has no SHA extensions. The routed \
         question repeats, so the route cache answers it.",
    );
    Ok(table)
}

/// Returns the counts of [`CASES`].
fn measure<C: Counter>(counter: &C, work: &Path) -> Result<Vec<C::Counts>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let count = |case: &str, target: Target, pids: &[u32]| {
        count_case(counter, &runtime, case, &target, pids).with_context(|| case.to_owned())
    };
    let [two_sidecars, named, routed, tool] = CASES;
    let (agent, launcher) = (Agent::start()?, counter.launcher());
    let mut mesh = MeshFolders::new(work)?.up()?;
    add_agents(&mesh, &agent)?;

    let upstream = format!("http://{}", agent.authority);
    let serving = [agent::NAME, "--upstream", &upstream];
    let (callee, ..) = sidecar(&mesh, work, &serving, &launcher)?;
    let (caller, authority, _) = sidecar(&mesh, work, &["caller"], &launcher)?;
    let target = Target::message(&authority, &format!("/agents/{}", agent::NAME), None);
    let mut counts = vec![count(
        two_sidecars,
        target,
        &[caller.0.id(), callee.0.id()],
    )?];
    drop((caller, callee));

    if !launcher.is_empty() {
        mesh = mesh.stop()?.up_with(&launcher)?;
    }
    let (authority, token) = (mesh.authority.as_str(), mesh.token()?);
    for (case, target) in [
        (
            named,
            Target::message(authority, "/agents/plain", Some(&token)),
        ),
        (routed, Target::question(authority, &token, QUESTION)),
        (tool, Target::tool_call(authority, &token, "tools__lookup")),
    ] {
        counts.push(count(case, target, &[mesh.pid()])?);
    }
    Ok(counts)
}

fn add_agents(mesh: &Mesh, agent: &Agent) -> Result<()> {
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

fn count_case<C: Counter>(
    counter: &C,
    runtime: &Runtime,
    case: &str,
    target: &Target,
    pids: &[u32],
) -> Result<C::Counts> {
    eprintln!("counting: {case}");
    runtime.block_on(until_answered(target))?;
    // Training, which follows a start, is not part of a request.
    until_idle(pids)?;
    counter.prepare(pids)?;
    let mut load = runtime.block_on(Load::open(target, CONNECTIONS))?;
    let mut send = |requests| {
        runtime.block_on(load.run(StopCondition::Requests(requests)))?;
        until_idle(pids)
    };
    send(C::REQUESTS / 2)?;
    counter.count(case, pids, || send(C::REQUESTS))
}

/// Repeats a request until it succeeds: sidecars sync, and tools are listed, after the start.
async fn until_answered(target: &Target) -> Result<()> {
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
fn until_idle(pids: &[u32]) -> Result<()> {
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
