//! A mesh with many agents and simulated sidecars: registration, start, routing and card changes.

mod cards;
mod simulated;

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::{Client, Mesh, Setup};
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::table::{Cell, Table};
use crate::timing::{Times, milliseconds, nanoseconds};
use crate::{Settings, encoder, process};
use simulated::Sidecars;

const POLICY: &str = r#"@id("open")
permit (principal in Group::"everyone", action in [Action::"use", Action::"ask"], resource);"#;
/// The fewest agents, so that each way of registering gets one.
const AGENTS_MIN: usize = 20;
const QUESTIONS: usize = 200;
const CHANGES: usize = 5;
/// Longer than the trainer waits for more changes, and then takes to build its training set.
const SETTLE: Duration = Duration::from_millis(2000);
/// How long to wait for embeddings and training.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The mesh, and the one process that answers the probes of all its agents.
struct Fleet {
    mesh: Mesh,
    client: Client,
    agent: Agent,
}

/// Measures 10,000 agents and 200 sidecars, or a few without the sentence encoder if quick.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let (agents, sidecars) = if settings.quick {
        (60, 4)
    } else {
        (10_000, 200)
    };
    let agents = settings.agents.unwrap_or(agents);
    let sidecars = settings.sidecars.unwrap_or(sidecars);
    ensure!(
        agents >= AGENTS_MIN && sidecars > 0,
        "--agents must be at least {AGENTS_MIN}, and --sidecars at least 1"
    );
    // Fails early if there are not enough topics.
    cards::question(agents - 1)?;
    let has_encoder = !settings.quick && encoder::open().is_ok();
    let mesh = Mesh::with(Setup {
        files: vec![("policies/open.cedar".to_owned(), POLICY.to_owned())],
        data: Some(settings.work.join("data")),
        model: has_encoder,
        ..Setup::default()
    });
    let client = mesh.client();
    let agent = Agent::start()?;
    let mut fleet = Fleet {
        mesh,
        client,
        agent,
    };
    let mut registration = fleet.register_all(agents)?;
    if !has_encoder {
        registration.note(
            "Nothing was embedded: that needs a run without --quick, after `kgents encoder install`.",
        );
    }
    let mut table = Table::new(
        format!("{agents} agents and {sidecars} simulated sidecars"),
        &["measure", "value"],
    );
    let ready = fleet.restart(0..0)?;
    table.row([Cell::text("start until ready, ms"), milliseconds(ready, 0)]);
    fleet.settle()?;
    // One interval of probes, unless quick.
    let idle = Duration::from_secs(if settings.quick { 1 } else { 10 });
    table.row([
        Cell::text("idle without sidecars, % of a core"),
        fleet.idle_cpu(idle),
    ]);
    let running = fleet.start_sidecars(sidecars, agents, &mut table)?;
    table.row([
        Cell::text("idle with sidecars, % of a core"),
        fleet.idle_cpu(idle),
    ]);
    fleet.route(agents, &mut table)?;
    fleet.change_cards(&running, &mut table)?;
    table.row([
        Cell::text("peak memory with sidecars, MiB"),
        fleet.memory(|memory| memory.peak),
    ]);
    Ok(vec![registration, table])
}

impl Fleet {
    /// Registers a twentieth and then up to half by the API, one at a time, and the rest from files.
    /// The second row includes the first, so that it shows how the cost grows with the cards.
    fn register_all(&mut self, agents: usize) -> Result<Table> {
        let mut table = Table::new(
            "Registering cards with four examples, until they are embedded and trained on",
            &[
                "from",
                "cards",
                "took s",
                "CPU s",
                "CPU ms/card",
                "peak MiB",
                "then resident MiB",
                "then anonymous MiB",
            ],
        );
        let few = agents / 20;
        let half = agents / 2;
        self.settle()?;
        let began = Instant::now();
        let before = process::cpu(self.mesh.pid());
        for (pauses, numbers) in [(1, 0..few), (2, few..half)] {
            let cards = numbers.end;
            for number in numbers {
                self.register(number, "")?;
            }
            self.settle()?;
            let took = began.elapsed().saturating_sub(SETTLE * pauses);
            table.row(self.cost("API", cards, took, before));
        }
        let began = Instant::now();
        self.restart(half..agents)?;
        self.settle()?;
        let took = began.elapsed().saturating_sub(SETTLE);
        table.row(self.cost(
            "files, at a start",
            agents - half,
            took,
            Some(Duration::ZERO),
        ));
        Ok(table)
    }

    fn cost(
        &self,
        from: &str,
        cards: usize,
        took: Duration,
        cpu_before: Option<Duration>,
    ) -> [Cell; 8] {
        let cpu = self.cpu_seconds_since(cpu_before);
        [
            Cell::text(from),
            Cell::Number(cards as f64, 0),
            Cell::Number(took.as_secs_f64(), 1),
            cpu.map_or(Cell::Missing, |cpu| Cell::Number(cpu, 1)),
            cpu.map_or(Cell::Missing, |cpu| {
                Cell::Number(cpu * 1e3 / cards as f64, 1)
            }),
            self.memory(|memory| memory.peak),
            self.memory(|memory| memory.resident),
            self.memory(|memory| memory.anonymous),
        ]
    }

    fn register(&self, number: usize, note: &str) -> Result<()> {
        let card = cards::card(number, &self.agent.authority, note)?;
        let body = json!({ "name": cards::name(number), "card": card, "probe": false });
        let answer = self.client.post("/v1/agents", &body);
        ensure!(answer.status < 300, "cannot register: {}", answer.text());
        Ok(())
    }

    /// Stops the mesh, writes these agents' files, and returns how long the next start takes.
    fn restart(&mut self, numbers: Range<usize>) -> Result<Duration> {
        self.mesh.terminate();
        ensure!(self.mesh.ended().success(), "{}", self.mesh.log());
        for number in numbers {
            let card = cards::card(number, &self.agent.authority, "")?;
            let path = format!("agents/{}.json", cards::name(number));
            self.mesh.write(&path, &card.to_string());
        }
        let began = Instant::now();
        self.mesh.up();
        let took = began.elapsed();
        self.client = self.mesh.client();
        Ok(took)
    }

    /// Waits until all cards are embedded, and the trainer has been idle for [`SETTLE`].
    fn settle(&self) -> Result<()> {
        let began = Instant::now();
        let mut busy_at = began;
        while busy_at.elapsed() < SETTLE {
            ensure!(
                began.elapsed() < SETTLE_TIMEOUT,
                "timed out waiting for embeddings and training; lower --agents"
            );
            std::thread::sleep(SETTLE / 4);
            let metrics = self.mesh.metrics();
            let has = |line: &str| metrics.lines().any(|found| found == line);
            let is_in =
                |state: &str| has(&format!("kgents_router_model_state{{state=\"{state}\"}} 1"));
            ensure!(!is_in("failed"), "training failed: {}", self.mesh.log());
            if !has("kgents_agents_without_vectors 0") || is_in("waiting") || is_in("learning") {
                busy_at = Instant::now();
            }
        }
        Ok(())
    }

    fn start_sidecars(&self, count: usize, agents: usize, table: &mut Table) -> Result<Sidecars> {
        let token = |number: usize| {
            let name = format!("caller-{number}");
            let output = self.mesh.cli(&["identity", "join", &name]).ended(0);
            output.stdout.trim().to_owned()
        };
        let tokens: Vec<String> = (0..count).map(token).collect();
        let authority = self.mesh.url().trim_start_matches("http://");
        let began = Instant::now();
        let sidecars = Sidecars::start(authority, tokens, agents)?;
        let took = Cell::Number(began.elapsed().as_secs_f64(), 1);
        table.row([Cell::text("all sidecars have all cards, s"), took]);
        Ok(sidecars)
    }

    /// Asks a new question for each of some agents. Fails unless most rank their agent first.
    fn route(&self, agents: usize, table: &mut Table) -> Result<()> {
        let mut times = Vec::new();
        let mut first = 0_usize;
        let mut accepted = 0_usize;
        for number in (0..agents).step_by(agents / QUESTIONS + 1) {
            let question = json!({ "text": cards::question(number)? });
            let began = Instant::now();
            let answer = self.client.post("/v1/route", &question);
            times.push(nanoseconds(began.elapsed()));
            ensure!(answer.status == 200, "cannot route: {}", answer.text());
            let decision = answer.json();
            let name = cards::name(number);
            let agent = |path: &str| decision.pointer(path).and_then(Value::as_str);
            let chosen = agent("/agent");
            accepted += usize::from(chosen == Some(name.as_str()));
            let best = chosen.or_else(|| agent("/alternatives/0/agent"));
            first += usize::from(best == Some(name.as_str()));
        }
        let asked = times.len();
        ensure!(
            first * 2 > asked,
            "only {first} of {asked} questions ranked their agent first"
        );
        let percent = |count: usize| Cell::Number(count as f64 * 100.0 / asked as f64, 1);
        let times = Times::of(times);
        for (name, value) in [
            ("routing: right agent first, %", percent(first)),
            ("routing: right agent accepted, %", percent(accepted)),
            ("routing: p50, ms", milliseconds(times.median(), 1)),
            ("routing: p99, ms", milliseconds(times.quantile(0.99), 1)),
        ] {
            table.row([Cell::text(name), value]);
        }
        Ok(())
    }

    /// Times each change from its request until the last sidecar has verified it.
    fn change_cards(&self, sidecars: &Sidecars, table: &mut Table) -> Result<()> {
        let mut times = Vec::new();
        for number in 0..CHANGES {
            let note = format!(", with discount {number}");
            let began = Instant::now();
            self.register(number, &note)?;
            times.push(sidecars.wait_for_card(&note)?.duration_since(began));
        }
        times.sort_unstable();
        for (name, time) in [
            ("median", times.get(CHANGES / 2)),
            ("slowest", times.last()),
        ] {
            table.row([
                Cell::text(format!("a changed card is in all sidecars, {name}, ms")),
                milliseconds(*time.context("no card was changed")?, 0),
            ]);
        }
        Ok(())
    }

    fn cpu_seconds_since(&self, before: Option<Duration>) -> Option<f64> {
        Some(
            process::cpu(self.mesh.pid())?
                .saturating_sub(before?)
                .as_secs_f64(),
        )
    }

    fn idle_cpu(&self, time: Duration) -> Cell {
        let before = process::cpu(self.mesh.pid());
        std::thread::sleep(time);
        let percent = |cpu: f64| Cell::Number(cpu * 100.0 / time.as_secs_f64(), 1);
        self.cpu_seconds_since(before)
            .map_or(Cell::Missing, percent)
    }

    /// One figure of the mesh's memory, in MiB. The peak is that since its last start.
    fn memory(&self, figure: fn(process::Memory) -> u64) -> Cell {
        let mebibytes = |memory| Cell::Number(figure(memory) as f64 / 1024.0 / 1024.0, 0);
        process::memory(self.mesh.pid()).map_or(Cell::Missing, mebibytes)
    }
}
