//! Time from `kgents up` to listening and to the first response: cold, warm, and after a
//! crash.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::load::{Load, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders, binary};
use crate::table::{Cell, Table};
use crate::timing::{Times, milliseconds, nanoseconds};
use crate::{Settings, process};

/// A built-in agent, which needs no upstream.
const OWN_AGENT: &str = "/agents/echo";

/// The samples of one kind of start.
#[derive(Default)]
struct Starts {
    listening: Vec<u32>,
    answered: Vec<u32>,
    cpu: Vec<u32>,
}

/// Measures first starts, restarts, and starts after a crash.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let (times, requests) = if settings.quick {
        (2, 2_000)
    } else {
        (10, 50_000)
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut first = Starts::default();
    let mut again = Starts::default();
    let mut killed = Starts::default();
    for number in 0..times {
        let folders = MeshFolders::new(&settings.work.join(format!("first-{number}")))?;
        let mesh = runtime.block_on(first.start(folders))?;
        let mesh = runtime.block_on(again.start(mesh.stop()?))?;
        mesh.stop()?;
    }
    let mut folders = MeshFolders::new(&settings.work.join("killed"))?;
    for _ in 0..times {
        let mesh = folders.up()?;
        let target = Target::message(&mesh.authority, OWN_AGENT, Some(&mesh.token()?));
        let sent = async {
            let mut load = Load::open(&target, 32).await?;
            load.run(StopCondition::Requests(requests / times)).await
        };
        runtime.block_on(sent)?;
        let mesh = runtime.block_on(killed.start(mesh.kill()?))?;
        folders = mesh.stop()?;
    }
    let mut table = Table::new(
        "`kgents up` to the first answer",
        &["", "listens ms", "answered ms", "worst ms", "CPU ms"],
    );
    let process = Times::try_measure(10, || {
        let output = std::process::Command::new(binary()?)
            .arg("--version")
            .output()?;
        ensure!(output.status.success(), "`kgents --version` fails");
        Ok(())
    })?;
    table.row([
        Cell::text("the process alone (`kgents --version`)"),
        Cell::Missing,
        milliseconds(process.median(), 1),
        milliseconds(process.quantile(1.0), 1),
        Cell::Missing,
    ]);
    table.row(first.cells("first start, empty folders"));
    table.row(again.cells("restart"));
    table.row(killed.cells("after kill -9"));
    table.note(format!(
        "Medians of {times}. Answered: an authenticated SendMessage to the built-in echo agent, including its audit sync. \
         In the last row the audit log grows to {requests} interactions."
    ));
    Ok(vec![table])
}

impl Starts {
    /// Starts the mesh and makes one call.
    async fn start(&mut self, folders: MeshFolders) -> Result<Mesh> {
        // Issued first, so that it is not timed.
        let token = folders.token()?;
        let began = Instant::now();
        let mesh = folders.up()?;
        let target = Target::message(&mesh.authority, OWN_AGENT, Some(&token));
        let mut load = Load::open(&target, 1).await?;
        load.run(StopCondition::Requests(1)).await?;
        self.answered.push(nanoseconds(began.elapsed()));
        self.listening.push(nanoseconds(mesh.listening_after));
        let cpu = process::cpu(mesh.pid()).unwrap_or(Duration::ZERO);
        self.cpu.push(nanoseconds(cpu));
        Ok(mesh)
    }

    fn cells(self, name: &str) -> [Cell; 5] {
        let [listening, answered, cpu] = [self.listening, self.answered, self.cpu].map(Times::of);
        let cpu = match cpu.median() {
            Duration::ZERO => Cell::Missing,
            cpu => milliseconds(cpu, 0),
        };
        [
            Cell::text(name),
            milliseconds(listening.median(), 1),
            milliseconds(answered.median(), 1),
            milliseconds(answered.quantile(1.0), 1),
            cpu,
        ]
    }
}
