//! Memory of the mesh when idle and under load.

use anyhow::{Context, Result};

use crate::agent::{self, Agent};
use crate::load::{Load, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders, binary};
use crate::table::{Cell, Table};
use crate::{Settings, process};

/// Concurrent connections.
const CONNECTIONS: usize = 32;
/// Number of samples during the load.
const SAMPLES: u64 = 10;

/// Measures idle, after each tenth of the load, and idle again.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let requests: u64 = if settings.quick { 10_000 } else { 1_000_000 };
    let agent = Agent::start()?;
    let mesh = MeshFolders::new(&settings.work)?.up()?;
    let mut table = Table::new(
        "Memory of the mesh",
        &["", "resident MiB", "anonymous MiB", "peak MiB"],
    );
    sample(&mut table, "idle, just started", &mesh);
    let card = agent::card_of(agent::NAME, &agent.authority, agent::TASKS);
    mesh.add(agent::NAME, &card)?;
    let path = format!("/agents/{}", agent::NAME);
    let target = Target::message(&mesh.authority, &path, Some(&mesh.token()?));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut load = runtime.block_on(Load::open(&target, CONNECTIONS))?;
    for part in 1..=SAMPLES {
        runtime.block_on(load.run(StopCondition::Requests(requests / SAMPLES)))?;
        let so_far = requests / SAMPLES * part;
        sample(&mut table, &format!("after {so_far} requests"), &mesh);
    }
    std::thread::sleep(process::UNTIL_PURGED);
    sample(&mut table, "idle again", &mesh);
    mesh.stop()?;
    let size = std::fs::metadata(binary()?)?.len();
    table.note(format!(
        "Each request creates a task, whose owner the mesh records; {CONNECTIONS} connections. \
         File-backed memory is mostly the binary ({} MiB, including the deciders) and the store. \
         The last rows under load should not grow.",
        size >> 20
    ));
    Ok(vec![table])
}

fn sample(table: &mut Table, when: &str, mesh: &Mesh) {
    let mebibytes = |bytes: u64| Cell::Number(bytes as f64 / f64::from(1 << 20), 1);
    let row = match process::memory(mesh.pid()).context("no /proc") {
        Ok(memory) => [
            Cell::text(when),
            mebibytes(memory.resident),
            mebibytes(memory.anonymous),
            mebibytes(memory.peak),
        ],
        Err(_) => [
            Cell::text(when),
            Cell::Missing,
            Cell::Missing,
            Cell::Missing,
        ],
    };
    table.row(row);
}
