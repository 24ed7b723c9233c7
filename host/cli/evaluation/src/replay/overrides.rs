//! The candidate settings of a replay.

use super::Rights;
use kgents_engine::Router;
use std::collections::BTreeSet;

/// The settings to try on past questions. Everything else stays as recorded.
pub struct ReplayOverrides {
    /// The router decider: the mesh's own, or a candidate.
    pub router: Router,
    /// The threshold, 0.0 to 1.0.
    pub accept: Option<f32>,
    /// The fallback agent; `Some(None)` removes it.
    pub fallback: Option<Option<String>>,
    /// Agents to remove.
    pub without: BTreeSet<String>,
    /// Candidate policies.
    pub policies: Option<Rights>,
    /// The current policies, to check access to a new fallback agent.
    pub today: Option<Rights>,
    /// Whether every question needs its text, because cards or the router change its evidence.
    pub needs_text: bool,
}
