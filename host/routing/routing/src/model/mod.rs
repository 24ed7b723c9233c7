//! The trained classifier and the routing feedback, as routing reads them. Training is not
//! here, so that a sidecar can route without linking it.

mod overrides;
mod route_owners;
mod tables;

pub use overrides::{LeftOut, Overrides, Own};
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
    fn learnt(&self) -> Option<Arc<TrainedModel>>;

    /// The exact-text overrides from feedback and example files.
    fn rejections(&self) -> Arc<Overrides>;

    /// A digest of all feedback and example files, for cache keys.
    fn says(&self) -> Arc<[u8; 32]>;

    /// Whether the model reflects every change so far.
    fn is_settled(&self) -> bool;
}

/// A model in force.
pub struct TrainedModel {
    /// Grows with each model; 1 is the first since the start.
    pub number: u64,
    /// Latest revision of the directory of which it knows everything. Agents may be gone,
    /// and new ones there, since.
    pub revision: AtomicU64,
    /// Turns questions into vectors, and tells how good it is.
    pub model: Arc<Classifier>,
    /// Ranks and judges.
    pub router: RouterModel,
    /// How long it took to learn.
    pub took: Duration,
    /// Version of the training in full that it goes back to, if by some changes.
    pub base: Arc<str>,
    /// Agents with a skill that is taught by examples.
    taught: HashSet<Box<str>>,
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
            taught: taught(&model),
            base,
            model,
            router,
            took,
            owners: RouteOwners::default(),
        }
    }

    /// A model that was trained in full, by whoever keeps no trainer for it, from
    /// this revision of the directory.
    pub fn first(
        model: Arc<Classifier>,
        router: RouterModel,
        revision: u64,
        took: Duration,
    ) -> Self {
        let base = model.report.version.as_str().into();
        Self::new(model, router, (1, revision), base, took)
    }

    /// What its decisions are remembered under: those of one that a change is about to
    /// replace are forgotten with it, as the change may be what they should go by.
    pub fn version(&self, is_settled: bool) -> Arc<str> {
        match is_settled {
            true => Arc::clone(&self.base),
            false => format!("{} until after {}", self.base, self.number).into(),
        }
    }

    /// Whether the model was taught some skill of an agent by examples of its card of now.
    pub fn is_taught(&self, agent: &Agent) -> bool {
        self.covers(agent.revision) && self.taught.contains(agent.name.as_str())
    }

    /// Whether the model was trained on all cards up to this revision of the directory.
    pub fn covers(&self, revision: u64) -> bool {
        revision <= self.revision.load(Ordering::Relaxed)
    }

    /// The agents behind its routes, as this directory has them.
    pub fn agents(&self, directory: &Arc<Directory>) -> Arc<Found> {
        self.owners.resolve(&self.model.tables.routes, directory)
    }
}

/// Agents with a skill that a model was taught by examples.
fn taught(model: &Classifier) -> HashSet<Box<str>> {
    let routes = model.tables.routes.iter();
    let taught = routes.filter(|route| route.is_taught);
    taught.map(|route| route.agent.as_str().into()).collect()
}
