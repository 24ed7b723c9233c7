//! Route cache counters, for metrics.

use super::shared::SharedCounts;
use std::sync::atomic::{AtomicU64, Ordering};

/// Route cache statistics. `entries` and `texts` are gauges, the others counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Decisions in memory.
    pub entries: usize,
    /// Texts in the similarity index.
    pub texts: usize,
    /// Questions answered from this process's memory.
    pub hits: u64,
    /// Hits that waited for an identical request in flight.
    pub waited: u64,
    /// Questions answered from the shared store.
    pub shared_hits: u64,
    /// Questions that had to be decided.
    pub misses: u64,
    /// Lookups that found a similar cached text.
    pub similar: u64,
    /// Decisions dropped because they might have changed.
    pub invalidated: u64,
    /// The shared store's counters.
    pub shared: SharedCounts,
}

/// A monotonic counter.
#[derive(Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The live counters behind [`Counts`].
#[derive(Default)]
pub(super) struct Counters {
    pub(super) hits: Counter,
    pub(super) waited: Counter,
    pub(super) shared_hits: Counter,
    pub(super) misses: Counter,
    pub(super) similar: Counter,
    pub(super) invalidated: Counter,
}
