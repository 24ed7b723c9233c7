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

/// The result of one round.
struct Round {
    cpu_us: f64,
    calls_per_second: f64,
}

/// Compares the CPU time and the throughput of each kind of call with that of the `other` binary.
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
            "this req/s",
            "against req/s",
            "req/s ratio",
        ],
    );
    for (ours, theirs) in this.calls.iter().zip(&against.calls) {
        let mut times = Vec::new();
        for pair in 0..pairs {
            // Each binary goes first in every other pair, which cancels a steady drift.
            times.push(if pair % 2 == 0 {
                (
                    measure(&this, ours).await?,
                    measure(&against, theirs).await?,
                )
            } else {
                let first = measure(&against, theirs).await?;
                (measure(&this, ours).await?, first)
            });
        }
        let median = |figure: fn(&(Round, Round)) -> f64| quartiles(times.iter().map(figure))[1];
        let our_median = median(|pair| pair.0.cpu_us);
        let their_median = median(|pair| pair.1.cpu_us);
        let [low, ratio, high] = quartiles(times.iter().map(|pair| pair.0.cpu_us / pair.1.cpu_us));
        let throughput = [
            Cell::Number(median(|pair| pair.0.calls_per_second), 0),
            Cell::Number(median(|pair| pair.1.calls_per_second), 0),
            Cell::Number(
                median(|pair| pair.0.calls_per_second / pair.1.calls_per_second),
                2,
            ),
        ];
        let medians = [our_median, their_median].map(|time| Cell::Number(time, 1));
        let ratios = [ratio, low, high].map(|ratio| Cell::Number(ratio, 2));
        table.row(
            [Cell::text(ours.name)]
                .into_iter()
                .chain(medians)
                .chain(ratios)
                .chain(throughput),
        );
    }
    table.note(format!(
        "Medians of {pairs} pairs of one-second rounds. A CPU ratio below 1 means that this binary is \
         faster. If 1 lies between the quartiles, the difference may be noise."
    ));
    this.stop()?;
    against.stop()?;
    Ok(table)
}

async fn measure(workload: &Workload, call: &Call) -> Result<Round> {
    let measured = round(&call.target, &call.pids, workload.mesh.pid(), ROUND).await;
    let [requests, seconds, cpu_seconds, _] = measured.context(call.name)?;
    Ok(Round {
        cpu_us: cpu_seconds * 1e6 / requests,
        calls_per_second: requests / seconds,
    })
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
