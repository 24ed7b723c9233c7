//! The sums of some calls, with a sparse histogram of their latencies. Pure.

use std::sync::LazyLock;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::model::{Figures, Series};

/// One significant digit gives 16 buckets for each doubling, so a bucket's middle is within 4 %.
const DIGITS: u8 = 1;

/// An empty histogram, for the bounds of its buckets.
static BUCKETS: LazyLock<Option<Histogram<u64>>> = LazyLock::new(|| Histogram::new(DIGITS).ok());

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub calls: u64,
    pub failures: u64,
    pub denials: u64,
    pub agent_tokens: u64,
    pub model_tokens: u64,
    pub cost_micros: u64,
    /// The middle of each bucket in milliseconds, ascending, and its count. Most keys have a few calls
    /// a minute, for which a dense histogram would be a hundred times as large.
    pub latencies: SmallVec<(u32, u64), 2>,
}

impl Totals {
    pub fn record_latency(&mut self, latency_ms: u64) {
        let latency_ms = latency_ms.min(u32::MAX.into());
        let middle = BUCKETS.as_ref().map(|it| it.median_equivalent(latency_ms));
        self.add_latency(middle.unwrap_or(latency_ms) as u32, 1);
    }

    fn add_latency(&mut self, middle_ms: u32, count: u64) {
        let index = self.latencies.partition_point(|(ms, _)| *ms < middle_ms);
        match self.latencies.get_mut(index) {
            Some((ms, sum)) if *ms == middle_ms => *sum += count,
            _ => self.latencies.insert(index, (middle_ms, count)),
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.failures += other.failures;
        self.denials += other.denials;
        self.agent_tokens = self.agent_tokens.saturating_add(other.agent_tokens);
        self.model_tokens = self.model_tokens.saturating_add(other.model_tokens);
        self.cost_micros = self.cost_micros.saturating_add(other.cost_micros);
        for &(middle_ms, count) in &other.latencies {
            self.add_latency(middle_ms, count);
        }
    }

    fn percentiles_ms(&self) -> Option<[u64; 3]> {
        self.latencies.first()?;
        let mut histogram = BUCKETS.clone()?;
        for &(middle_ms, count) in &self.latencies {
            histogram.record_n(middle_ms.into(), count).ok()?;
        }
        let at = |quantile| histogram.median_equivalent(histogram.value_at_quantile(quantile));
        Some([0.5, 0.95, 0.99].map(at))
    }

    pub fn figures(&self) -> Figures {
        let admitted = self.calls - self.denials;
        let percentiles = self.percentiles_ms();
        Figures {
            calls: self.calls,
            failures: self.failures,
            denials: self.denials,
            success_rate: (admitted > 0)
                .then(|| (admitted - self.failures) as f64 / admitted as f64),
            p50_ms: percentiles.map(|[p50, _, _]| p50),
            p95_ms: percentiles.map(|[_, p95, _]| p95),
            p99_ms: percentiles.map(|[_, _, p99]| p99),
            agent_tokens: self.agent_tokens,
            model_tokens: self.model_tokens,
            cost: self.cost_micros as f64 / 1e6,
        }
    }
}

/// The series of these steps.
pub(crate) fn series(steps: &[Totals]) -> Series {
    let mut series = Series::default();
    for step in steps.iter().map(Totals::figures) {
        series.calls.push(step.calls);
        series.failures.push(step.failures);
        series.denials.push(step.denials);
        series.agent_tokens.push(step.agent_tokens);
        series.model_tokens.push(step.model_tokens);
        series.cost.push(step.cost);
        series.p50_ms.push(step.p50_ms);
        series.p95_ms.push(step.p95_ms);
    }
    series
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn percentiles_are_within_4_percent(mut all in prop::collection::vec(0..4_000_000u64, 1..300)) {
            let mut sum = Totals::default();
            for &latency_ms in &all {
                let mut one = Totals::default();
                one.record_latency(latency_ms);
                sum.add(&one);
            }
            all.sort_unstable();
            for (quantile, found) in [0.5, 0.95, 0.99].into_iter().zip(sum.percentiles_ms().unwrap()) {
                let exact = all[(quantile * all.len() as f64).ceil() as usize - 1];
                prop_assert!(found.abs_diff(exact) * 25 <= exact, "{found} for {exact}");
            }
        }
    }
}
