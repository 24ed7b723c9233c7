//! The agents of other clusters. They are in the directory but not in the store, since the
//! federation keeps their cards.

use super::{Registry, prepare, too_large, unavailable};
use kgents_directory::{Agent, SignatureStatus};
use kgents_types::Failure;
use std::sync::Arc;

impl Registry {
    /// Removes and adds remote agents; an agent of this cluster keeps its name. Blocks like
    /// [`Registry::put`].
    ///
    /// # Errors
    /// As [`Registry::put`].
    pub fn mirror(&self, remove: &[&str], add: &[&Agent]) -> Result<(), Failure> {
        prepare(add.iter().map(|agent| &agent.card), &self.embedder);
        let _one_at_a_time = self.changing.lock();
        let old = self.directory();
        let revision = old.revision + 1;
        let is_free = |name: &str| old.agent(name).is_none_or(|agent| agent.is_remote());
        let renewed = |agent: &&Agent| {
            let origin = (agent.origin.clone(), SignatureStatus::Unsigned);
            let mut new = Agent::new(
                agent.name.clone(),
                agent.card.clone(),
                origin,
                revision,
                &agent.cluster,
            );
            new.region.clone_from(&agent.region);
            new.is_usage_trusted = agent.is_usage_trusted;
            Arc::new(new)
        };
        let remove: Vec<&str> = remove
            .iter()
            .copied()
            .filter(|name| is_free(name))
            .collect();
        let agents = add
            .iter()
            .filter(|agent| is_free(&agent.name))
            .map(renewed)
            .collect();
        let changed = old
            .changed(revision, &remove, agents, &self.embedder)
            .map_err(too_large)?;
        self.store
            .change_cards(revision, &[])
            .map_err(unavailable)?;
        tracing::debug!(revision, removed = ?remove, added = ?add.iter().map(|agent| &agent.name).filter(|name| is_free(name)).collect::<Vec<_>>(), "updating the agents of other clusters");
        self.waiting.changed(remove.into_iter(), changed.waiting);
        self.embedder.metrics().count_waiting(self.waiting());
        self.replace(changed.directory);
        Ok(())
    }
}
