//! A record's position in the log.

use std::hash::{Hash, Hasher};

/// A place in the log. Ordered and compared by index.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub(crate) index: u64,
    /// The record's group number; 0 for a position that did not come from `append`. Indexes are
    /// reused after a group fails, but group numbers never are.
    pub(crate) group: u64,
}

impl Position {
    /// The first record of the log.
    pub const START: Self = Self::at(0);

    /// Returns the position of the zero-based `index`, as a starting point for replay.
    #[must_use]
    pub const fn at(index: u64) -> Self {
        Self { index, group: 0 }
    }

    /// The record's index, counted from 0.
    #[must_use]
    pub const fn index(self) -> u64 {
        self.index
    }

    /// Returns the following position, where replay resumes after this record.
    #[must_use]
    pub const fn next(self) -> Self {
        Self::at(self.index.saturating_add(1))
    }
}

impl PartialEq for Position {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}

impl Eq for Position {}

impl Hash for Position {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.index.hash(state);
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.index.cmp(&other.index)
    }
}
