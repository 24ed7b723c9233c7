//! Usage by caller, and the current day's usage of an account whose window is not a day.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Callers beyond the tracking limit are counted together under this name.
pub const OTHERS: &str = "(others)";

/// The usage of one day, in the account's time zone. It limits nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Today {
    /// The number of the day.
    pub number: u64,
    /// Tokens by caller.
    pub consumers: BTreeMap<String, u64>,
}

impl Today {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Advances to a day. It never moves backwards.
    pub fn roll(&mut self, number: u64) {
        if number > self.number {
            self.number = number;
            self.consumers.clear();
        }
    }
}

/// Adds to a caller's tokens, or to those of [`OTHERS`] if there is no room for the caller.
pub(super) fn add(consumers: &mut BTreeMap<String, u64>, consumer: &str, tokens: u64, max: usize) {
    if let Some(used) = consumers.get_mut(consumer) {
        *used = used.saturating_add(tokens);
        return;
    }
    let has_room = consumers.len() < max;
    let name = if has_room { consumer } else { OTHERS };
    let used = consumers.entry(name.to_owned()).or_default();
    *used = used.saturating_add(tokens);
}

/// Reverses [`add`].
pub(super) fn subtract(consumers: &mut BTreeMap<String, u64>, consumer: &str, tokens: u64) {
    let known = consumers.contains_key(consumer);
    let name = if known { consumer } else { OTHERS };
    if let Some(used) = consumers.get_mut(name) {
        *used = used.saturating_sub(tokens);
    }
}
