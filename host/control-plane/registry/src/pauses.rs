//! The agents that an operator has paused. A pause survives a restart and a change of the card.

use crate::Registry;
use kgents_directory::{Agent, Directory};
use kgents_storage_api::Documents;
use std::collections::BTreeMap;
use std::io;

const DOCUMENT: &str = "paused.json";

/// The paused agents, and where they are stored.
#[derive(Default)]
pub(crate) struct Pauses {
    /// The namespace of each, by name. Another namespace that takes over a name is not paused.
    agents: BTreeMap<String, Option<String>>,
    documents: Option<Documents>,
    changes: u64,
}

impl Pauses {
    /// Pauses the agents of a directory before it is published.
    pub fn apply(&self, directory: &Directory) {
        for (name, namespace) in &self.agents {
            if let Some(agent) = directory.agent(name) {
                agent.set_paused(agent.origin.namespace() == namespace.as_deref());
            }
        }
    }
}

impl Registry {
    /// Loads the pauses from `documents`, and stores later ones there. Blocks.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn load_pauses(&self, documents: Documents) -> io::Result<()> {
        let mut pauses = self.pauses.lock();
        if let Some(bytes) = documents.read(DOCUMENT)? {
            pauses.agents = serde_json::from_slice(&bytes)?;
        }
        pauses.documents = Some(documents);
        pauses.apply(&self.directory());
        Ok(())
    }

    /// Pauses or resumes an agent. Blocks.
    ///
    /// # Errors
    /// When the change cannot be stored. Nothing has changed then.
    pub fn set_paused(&self, agent: &Agent, is_paused: bool) -> io::Result<()> {
        let _one_at_a_time = self.changing.lock();
        let (mut agents, documents) = {
            let pauses = self.pauses.lock();
            (pauses.agents.clone(), pauses.documents.clone())
        };
        let was_paused = agents.remove(&agent.name).is_some();
        if is_paused {
            agents.insert(
                agent.name.clone(),
                agent.origin.namespace().map(str::to_owned),
            );
        } else if !was_paused {
            return Ok(());
        }
        if let Some(documents) = documents {
            documents.write(DOCUMENT, &serde_json::to_vec(&agents)?)?;
        }
        let mut pauses = self.pauses.lock();
        let directory = self.directory();
        if let Some(current) = directory.agent(&agent.name).filter(|_| !is_paused) {
            current.set_paused(false);
        }
        pauses.agents = agents;
        pauses.changes += 1;
        pauses.apply(&directory);
        drop(pauses);
        self.listeners.lock().iter().for_each(|listener| listener());
        Ok(())
    }

    /// Sets whether a remote agent's own cluster has paused it. That cluster stores the pause.
    /// Returns whether that changed anything.
    pub fn set_paused_at_home(&self, agent: &Agent, is_paused: bool) -> bool {
        let is_changed = agent.set_paused_at_home(is_paused);
        if is_changed {
            self.pauses.lock().changes += 1;
            self.listeners.lock().iter().for_each(|listener| listener());
        }
        is_changed
    }

    /// The number of pauses and resumptions so far.
    pub fn pause_changes(&self) -> u64 {
        self.pauses.lock().changes
    }
}
