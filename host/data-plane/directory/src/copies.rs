//! Groups the agents whose cards have the same texts.
//!
//! INVARIANT: the search index and the classifier count each group once, so registering a copy of
//! an agent changes no score.

use crate::agent::Agent;
use kgents_search::Availability;
use std::sync::Arc;

/// The agents with one content: local before remote, current before deprecated, and then those
/// whose cards have been unchanged for longest. So a new copy takes no requests from the original.
#[derive(Debug)]
pub(crate) struct Copies(Vec<Arc<Agent>>);

impl Copies {
    /// Returns `None` without an agent.
    pub(crate) fn of(mut agents: Vec<Arc<Agent>>) -> Option<Arc<Self>> {
        let rank = |agent: &Agent| {
            (
                agent.is_remote(),
                agent.card.deprecated().is_some(),
                agent.revision,
            )
        };
        agents.sort_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| a.name.cmp(&b.name)));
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
