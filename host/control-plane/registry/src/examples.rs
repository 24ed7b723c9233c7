//! Embeds the examples from files and feedback, and publishes them in the directory. The registry
//! does not store them.

use crate::embed::LOCAL_BATCH;
use crate::{Registry, too_large};
use kgents_directory::{Agent, Embeddings as _, Taught, all_texts};
use kgents_types::Failure;
use std::collections::BTreeMap;
use std::time::Duration;

impl Registry {
    /// Sets the example texts that each agent needs vectors for. Blocks while the local encoder
    /// embeds a few. Any others are embedded in the background, which ends with a new revision.
    pub fn embed_examples(&self, texts: BTreeMap<String, Vec<String>>) {
        let directory = self.directory();
        let names = texts.keys().chain(directory.taught().keys());
        let agents: Vec<_> = names.filter_map(|name| directory.agent(name)).collect();
        *self.example_texts.lock() = texts;
        let all: Vec<String> = agents.iter().flat_map(|one| self.texts(one)).collect();
        if self.embedder.remote().is_none() && self.embedder.unknown(&all).len() <= LOCAL_BATCH {
            self.embedder.prepare(&all, Duration::MAX);
        }
        let waiting = agents
            .iter()
            .filter(|agent| self.embedder.cached(&self.texts(agent)).is_none())
            .map(|agent| agent.name.as_str().into());
        self.waiting.changed(std::iter::empty(), waiting.collect());
        self.embedder.metrics().count_waiting(self.waiting());
    }

    /// Replaces the examples in the search. If they differ, the directory gets a new revision, which
    /// invalidates cached decisions. Returns whether they did.
    ///
    /// # Errors
    /// `Refused` if an agent becomes too large for the index; nothing changes.
    pub fn teach(&self, taught: Taught) -> Result<bool, Failure> {
        let _one_at_a_time = self.changing.lock();
        let old = self.directory();
        let changed = old.teach(old.revision + 1, taught, &self.embedder);
        let Some(changed) = changed.map_err(too_large)? else {
            return Ok(false);
        };
        self.waiting.changed(std::iter::empty(), changed.waiting);
        self.replace(changed.directory);
        Ok(true)
    }

    /// Returns the texts that an agent needs vectors for: those of its card, and its examples.
    pub(crate) fn texts(&self, agent: &Agent) -> Vec<String> {
        let examples = self.example_texts.lock().get(&agent.name).cloned();
        let examples = examples.unwrap_or_default();
        all_texts(&agent.card).chain(examples).collect()
    }
}
