//! The trained classifier and the routing feedback, as routing reads them. Training is not
//! here, so that a sidecar can route without linking it.

mod overrides;
mod route_owners;
mod tables;

pub use overrides::{ExcludedAgents, Overrides, Own};
pub use route_owners::Found;
pub use tables::{load, record, vectors};

use kgents_classifier::Classifier;
use kgents_directory::{Agent, Directory};
use kgents_engine::RouterModel;
use route_owners::RouteOwners;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Supplies the current model and feedback: the trainer in the nucleus, a replica elsewhere.
pub trait ModelSource: Send + Sync {
    /// The model in use, if one was trained.
    fn trained_model(&self) -> Option<Arc<TrainedModel>>;

    /// The exact-text overrides from feedback and example files.
    fn rejections(&self) -> Arc<Overrides>;

    /// A digest of all feedback and example files, for cache keys.
    fn feedback_digest(&self) -> Arc<[u8; 32]>;

    /// Whether the model reflects every change so far.
    fn is_settled(&self) -> bool;

    /// Whether the first model is missing only because nothing has needed it so far. Asking starts
    /// its training.
    fn is_deferred(&self) -> bool {
        false
    }
}

/// The trained model that routing currently uses.
pub struct TrainedModel {
    /// Sequence number of the model, starting at 1 in each process.
    pub number: u64,
    /// The latest directory revision that the model fully reflects. Agents may have been added or
    /// removed since.
    pub revision: AtomicU64,
    /// Encodes questions, and holds the training report.
    pub model: Arc<Classifier>,
    /// The same model loaded into the router decider, which ranks and scores.
    pub router: RouterModel,
    /// The training time.
    pub took: Duration,
    /// Version of the full training that this model is, or was incrementally derived from.
    pub base: Arc<str>,
    /// Agents with at least one skill that was trained on examples.
    agents_with_examples: HashSet<Box<str>>,
    /// Agents with at least one route.
    agents: HashSet<Box<str>>,
    owners: RouteOwners,
}

impl TrainedModel {
    /// The model with sequence number `number`, trained at directory revision `revision`.
    pub fn new(
        model: Arc<Classifier>,
        router: RouterModel,
        (number, revision): (u64, u64),
        base: Arc<str>,
        took: Duration,
    ) -> Self {
        Self {
            number,
            revision: revision.into(),
            agents_with_examples: agents_with_examples(&model),
            agents: model
                .tables
                .routes
                .iter()
                .map(|route| route.agent.as_str().into())
                .collect(),
            base,
            model,
            router,
            took,
            owners: RouteOwners::default(),
        }
    }

    /// Wraps a fully trained model as model number 1, for callers that have no trainer.
    pub fn first(
        model: Arc<Classifier>,
        router: RouterModel,
        revision: u64,
        took: Duration,
    ) -> Self {
        let base = model.report.version.as_str().into();
        Self::new(model, router, (1, revision), base, took)
    }

    /// Returns the version for cache keys. While a retraining is pending, the version is unique to
    /// this model, so its cached decisions expire with it.
    pub fn version(&self, is_settled: bool) -> Arc<str> {
        if is_settled {
            Arc::clone(&self.base)
        } else {
            format!("{} until after {}", self.base, self.number).into()
        }
    }

    /// Whether the model was trained on examples from the agent's current card.
    pub fn is_taught(&self, agent: &Agent) -> bool {
        self.covers(agent.revision) && self.agents_with_examples.contains(agent.name.as_str())
    }

    /// Whether the model has routes for the agent's current card.
    pub fn knows(&self, agent: &Agent) -> bool {
        self.covers(agent.revision) && self.agents.contains(agent.name.as_str())
    }

    /// Whether the model was trained on all cards up to this revision of the directory.
    pub fn covers(&self, revision: u64) -> bool {
        revision <= self.revision.load(Ordering::Relaxed)
    }

    /// Resolves the model's routes to the agents in `directory`.
    pub fn agents(&self, directory: &Arc<Directory>) -> Arc<Found> {
        self.owners.resolve(&self.model.tables.routes, directory)
    }
}

/// Collects the agents with at least one skill that was trained on examples.
fn agents_with_examples(model: &Classifier) -> HashSet<Box<str>> {
    let routes = model.tables.routes.iter();
    let agents_with_examples = routes.filter(|route| route.is_taught);
    agents_with_examples
        .map(|route| route.agent.as_str().into())
        .collect()
}
