//! Metrics of records written to and dropped from history, read at each scrape.

use kgents_history::{Counts, History};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::fmt::{Debug, Error, Formatter};

/// Collects the counters of the history.
pub struct HistoryMetrics(Box<dyn Fn() -> Counts + Send + Sync>);

impl HistoryMetrics {
    /// Adds the collector to a metrics registry.
    pub fn register(history: &History, registry: &mut Registry) {
        registry.register_collector(Box::new(Self(Box::new(history.counter()))));
    }
}

impl Debug for HistoryMetrics {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> Result<(), Error> {
        formatter.write_str("HistoryMetrics")
    }
}

impl Collector for HistoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let counts = (self.0)();
        let counters = [
            (
                "kgents_history_records",
                "Records written to the replay history",
                counts.records,
            ),
            (
                "kgents_history_lost",
                "Records lost from the replay history to a full queue or a failed write",
                counts.lost,
            ),
        ];
        for (name, help, count) in counters {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(count).encode(metric)?;
        }
        let metric = encoder.encode_descriptor(
            "kgents_history_bytes",
            "Disk space that the replay history uses",
            None,
            MetricType::Gauge,
        )?;
        ConstGauge::new(counts.bytes).encode(metric)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;

    #[test]
    fn counts_are_shown_under_their_names() {
        let counts = || Counts {
            records: 3,
            lost: 2,
            bytes: 70,
        };
        let mut registry = Registry::default();
        registry.register_collector(Box::new(HistoryMetrics(Box::new(counts))));
        let mut page = String::new();
        encode(&mut page, &registry).unwrap();
        for line in [
            "kgents_history_records_total 3",
            "kgents_history_lost_total 2",
            "kgents_history_bytes 70",
        ] {
            assert!(page.lines().any(|known| known == line), "{line} in\n{page}");
        }
    }
}
