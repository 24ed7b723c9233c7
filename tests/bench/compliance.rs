//! Time and peak memory of verifying, reporting on and exporting a generated audit log.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kgents_tests::generated_trail::TrailWriter;

use crate::mesh::binary;
use crate::table::{Cell, Table};
use crate::{Settings, process};

/// Runs each command once.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let mut table = Table::new(
        "Reading a trail",
        &["interactions", "command", "seconds", "peak MB"],
    );
    let totals: &[u64] = if settings.quick {
        &[50_000]
    } else {
        &[124_789, 1_247_892]
    };
    for total in totals {
        let data = settings.work.join(total.to_string());
        TrailWriter::open(&data, "eu").fill(*total);
        let report = "compliance report --start 2025-12-01 --end 2025-12-11";
        for (name, words) in [
            ("audit verify", "audit verify"),
            ("compliance report, first", report),
            ("compliance report, repeated", report),
            (
                "compliance report, another period",
                "compliance report --start 2025-12-02 --end 2025-12-11",
            ),
            ("audit export, Parquet", "audit export - --format parquet"),
        ] {
            let began = Instant::now();
            let mut peak = 0;
            let mut child = Command::new(binary()?)
                .args(words.split(' '))
                .arg("--data")
                .arg(&data)
                .stdout(Stdio::null())
                .spawn()?;
            while child.try_wait()?.is_none() {
                peak = peak.max(process::memory(child.id()).map_or(0, |memory| memory.resident));
                std::thread::sleep(Duration::from_millis(10));
            }
            ensure!(child.wait()?.success(), "`kgents {words}` failed");
            table.row([
                Cell::Number(*total as f64, 0),
                Cell::text(name),
                Cell::Number(began.elapsed().as_secs_f64(), 2),
                Cell::Number(peak as f64 / 1e6, 0),
            ]);
        }
    }
    table.note("Each log has 20 % more events, in the week before the reporting period.");
    Ok(vec![table])
}
