//! Keeps the newest durable records in memory, so that the one reader that follows the log does not
//! read and parse what this process has just written. A reader that falls behind uses the disk.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::record::Record;
use crate::replay::Bookmark;

/// A durable record with its place in the log.
pub(crate) struct Entry {
    pub(crate) record: Record,
    /// The size of its JSON.
    pub(crate) bytes: usize,
    /// The position after it.
    pub(crate) end: Bookmark,
}

impl Entry {
    fn index(&self) -> u64 {
        self.end.index.saturating_sub(1)
    }

    /// Its JSON stands for the texts that it owns.
    fn memory_bytes(&self) -> usize {
        size_of::<Self>().saturating_add(self.bytes)
    }
}

/// The durable records that the reader has not taken yet.
#[derive(Default)]
pub(crate) struct Recent(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// Consecutive records, oldest first.
    queue: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl Recent {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_limit(&self, bytes_max: usize) {
        self.lock().bytes_max = bytes_max;
    }

    /// Adds the records of a committed group, and drops the oldest beyond the limit.
    pub(crate) fn extend(&self, group: impl Iterator<Item = Entry>) {
        let mut entries = self.lock();
        for entry in group {
            entries.bytes = entries.bytes.saturating_add(entry.memory_bytes());
            entries.queue.push_back(entry);
            while entries.bytes > entries.bytes_max && entries.pop().is_some() {}
        }
    }

    /// Removes the records up to `index`, and returns that one if it is here.
    pub(crate) fn take(&self, index: u64) -> Option<Entry> {
        let mut entries = self.lock();
        while entries.queue.front()?.index() < index {
            entries.pop();
        }
        (entries.queue.front()?.index() == index).then(|| entries.pop())?
    }

    /// Returns the memory that a burst of records needed.
    pub(crate) fn shrink(&self) {
        self.lock().queue.shrink_to_fit();
    }
}

impl Entries {
    fn pop(&mut self) -> Option<Entry> {
        self.bytes = self
            .bytes
            .saturating_sub(self.queue.front()?.memory_bytes());
        self.queue.pop_front()
    }
}
