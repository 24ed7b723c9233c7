//! Metrics of the text encoder.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// One failure of the encoder.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct EncoderFailure {
    /// The failure's code.
    pub code: &'static str,
}

/// The encoder's metrics. They are created with the agent registry and registered later.
#[derive(Clone, Debug, Default)]
pub struct EncoderMetrics {
    failures: Family<EncoderFailure, Counter>,
    waiting: Gauge,
}

impl EncoderMetrics {
    /// Adds the metrics to a Prometheus registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "kgents_encoder_failures",
            "Failures of the embeddings endpoint or the installed model, by error code",
            self.failures.clone(),
        );
        registry.register(
            "kgents_agents_without_vectors",
            "Agents that are waiting for embeddings, and that only keyword search can find",
            self.waiting.clone(),
        );
    }

    /// Counts a failure.
    pub fn failed(&self, code: &'static str) {
        self.failures.get_or_create(&EncoderFailure { code }).inc();
    }

    /// Failures so far with this code.
    pub fn failures(&self, code: &'static str) -> u64 {
        self.failures.get_or_create(&EncoderFailure { code }).get()
    }

    /// Sets the number of agents that are waiting for embeddings.
    pub fn count_waiting(&self, count: usize) {
        self.waiting.set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}
