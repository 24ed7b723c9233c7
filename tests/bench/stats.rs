//! The time of the console's questions about a week of calls, and the memory that they take.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use kgents_audit::{DecisionOutcome, Inference};
use kgents_tests::generated_trail::{DAY_MS, TrailWriter};
use kgents_tests::{Mesh, Setup};

use crate::table::{Cell, Table};
use crate::timing::{Times, milliseconds};
use crate::{Settings, process};

const QUESTIONS: [(&str, &str); 7] = [
    ("a day in total", "stats?since=24h"),
    ("a week by agent", "stats?since=7d&by=agent"),
    (
        "a week by user, with series",
        "stats?since=7d&by=user&sort=cost&limit=10&series=true",
    ),
    (
        "a week of one agent",
        "stats?since=7d&agent=agent-7&by=caller",
    ),
    (
        "a week's map",
        "stats?since=7d&by=caller,agent,tool,model&limit=5000",
    ),
    ("the latest calls", "calls?since=7d"),
    (
        "an agent's failures, six days ago",
        "calls?since=7d&agent=agent-7&outcome=failed&limit=10",
    ),
];

/// Writes a week of calls by 500 users, each to 10 of 100 agents and to 5 models.
fn write_week(mesh: &Mesh, events: u64) -> Result<()> {
    let mut trail = TrailWriter::open(&mesh.data(), "eu");
    let mut rng = fastrand::Rng::with_seed(1);
    let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as u64;
    for number in 0..events {
        let user = rng.u32(..500);
        let age_ms = 7 * DAY_MS * (events - number) / events;
        let caller = format!("user-{user}");
        let agent = format!("agent-{}", (user + rng.u32(..10)) % 100);
        trail.call(now_ms - age_ms, (&caller, &agent), |spec| {
            spec.decision.latency_ms = rng.u64(20..2000);
            spec.processing.tokens = Some(rng.u64(..4000));
            if rng.u8(..4) == 0 {
                spec.action.kind = "INFER".into();
                spec.processing.inference = Some(Inference {
                    model: format!("model-{}", rng.u8(..5)),
                    cost_micros: Some(rng.u64(..50_000)),
                    ..Inference::default()
                });
            } else if age_ms > 6 * DAY_MS && rng.u8(..10) == 0 {
                spec.decision.outcome = DecisionOutcome::Failed;
            }
        });
    }
    Ok(())
}

fn field(mesh: &Mesh, path: &str, name: &str) -> serde_json::Value {
    let answer = mesh.client().get(path).json();
    answer.get(name).cloned().unwrap_or_default()
}

/// Starts the mesh, and returns the seconds until it has counted its trail.
fn start(mesh: &mut Mesh) -> f64 {
    let began = Instant::now();
    mesh.up();
    while field(mesh, "/v1/stats?since=1m", "complete") != true {
        std::thread::sleep(Duration::from_millis(200));
    }
    began.elapsed().as_secs_f64()
}

/// Asks each question five times.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let mut table = Table::new("Statistics of a week", &["measure", "value"]);
    let events = if settings.quick { 50_000 } else { 1_250_000 };
    let setup = || Setup {
        yaml: "cluster: eu".to_owned(),
        ..Setup::default()
    };
    let resident_mb = |mesh: &Mesh| {
        let memory = process::memory(mesh.pid()).context("no memory figure");
        memory.map(|it| it.resident as f64 / 1e6)
    };
    let mut empty = Mesh::folders(setup());
    let mut mesh = Mesh::folders(setup());
    write_week(&mesh, events)?;
    let mut figures = vec![
        ("calls", events as f64),
        ("first count, s", start(&mut mesh)),
    ];
    // The status reads the whole trail too, and the totals are saved after the count.
    while field(&mesh, "/v1/status", "requests").is_null() {
        std::thread::sleep(Duration::from_secs(1));
    }
    start(&mut empty);
    for (name, path) in QUESTIONS {
        let client = mesh.client();
        let path = format!("/v1/{path}");
        let times = Times::try_measure(5, || {
            let answer = client.get(&path);
            ensure!(answer.status == 200, "{}", answer.text());
            Ok(())
        })?;
        table.row([
            Cell::text(format!("{name}, ms")),
            milliseconds(times.median(), 0),
        ]);
    }
    let stored = std::fs::read_dir(mesh.data().join("stats"))?;
    let stored: Result<u64> = stored.map(|file| Ok(file?.metadata()?.len())).sum();
    figures.push(("stored totals, MB", stored? as f64 / 1e6));
    figures.push((
        "resident, above an empty mesh, MB",
        resident_mb(&mesh)? - resident_mb(&empty)?,
    ));
    mesh.kill();
    figures.push(("start after a kill, until counted, s", start(&mut mesh)));
    for (name, value) in figures {
        table.row([Cell::text(name), Cell::Number(value, 1)]);
    }
    Ok(vec![table])
}
