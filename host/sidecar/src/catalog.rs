//! The agents of the snapshot, and the tasks and conversations started through this sidecar.

use kgents_directory::{Directory, QueryEmbedding};
use kgents_exchange::ownership::{Owned, TaskOwner};
use kgents_exchange::ports::Catalog;
use kgents_routing::conversations::Conversations;
use kgents_types::Failure;
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use std::sync::Arc;

/// Tasks that are remembered; about 200 bytes each. A task that was evicted is not found.
const TASKS_MAX: usize = 16_384;

/// Holds everything in memory. There is no encoder, so search is by keyword.
pub struct MemoryCatalog {
    directory: Arc<Directory>,
    /// Agents by caller and task id.
    owners: Mutex<Cache<(String, String), Vec<String>>>,
    conversations: Conversations,
}

impl MemoryCatalog {
    /// A catalog of these agents, with no tasks yet.
    pub fn new(directory: Arc<Directory>) -> Self {
        Self {
            directory,
            owners: Mutex::new(Cache::new(TASKS_MAX)),
            conversations: Conversations::default(),
        }
    }
}

impl Catalog for MemoryCatalog {
    fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory)
    }

    fn question(&self, _text: &str) -> QueryEmbedding {
        QueryEmbedding::default()
    }

    fn has_encoder(&self) -> bool {
        false
    }

    fn encoder_failure(&self) -> Option<&'static str> {
        None
    }

    fn encoder(&self) -> Option<&str> {
        None
    }

    fn fallback(&self) -> Option<&str> {
        None
    }

    fn owners(&self, caller: &str, task: &str) -> Result<Vec<String>, Failure> {
        let key = (caller.to_owned(), task.to_owned());
        Ok(self.owners.lock().get(&key).cloned().unwrap_or_default())
    }

    fn owned(&self, caller: &str) -> Result<Owned, Failure> {
        let mut owned = Owned::new();
        for ((owner, task), agents) in self.owners.lock().iter() {
            for agent in agents.iter().filter(|_| owner == caller) {
                owned.entry(agent.clone()).or_default().insert(task.clone());
            }
        }
        Ok(owned)
    }

    fn own(&self, owner: &TaskOwner) -> bool {
        let key = (owner.caller.clone(), owner.task.clone());
        let mut owners = self.owners.lock();
        let mut agents = owners.get(&key).cloned().unwrap_or_default();
        let is_new = !agents.contains(&owner.agent);
        if is_new {
            agents.push(owner.agent.clone());
            owners.insert(key, agents);
        }
        is_new
    }

    fn holder(&self, caller: &str, context: &str) -> Option<String> {
        self.conversations.holder(caller, context)
    }

    fn answered(&self, caller: &str, context: &str, agent: &str) {
        self.conversations.answered(caller, context, agent);
    }

    fn ended(&self, caller: &str, context: &str) {
        self.conversations.ended(caller, context);
    }
}
