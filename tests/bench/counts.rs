//! Instructions, allocations and system calls per request. Unlike times, they barely depend on
//! the machine's speed or load.
//!
//! Every case runs twice: natively for the system calls, because valgrind serializes threads and
//! turns clock reads into system calls, and under callgrind for the rest.

mod callgrind;
mod perf;

use std::path::Path;

use anyhow::{Context as _, Result};
use kgents_tests::process::is_installed;
use tokio::runtime::Runtime;

use crate::Settings;
use crate::agent::{self, Agent};
use crate::load::{Load, StopCondition, Target};
use crate::mesh::MeshFolders;
use crate::sidecars::{CONNECTIONS, sidecar};
use crate::table::{Cell, Table};
use crate::workload::{QUESTION, add_agents, add_provider, until_answered, until_idle};
use callgrind::Callgrind;

/// The rows, in the order that they are measured.
const CASES: [Case; 6] = [
    Case::call("two sidecars"),
    Case::call("named A2A"),
    Case::call("routed A2A"),
    Case::call("MCP tool"),
    Case {
        name: "400 KB model request",
        weight: 80,
        units: 1,
    },
    Case {
        name: "streamed token",
        weight: 80,
        units: agent::LONG_TOKENS,
    },
];

/// One row of the table.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    /// It sends this many times fewer requests than a case of small ones.
    weight: u64,
    /// The counts of a request are divided by this.
    units: u64,
}

impl Case {
    const fn call(name: &'static str) -> Self {
        Self {
            name,
            weight: 1,
            units: 1,
        }
    }

    const fn requests<C: Counter>(self) -> u64 {
        C::REQUESTS / self.weight
    }
}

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
    for (row, case) in CASES.into_iter().enumerate() {
        let each = |count: Option<u64>, requests: u64, decimals| {
            count.map_or(Cell::Missing, |count| {
                Cell::Number(count as f64 / (requests * case.units) as f64, decimals)
            })
        };
        let profile = profiles.get(row);
        let instructions = profile.map(|profile| profile.instructions);
        let allocations = profile.map(|profile| profile.allocations);
        table.row([
            Cell::text(case.name),
            each(instructions, case.requests::<Callgrind>(), 0),
            each(
                allocations.filter(|count| *count > 0),
                case.requests::<Callgrind>(),
                1,
            ),
            each(
                system_calls.get(row).copied(),
                case.requests::<perf::Perf>(),
                2,
            ),
        ]);
    }
    if profiles.iter().any(|profile| profile.allocations == 0) {
        table.note("skipped: allocations: a binary has no symbols; run `cargo xtask bench hop` without `--lto` and `--pgo`");
    }
    table.note(
        "All threads, with the background work that the calls cause; for sidecars, without the \
         nucleus. Instructions exclude the kernel, and valgrind has no SHA extensions. The routed \
         question repeats, so the route cache answers it. A token is a thousandth of a call whose \
         events the provider sends at once.",
    );
    Ok(table)
}

/// Returns the counts of [`CASES`].
fn measure<C: Counter>(counter: &C, work: &Path) -> Result<Vec<C::Counts>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let count = |case: Case, target: Target, pids: &[u32]| {
        count_case(counter, &runtime, case, &target, pids).with_context(|| case.name)
    };
    let [two_sidecars, named, routed, tool, large, token_stream] = CASES;
    let agent = Agent::start()?;
    let launcher = counter.launcher();
    let folders = MeshFolders::new(work)?;
    add_provider(&folders, &agent)?;
    folders.let_act_alone("caller")?;
    let mut mesh = folders.up()?;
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
    let authority = mesh.authority.as_str();
    let token = mesh.token()?;
    for (case, target) in [
        (
            named,
            Target::message(authority, "/agents/plain", Some(&token)),
        ),
        (routed, Target::question(authority, &token, QUESTION)),
        (tool, Target::tool_call(authority, &token, "tools__lookup")),
        (
            large,
            Target::completion(authority, &token, agent::SHORT_MODEL, 400),
        ),
        (
            token_stream,
            Target::completion(authority, &token, agent::LONG_MODEL, 1),
        ),
    ] {
        counts.push(count(case, target, &[mesh.pid()])?);
    }
    Ok(counts)
}

fn count_case<C: Counter>(
    counter: &C,
    runtime: &Runtime,
    case: Case,
    target: &Target,
    pids: &[u32],
) -> Result<C::Counts> {
    eprintln!("counting: {}", case.name);
    runtime.block_on(until_answered(target))?;
    // Training, which follows a start, is not part of a request.
    until_idle(pids)?;
    counter.prepare(pids)?;
    let mut load = runtime.block_on(Load::open(target, CONNECTIONS))?;
    let mut send = |requests| {
        runtime.block_on(load.run(StopCondition::Requests(requests)))?;
        until_idle(pids)
    };
    send(case.requests::<C>() / 2)?;
    counter.count(case.name, pids, || send(case.requests::<C>()))
}
