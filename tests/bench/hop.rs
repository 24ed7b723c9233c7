//! Proxy overhead: alternates calls through the mesh with direct calls to the same agent.

use std::time::Duration;

use anyhow::Result;

use crate::agent::{self, Agent};
use crate::audit::bare_sync;
use crate::load::{Load, Round, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders};
use crate::table::{Cell, Table};
use crate::timing::{Times, microseconds};
use crate::{Settings, process};

/// The length and number of rounds.
struct Plan {
    warm_up: Duration,
    round: Duration,
    rounds: u32,
}

/// One side of a comparison, over all its rounds.
#[derive(Default)]
struct Side {
    took: Duration,
    nanoseconds: Vec<u32>,
    mesh: Option<Duration>,
    agent: Option<Duration>,
}

/// Measures times, then counts. A quick run has no counts, and `--counts` no times. `--against`
/// only compares two binaries.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    if let Some(other) = &settings.against {
        return Ok(vec![crate::paired::run(settings, other)?]);
    }
    let mut tables = Vec::new();
    if !settings.counts {
        tables = times(settings)?;
    }
    if settings.counts || !settings.quick {
        tables.push(crate::counts::run(settings)?);
    }
    Ok(tables)
}

/// Measures at 1, 32 and 256 connections.
fn times(settings: &Settings) -> Result<Vec<Table>> {
    let plan = if settings.quick {
        Plan {
            warm_up: Duration::from_millis(200),
            round: Duration::from_millis(500),
            rounds: 2,
        }
    } else {
        Plan {
            warm_up: Duration::from_secs(1),
            round: Duration::from_secs(2),
            rounds: 5,
        }
    };
    let sync = bare_sync(&settings.work.join("bare"), plan.round)?;
    let agent = Agent::start()?;
    let mesh = MeshFolders::new(&settings.work)?.up()?;
    let card = agent::card_of(agent::NAME, &agent.authority, agent::MESSAGES);
    mesh.add(agent::NAME, &card)?;
    let mut table = Table::new(
        "One hop compared with a direct call to the same agent",
        &[
            "connections",
            "direct req/s",
            "direct p50 µs",
            "direct p99 µs",
            "hop req/s",
            "hop p50 µs",
            "hop p99 µs",
            "hop / direct req/s",
            "mesh CPU µs/req",
            "agent CPU µs/req",
        ],
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let token = mesh.token()?;
    for connections in [1, 32, 256] {
        let (direct, hop) = runtime.block_on(compare(connections, &plan, &agent, &mesh, &token))?;
        table.row(cells(connections, direct, hop));
    }
    mesh.stop()?;
    table.note(format!(
        "Each hop waits for its audit record to be synced; a bare append and sync takes {:.0} µs here (p50). \
         Generator, agent and mesh share the machine.",
        sync.median().as_secs_f64() * 1e6
    ));
    Ok([table]
        .into_iter()
        .chain(crate::sidecars::run(settings)?)
        .collect())
}

async fn compare(
    connections: usize,
    plan: &Plan,
    agent: &Agent,
    mesh: &Mesh,
    token: &str,
) -> Result<(Side, Side)> {
    let path = format!("/agents/{}", agent::NAME);
    let targets = [
        Target::message(&agent.authority, agent::MESSAGES, None),
        Target::message(&mesh.authority, &path, Some(token)),
    ];
    let [direct, hop] = &targets;
    let mut direct = Load::open(direct, connections).await?;
    let mut hop = Load::open(hop, connections).await?;
    let mut sides = (Side::default(), Side::default());
    for load in [&mut direct, &mut hop] {
        load.run(StopCondition::Time(plan.warm_up)).await?;
    }
    for _ in 0..plan.rounds {
        let pids = (mesh.pid(), agent.pid());
        sides.0.take(&mut direct, plan.round, pids).await?;
        sides.1.take(&mut hop, plan.round, pids).await?;
    }
    Ok(sides)
}

impl Side {
    /// Runs one round, and adds the CPU time of the mesh and the agent.
    async fn take(
        &mut self,
        load: &mut Load,
        time: Duration,
        (mesh, agent): (u32, u32),
    ) -> Result<()> {
        let before = (process::cpu(mesh), process::cpu(agent));
        let Round { took, nanoseconds } = load.run(StopCondition::Time(time)).await?;
        let spent = |before: Option<Duration>, pid| {
            before.and_then(|before| process::cpu(pid)?.checked_sub(before))
        };
        let add = |sum: &mut Option<Duration>, more: Option<Duration>| {
            *sum = more.map(|more| sum.unwrap_or_default() + more);
        };
        add(&mut self.mesh, spent(before.0, mesh));
        add(&mut self.agent, spent(before.1, agent));
        self.took += took;
        self.nanoseconds.extend(nanoseconds);
        Ok(())
    }

    fn requests(&self) -> f64 {
        self.nanoseconds.len() as f64
    }

    fn rate(&self) -> f64 {
        self.requests() / self.took.as_secs_f64()
    }

    fn per_request(&self, cpu: Option<Duration>) -> Cell {
        cpu.map_or(Cell::Missing, |cpu| {
            Cell::Number(cpu.as_secs_f64() * 1e6 / self.requests(), 1)
        })
    }
}

fn cells(connections: usize, direct: Side, hop: Side) -> Vec<Cell> {
    let ratio = hop.rate() / direct.rate();
    let rates = (direct.rate(), hop.rate());
    let mesh = hop.per_request(hop.mesh);
    let agent = direct.per_request(direct.agent);
    let direct = Times::of(direct.nanoseconds);
    let hop = Times::of(hop.nanoseconds);
    vec![
        Cell::text(connections.to_string()),
        Cell::Number(rates.0, 0),
        microseconds(direct.median(), 0),
        microseconds(direct.quantile(0.99), 0),
        Cell::Number(rates.1, 0),
        microseconds(hop.median(), 0),
        microseconds(hop.quantile(0.99), 0),
        Cell::Number(ratio, 2),
        mesh,
        agent,
    ]
}
