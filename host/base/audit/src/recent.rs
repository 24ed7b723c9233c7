//! Keeps the newest durable records in memory, so that the one reader that follows the log does not
//! read and parse what this process has just written. A reader that falls behind uses the disk.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::Error;
use crate::log::Log;
use crate::position::Position;
use crate::record::Record;
use crate::replay::{Bookmark, Replay};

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
    fn take(&self, index: u64) -> Option<Entry> {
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
        self.bytes = (self.bytes).saturating_sub(self.queue.front()?.memory_bytes());
        self.queue.pop_front()
    }
}

/// The records of [`Log::follow`], in order. Ends after the first error.
pub struct Following<'a> {
    log: &'a Log,
    /// The indices that are still to be read.
    indices: Range<u64>,
    bookmark: Option<Bookmark>,
    /// Set while the records are not in memory.
    replay: Option<Replay>,
    returned_bytes: usize,
}

impl<'a> Following<'a> {
    pub(crate) fn new(log: &'a Log, indices: Range<u64>, bookmark: Option<Bookmark>) -> Self {
        Self {
            log,
            indices,
            bookmark,
            replay: None,
            returned_bytes: 0,
        }
    }

    /// The position after the last returned record, for the next [`Log::follow`].
    #[must_use]
    pub const fn bookmark(&self) -> Option<Bookmark> {
        self.bookmark
    }

    /// The size of the JSON of all records that it has returned.
    #[must_use]
    pub const fn returned_bytes(&self) -> usize {
        self.returned_bytes
    }

    fn read_from_disk(&mut self) -> Option<Result<(Position, Record), Error>> {
        let from = Position::at(self.indices.start);
        let open = || self.log.replay(from).resuming(self.bookmark);
        let replay = self.replay.get_or_insert_with(open);
        let before = replay.returned_bytes();
        let item = replay.next()?;
        let bytes = replay.returned_bytes().saturating_sub(before);
        self.returned_bytes = self.returned_bytes.saturating_add(bytes);
        match &item {
            // Expired records are skipped, so the next one may be beyond the range.
            Ok((position, _)) if position.index() >= self.indices.end => return None,
            Ok((position, _)) => {
                (self.indices.start, self.bookmark) = (position.next().index(), replay.bookmark());
            }
            Err(_) => self.indices.start = self.indices.end,
        }
        Some(item)
    }
}

impl Iterator for Following<'_> {
    type Item = Result<(Position, Record), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.indices.is_empty() {
            return None;
        }
        let index = self.indices.start;
        let Some(entry) = self.log.recent().take(index) else {
            return self.read_from_disk();
        };
        self.replay = None;
        self.returned_bytes = self.returned_bytes.saturating_add(entry.bytes);
        (self.indices.start, self.bookmark) = (entry.end.index, Some(entry.end));
        Some(Ok((Position::at(index), entry.record)))
    }
}
