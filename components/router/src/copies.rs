//! Chooses among copies: agents whose cards have the same texts, and so the same scores.

use crate::sort::ordered;

/// An agent, with what sets it apart from its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CardCopy {
    /// The agent's name.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Whether it is in another cluster.
    pub is_remote: bool,
    /// Whether its region is this cluster's.
    pub is_in_region: bool,
    /// Whether it passes its probes.
    pub is_healthy: bool,
    /// Whether its card is deprecated.
    pub is_deprecated: bool,
    /// Whether it last answered in this conversation.
    pub is_holder: bool,
    /// The registry's revision at the last change of its card.
    pub revision: u64,
}

impl CardCopy {
    /// Sorts local agents first, the longest unchanged of them first, so that a new copy takes no
    /// requests from the original. Remote ones follow: healthy first, then those in this region.
    fn rank(&self) -> impl Ord + '_ {
        let remote = self
            .is_remote
            .then_some((!self.is_healthy, !self.is_in_region));
        let age = (!self.is_remote).then_some(self.revision);
        (remote, self.is_deprecated, age, &self.agent)
    }
}

/// The copy that gets a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChosenCopy {
    /// Its index among the copies.
    pub index: u32,
    /// The indexes of the copies to list as alternatives, best first.
    pub alternatives: Vec<u32>,
}

/// Returns the indexes of `agents`, the preferred one first.
#[must_use]
pub fn order(agents: &[CardCopy]) -> Vec<u32> {
    let sorted = preferred_first(agents).into_iter();
    sorted.map(|(index, _)| index).collect()
}

/// Keeps the decision's agent, which is the first of `copies`. Lists the others as alternatives,
/// unless they are deprecated.
#[must_use]
pub fn choose(copies: &[CardCopy]) -> ChosenCopy {
    let all = preferred_first(copies).into_iter();
    let others = all.filter(|(index, copy)| *index > 0 && !copy.is_deprecated);
    ChosenCopy {
        index: 0,
        alternatives: others.map(|(index, _)| index).collect(),
    }
}

fn preferred_first(agents: &[CardCopy]) -> Vec<(u32, &CardCopy)> {
    ordered((0..).zip(agents), |(_, one), (_, other)| {
        one.rank().cmp(&other.rank())
    })
}
