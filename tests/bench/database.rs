//! Calls with the state in PostgreSQL, compared with the embedded mode, and failover times.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::http::message;
use kgents_tests::mesh::leads;
use kgents_tests::{Client, Mesh, Postgres, Setup, until};

use crate::agent::{self, Agent};
use crate::load::{Load, Round, StopCondition, Target};
use crate::table::{Cell, Table};
use crate::timing::{Times, microseconds, milliseconds, nanoseconds};
use crate::{Settings, process};

const CONNECTIONS: usize = 32;
const WARM_UP: Duration = Duration::from_millis(100);
const LATENCY_ROUND: Duration = Duration::from_millis(400);
const LOAD_ROUND: Duration = Duration::from_millis(1500);

/// One way to call the agent, and its sums over all rounds.
struct Case {
    name: &'static str,
    target: Target,
    /// The leader and, if it takes part, the standby.
    pids: [Option<u32>; 2],
    database: Option<u32>,
    /// At one connection, in nanoseconds.
    latencies: Vec<u32>,
    load: Round,
    /// Of the leader, the standby and the database, under load.
    cpu: [Option<Duration>; 3],
    /// The leader's writes under load.
    commits: u64,
}

/// Measures the embedded mode, a leader and a standby in alternating rounds, and then failovers.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let mut table = Table::new(
        "State in PostgreSQL: latency at 1 connection, the rest at 32",
        &[
            "call through",
            "p50 µs",
            "req/s",
            "leader CPU µs/req",
            "standby CPU µs/req",
            "database CPU µs/req",
            "commits/req",
        ],
    );
    let Some(mut server) = Postgres::start() else {
        table.note("PostgreSQL cannot be started, so nothing was measured.");
        return Ok(vec![table]);
    };
    server.use_production_settings();
    server.sql("create table bare (record text)");
    let replica = || {
        Mesh::with(Setup {
            args: server.arguments(&server.url()),
            ..Setup::default()
        })
    };
    let agent = Agent::start()?;
    let embedded = Mesh::start();
    let leader = replica();
    let registration = agent.registration(agent::NAME)?;
    for mesh in [&embedded, &leader] {
        let added = mesh.client().post("/v1/agents", &registration);
        ensure!(added.status < 300, "{}", added.text());
    }
    let standby = replica();
    let mut cases = [
        Case::new("the embedded mode", &embedded, None),
        Case::new("the leader", &leader, server.pid()),
        Case {
            pids: [Some(leader.pid()), Some(standby.pid())],
            ..Case::new("a standby", &standby, server.pid())
        },
    ];
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (rounds, failovers) = if settings.quick { (1, 1) } else { (3, 2) };
    let mut commits = Vec::new();
    for _ in 0..rounds {
        let times = server.time("insert into bare values (repeat('x', 500))", 300);
        commits.extend(times.into_iter().map(nanoseconds));
        for case in &mut cases {
            runtime.block_on(case.measure(&server)).context(case.name)?;
        }
    }
    for case in cases {
        table.row(case.cells());
    }
    table.note(format!(
        "A bare insert and commit takes {:.0} µs here (p50). The database is on loopback, without TLS or a standby. \
         All state is in `{}`; if that is a tmpfs, set TMPDIR to a folder on a disk.",
        Times::of(commits).median().as_secs_f64() * 1e6,
        std::env::temp_dir().display()
    ));
    Ok(vec![table, fail_over(leader, standby, failovers)])
}

/// The leader numbers its writes, and each is one commit.
fn commits_so_far(server: &Postgres) -> Result<u64> {
    let sum = server.sql("select sum(sequence) from kgents_lanes");
    sum.parse().context("cannot count the leader's commits")
}

fn agent_path() -> String {
    format!("/agents/{}", agent::NAME)
}

impl Case {
    fn new(name: &'static str, mesh: &Mesh, database: Option<u32>) -> Self {
        let authority = mesh.url().trim_start_matches("http://");
        Self {
            name,
            target: Target::message(authority, &agent_path(), Some(&mesh.token(&[]))),
            pids: [Some(mesh.pid()), None],
            database,
            latencies: Vec::new(),
            load: Round::default(),
            cpu: [None; 3],
            commits: 0,
        }
    }

    fn cpu_so_far(&self) -> [Option<Duration>; 3] {
        let [leader, standby] = self.pids.map(|pid| process::cpu(pid?));
        let database = self.database.and_then(process::cpu_of_tree);
        [leader, standby, database]
    }

    /// Runs one round at one connection, and one under load.
    async fn measure(&mut self, server: &Postgres) -> Result<()> {
        let mut one = Load::open(&self.target, 1).await?;
        let mut many = Load::open(&self.target, CONNECTIONS).await?;
        many.run(StopCondition::Time(WARM_UP)).await?;
        let round = one.run(StopCondition::Time(LATENCY_ROUND)).await?;
        self.latencies.extend(round.nanoseconds);
        let commits_before = commits_so_far(server)?;
        let before = self.cpu_so_far();
        let round = many.run(StopCondition::Time(LOAD_ROUND)).await?;
        let after = self.cpu_so_far();
        self.commits += commits_so_far(server)?.saturating_sub(commits_before);
        for ((sum, before), after) in self.cpu.iter_mut().zip(before).zip(after) {
            let both = before.zip(after);
            *sum =
                both.map(|(before, after)| sum.unwrap_or_default() + after.saturating_sub(before));
        }
        self.load.took += round.took;
        self.load.nanoseconds.extend(round.nanoseconds);
        Ok(())
    }

    fn cells(self) -> impl Iterator<Item = Cell> {
        let requests = self.load.nanoseconds.len() as f64;
        let per_request = |cpu: Duration| Cell::Number(cpu.as_secs_f64() * 1e6 / requests, 1);
        let cpu = self.cpu.map(|cpu| cpu.map_or(Cell::Missing, per_request));
        let first = [
            Cell::text(self.name),
            microseconds(Times::of(self.latencies).median(), 0),
            Cell::Number(requests / self.load.took.as_secs_f64(), 0),
        ];
        let commits = match self.database {
            Some(_) => Cell::Number(self.commits as f64 / requests, 2),
            None => Cell::Missing,
        };
        first.into_iter().chain(cpu).chain([commits])
    }
}

/// Ends the leader `times` times with each signal. It returns as the next standby.
fn fail_over(mut leader: Mesh, mut standby: Mesh, times: usize) -> Table {
    let mut table = Table::new(
        "From a signal to the leader until a call through the standby succeeds",
        &["signal", "ms", "failed calls"],
    );
    let token = leader.token(&[]);
    for signal in ["TERM", "KILL"].repeat(times) {
        let client = Client::new(standby.url(), Some(&token));
        let call = || {
            let request = client.rpc_request(&agent_path(), "SendMessage", &message("hello"));
            let answer = request.try_send();
            answer.is_ok_and(|answer| answer.text().contains(r#""result":"#))
        };
        until("the standby to serve", || call().then_some(()));
        let began = Instant::now();
        let mut failed = 0_u32;
        leader.signal(signal);
        let took = until("a call under the next leader", || {
            let succeeded = call();
            let took = began.elapsed();
            failed += u32::from(!succeeded);
            // The old leader may serve a call before it handles the signal.
            (succeeded && leads(&standby)).then_some(took)
        });
        table.row([
            Cell::text(format!("SIG{signal}")),
            milliseconds(took, 0),
            Cell::Number(f64::from(failed), 0),
        ]);
        leader.ended();
        leader.up();
        std::mem::swap(&mut leader, &mut standby);
    }
    table.note("Two replicas without other load, so the standby becomes the leader.");
    table
}
