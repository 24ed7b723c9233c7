//! Gives the exchange access to the local registry and to the owners of conversations and
//! tasks.

use kgents_directory::{Directory, QueryEmbedding};
use kgents_ports::Catalog;
use kgents_ports::delegation::Hop;
use kgents_ports::ownership::{Owned, TaskOwner, first_use};
use kgents_records::tasks::Tasks;
use kgents_registry::Registry;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

/// The agents, conversations and tasks of this nucleus.
pub struct LocalCatalog {
    registry: Arc<Registry>,
    tasks: Arc<Tasks>,
    fallback: Option<String>,
}

impl LocalCatalog {
    /// `fallback` names the agent for queries that match no other.
    pub fn new(registry: Arc<Registry>, tasks: Arc<Tasks>, fallback: Option<String>) -> Self {
        Self {
            registry,
            tasks,
            fallback,
        }
    }
}

impl Catalog for LocalCatalog {
    fn directory(&self) -> Arc<Directory> {
        self.registry.directory()
    }

    fn question(&self, text: &str) -> QueryEmbedding {
        self.registry.embedder().question(text)
    }

    fn has_encoder(&self) -> bool {
        self.registry.embedder().is_configured()
    }

    fn encoder_failure(&self) -> Option<&'static str> {
        self.registry.embedder().failure()
    }

    fn encoder(&self) -> Option<&str> {
        self.registry.embedder().name()
    }

    fn fallback(&self) -> Option<&str> {
        self.fallback.as_deref()
    }

    fn records(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Failure> {
        self.tasks.records(caller, task).map_err(unreadable)
    }

    fn owned(&self, caller: &str) -> Result<Owned, Failure> {
        self.tasks.owned(caller).map_err(unreadable)
    }

    fn own(&self, owner: &TaskOwner) -> bool {
        self.tasks.remember(owner)
    }

    /// Writes before it reads, so that of two callers who race, both see the same first use.
    fn claim(&self, record: &TaskOwner, _hop: Option<&Hop>) -> Result<bool, Failure> {
        if let Some(first_use) = record.first_use() {
            self.tasks.remember(&first_use);
        }
        first_use::allows(self, record)
    }
}

fn unreadable(error: kgents_records::store::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "failed to read task owners");
    Failure::new(FailureKind::Unavailable, "cannot read task owners")
        .hint("check the disk of the data folder: kgents check")
}
