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

/// What is counted of the encoder; the registry has it before the rest is there.
#[derive(Clone, Debug, Default)]
pub struct EncoderMetrics {
    failures: Family<EncoderFailure, Counter>,
    waiting: Gauge,
}

impl EncoderMetrics {
    /// Registers them.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "kgents_encoder_failures",
            "Failed encoder requests, by error code",
            self.failures.clone(),
        );
        registry.register(
            "kgents_agents_without_vectors",
            "Agents waiting for embeddings, found by lexical search only",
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

    /// Tells how many agents wait for vectors now.
    pub fn count_waiting(&self, count: usize) {
        self.waiting.set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}
