//! The size of the registry, on which the scores of a lexical search depend.

use super::texts;
use kgents_directory::Agent;

/// The allowed change in registry size, as a log ratio, per unit of the decision's margin. A term's
/// IDF is a logarithm of the number of texts, so it moves by no more than that ratio.
const SIZE_BY_MARGIN: f32 = 0.5;

/// The registry totals that term weights depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    skills: u64,
    bytes: u64,
}

impl Size {
    pub(super) fn add(&mut self, agent: &Agent) {
        self.skills = self.skills.saturating_add(agent.card.skills.len() as u64);
        self.bytes = self.bytes.saturating_add(texts::bytes(agent) as u64);
    }

    pub(super) fn remove(&mut self, agent: &Agent) {
        self.skills = self.skills.saturating_sub(agent.card.skills.len() as u64);
        self.bytes = self.bytes.saturating_sub(texts::bytes(agent) as u64);
    }

    /// Whether the size is close enough to `other` for a decision with this margin to stay valid.
    pub(super) fn is_near(&self, other: &Self, margin: f32) -> bool {
        let log_ratio = |now: u64, then: u64| ((now + 1) as f32 / (then + 1) as f32).ln().abs();
        let limit = margin * SIZE_BY_MARGIN;
        // BM25 depends on both the number of texts and their mean length.
        self == other
            || (log_ratio(self.skills, other.skills) <= limit
                && log_ratio(self.bytes, other.bytes) <= limit)
    }
}
