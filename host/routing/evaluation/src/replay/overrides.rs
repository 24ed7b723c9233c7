//! The candidate settings of a replay.

use super::Rights;
use kgents_engine::Router;
use std::collections::BTreeSet;

/// Settings that are tried on the past. Everything else stays as it was.
pub struct Tried {
    /// Decides: the mesh's own router, or another one.
    pub router: Router,
    /// The threshold, 0.0 to 1.0.
    pub accept: Option<f32>,
    /// The agent for what nobody else takes; `Some(None)`: there is none.
    pub fallback: Option<Option<String>>,
    /// Agents that are not there.
    pub without: BTreeSet<String>,
    /// Other policies.
    pub policies: Option<Rights>,
    /// The policies as they are, to tell who may be led to the fallback.
    pub today: Option<Rights>,
    /// Whether cards are added or changed: only the words tell whose they are then.
    pub has_cards: bool,
}
