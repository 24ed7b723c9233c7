//! The one reader that follows the log: from memory while it keeps up, and otherwise from the disk.

use std::ops::Range;

use crate::error::Error;
use crate::log::Log;
use crate::position::Position;
use crate::record::Record;
use crate::replay::{Bookmark, Replay};

impl Log {
    /// Iterates over the durable records with these indices, for the one reader that follows the log.
    /// A record comes from memory at most once, and otherwise from the disk, which blocks. `bookmark`
    /// is as for [`Replay::resuming`].
    #[must_use]
    pub fn follow(&self, indices: Range<u64>, bookmark: Option<Bookmark>) -> Following<'_> {
        if indices.is_empty() {
            self.recent().shrink();
        }
        Following {
            log: self,
            indices,
            bookmark,
            replay: None,
            returned_bytes: 0,
        }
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

impl Following<'_> {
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
                self.indices.start = position.next().index();
                self.bookmark = replay.bookmark();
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
        self.indices.start = entry.end.index;
        self.bookmark = Some(entry.end);
        Some(Ok((Position::at(index), entry.record)))
    }
}
