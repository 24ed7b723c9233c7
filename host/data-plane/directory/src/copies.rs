//! Groups the agents whose cards have the same texts.
//!
//! INVARIANT: the search index and the classifier count each group once, so registering a copy of
//! an agent changes no score.

use crate::agent::Agent;
use kgents_search::Availability;
use std::sync::Arc;

impl Agent {
    /// Sorts local before remote, current before deprecated, and then the cards that have been
    /// unchanged for longest. So a new copy takes no requests from the original.
    pub fn rank_among_copies(&self) -> impl Ord + '_ {
        let is_deprecated = self.card.deprecated().is_some();
        (self.is_remote(), is_deprecated, self.revision, &self.name)
    }
}

/// The agents with one content, sorted by [`Agent::rank_among_copies`].
#[derive(Debug)]
pub(crate) struct Copies(Vec<Arc<Agent>>);

impl Copies {
    /// Returns `None` without an agent.
    pub(crate) fn of(mut agents: Vec<Arc<Agent>>) -> Option<Arc<Self>> {
        agents.sort_by(|a, b| a.rank_among_copies().cmp(&b.rank_among_copies()));
        (!agents.is_empty()).then(|| Arc::new(Self(agents)))
    }

    pub(crate) fn agents(&self) -> &[Arc<Agent>] {
        &self.0
    }
}

impl Availability for Copies {
    fn is_available(&self) -> bool {
        self.0.iter().any(|agent| agent.is_available())
    }
}
