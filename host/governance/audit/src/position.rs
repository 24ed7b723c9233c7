//! A record's position in the log.

use std::hash::{Hash, Hasher};

/// A place in the log. Ordered and compared by index.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub(crate) index: u64,
    /// The group it is written with; 0 for what was read, not appended.
    /// An index is given out anew when its group failed; a group never is.
    pub(crate) group: u64,
}

impl Position {
    /// The first record of the log.
    pub const START: Self = Self::at(0);

    /// The record of `index`, counted from 0: to replay from there.
    #[must_use]
    pub const fn at(index: u64) -> Self {
        Self { index, group: 0 }
    }

    /// The record's index, counted from 0.
    #[must_use]
    pub const fn index(self) -> u64 {
        self.index
    }

    /// The place after it: where replay goes on when this was the last applied.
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
