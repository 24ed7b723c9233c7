//! Counters shared by the history handle and the writer thread.

use std::sync::atomic::{AtomicU64, Ordering};

/// Statistics of the history since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Records written.
    pub records: u64,
    /// Records dropped because the queue was full or a write failed.
    pub lost: u64,
    /// Bytes that all files take now.
    pub bytes: u64,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) records: Counter,
    pub(crate) lost: Counter,
    pub(crate) bytes: Counter,
}

impl Counters {
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            records: self.records.get(),
            lost: self.lost.get(),
            bytes: self.bytes.get(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
