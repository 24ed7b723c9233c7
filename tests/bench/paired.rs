//! `hop --against`: times two binaries in turns. The speed of a shared machine drifts, so only the
//! ratio within a pair of rounds compares them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::Settings;
use crate::mesh::binary;
use crate::sidecars::round;
use crate::table::{Cell, Table};
use crate::workload::{Call, Workload};

const ROUND: Duration = Duration::from_secs(1);

/// Compares the CPU time of each kind of call with that of the `other` binary.
#[tokio::main(flavor = "current_thread")]
pub async fn run(settings: &Settings, other: &Path) -> Result<Table> {
    let pairs = if settings.quick { 3 } else { 9 };
    let this = Workload::start(&binary()?, &settings.work.join("this"))?;
    let against = Workload::start(other, &settings.work.join("against"))
        .with_context(|| format!("cannot run a mesh from `{}`", other.display()))?;
    this.until_ready().await?;
    against.until_ready().await?;
    let mut table = Table::new(
        format!("CPU a call at 32 connections, against {}", other.display()),
        &[
            "call",
            "this µs",
            "against µs",
            "ratio",
            "first quartile",
            "third quartile",
        ],
    );
    for (ours, theirs) in this.calls.iter().zip(&against.calls) {
        let mut times = Vec::new();
        for pair in 0..pairs {
            // Each binary goes first in every other pair, which cancels a steady drift.
            times.push(if pair % 2 == 0 {
                (cpu_us(&this, ours).await?, cpu_us(&against, theirs).await?)
            } else {
                let first = cpu_us(&against, theirs).await?;
                (cpu_us(&this, ours).await?, first)
            });
        }
        let [_, our_median, _] = quartiles(times.iter().map(|pair| pair.0));
        let [_, their_median, _] = quartiles(times.iter().map(|pair| pair.1));
        let [low, ratio, high] = quartiles(times.iter().map(|pair| pair.0 / pair.1));
        let medians = [our_median, their_median].map(|time| Cell::Number(time, 1));
        let ratios = [ratio, low, high].map(|ratio| Cell::Number(ratio, 2));
        table.row(
            [Cell::text(ours.name)]
                .into_iter()
                .chain(medians)
                .chain(ratios),
        );
    }
    table.note(format!(
        "Medians of {pairs} pairs of one-second rounds. A ratio below 1 means that this binary is \
         faster. If 1 lies between the quartiles, the difference may be noise."
    ));
    this.stop()?;
    against.stop()?;
    Ok(table)
}

/// The CPU time of a call in one round, in microseconds.
async fn cpu_us(workload: &Workload, call: &Call) -> Result<f64> {
    let measured = round(&call.target, &call.pids, workload.mesh.pid(), ROUND).await;
    let [requests, _, cpu_seconds, _] = measured.context(call.name)?;
    Ok(cpu_seconds * 1e6 / requests)
}

/// The first quartile, the median and the third quartile.
fn quartiles(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_by(f64::total_cmp);
    let count = sorted.len();
    [1, 2, 3].map(|quarters| {
        sorted
            .get(count * quarters / 4)
            .copied()
            .unwrap_or(f64::NAN)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quartiles_are_symmetric_and_ignore_an_outlier() {
        let nine = [9e9, 8.0, 7.0, 6.0, 5.0, 4.0, 3.0, 2.0, 1.0];
        assert_eq!(quartiles(nine.into_iter()), [3.0, 5.0, 7.0]);
        assert_eq!(quartiles([2.0, 3.0, 1.0].into_iter()), [1.0, 2.0, 3.0]);
    }
}
