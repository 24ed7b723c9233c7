//! Runs reflexes (small rules compiled to components): their triggers, actions and memory.
//! Reflexes are untrusted: each has its own identity, and policies authorize every action.
//!
//! `scheduler` and `interceptor` trigger a reflex, `deployed` runs it under its `supervisor`,
//! and `executor` carries out its actions.

mod deploy;
mod deployed;
mod dry_run;
mod executor;
pub mod history_record;
mod inbox;
mod interceptor;
mod limits;
mod memory;
mod outbox;
mod owner;
mod permissions;
mod rule;
mod run_log;
mod schedule;
mod scheduler;
mod sidecar;
mod signal_snapshot;
mod state_flusher;
mod supervisor;
mod version;
mod views;

pub use deploy::{DEPLOYED_MAX, Deployment, Error};
pub use deployed::Now;
pub use dry_run::{DryRun, PheromoneReplay};
pub use executor::kubernetes_request;
pub use limits::{LATELY, Lent, LimitSpec, PermitRequest};
pub use outbox::ReflexCall;
pub use owner::Owner;
pub use rule::{Rule, moment};
pub use views::{ForgottenReflex, ReflexDetail, ReflexList};

use crate::metrics::ReflexMetrics;
use arc_swap::ArcSwap;
use deployed::Deployed;
use executor::Executor;
use history_record::HealthRecord;
use inbox::{Event, Inbox};
use interceptor::RequestFilters;
use kgents_exchange::clock::Clock;
use kgents_exchange::ports::Policy;
use kgents_pheromone_store::Pheromones;
use kgents_registry::health::Health;
use kgents_registry::registry::Registry;
use kgents_routing::routing::HistoryConfig;
use kgents_store::store;
use kgents_store::store::Store;
use outbox::Outbox;
use parking_lot::{Mutex, RwLock};
use schedule::Timers;
use state_flusher::StateFlusher;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};

/// What reflexes work with.
pub struct Parts {
    /// May they?
    pub policy: Arc<dyn Policy>,
    /// Which agents there are.
    pub registry: Arc<Registry>,
    /// What is in the air.
    pub pheromones: Arc<Pheromones>,
    /// How agents are doing.
    pub health: Arc<Health>,
    /// Where memories are kept.
    pub store: Arc<Store>,
    /// What time it is.
    pub clock: Arc<dyn Clock>,
    /// Root of their identities.
    pub trust_domain: String,
    /// What is counted.
    pub metrics: ReflexMetrics,
    /// Where what wakes them is kept, if it is.
    pub keeping: Option<HistoryConfig>,
}

/// The reflexes of a mesh.
pub struct Reflexes {
    executor: Executor,
    clock: Arc<dyn Clock>,
    trust_domain: String,
    began: Instant,
    deployed: RwLock<BTreeMap<Arc<str>, Arc<Deployed>>>,
    /// Held by whoever changes which reflexes there are.
    changing: Mutex<()>,
    timers: Mutex<Timers>,
    request_filters: ArcSwap<RequestFilters>,
    health_watchers: ArcSwap<Vec<Arc<Deployed>>>,
    inbox: Arc<Inbox>,
    flusher: Arc<StateFlusher>,
    keeping: Option<HistoryConfig>,
    expired_at: Mutex<Duration>,
    taken_back: Notify,
    /// The sources of reflexes that have some which cannot be loaded.
    failing_sources: Mutex<BTreeSet<String>>,
}

impl Reflexes {
    /// None deployed yet; hears of agents' health from now on.
    pub fn new(parts: Parts) -> Self {
        let inbox = Arc::new(Inbox::default());
        let listener = Arc::clone(&inbox);
        let history = parts
            .keeping
            .as_ref()
            .map(|keeping| keeping.history.clone());
        parts.health.on_change(Box::new(move |change| {
            let (change, lineage) = scheduler::to_wit_change(change);
            if let Some(history) = &history {
                history.record(HealthRecord(change.clone()));
            }
            listener.put(Event::Health(change, lineage));
        }));
        let executor = Executor {
            policy: parts.policy,
            directory: Box::new(move || parts.registry.directory()),
            pheromones: Some(parts.pheromones),
            health: Some(parts.health),
            limits: limits::Limits::default(),
            outbox: Outbox::new(),
            metrics: parts.metrics,
        };
        Self {
            inbox,
            flusher: Arc::new(StateFlusher::new(Some(parts.store))),
            keeping: parts.keeping,
            ..Self::without_state(executor, parts.clock, parts.trust_domain)
        }
    }

    fn without_state(executor: Executor, clock: Arc<dyn Clock>, trust_domain: String) -> Self {
        Self {
            executor,
            clock,
            trust_domain,
            began: Instant::now(),
            deployed: RwLock::default(),
            changing: Mutex::default(),
            timers: Mutex::default(),
            request_filters: ArcSwap::default(),
            health_watchers: ArcSwap::default(),
            inbox: Arc::default(),
            flusher: Arc::new(StateFlusher::new(None)),
            keeping: None,
            expired_at: Mutex::default(),
            taken_back: Notify::new(),
            failing_sources: Mutex::default(),
        }
    }

    /// Names of the deployed reflexes, sorted.
    pub fn names(&self) -> Vec<Arc<str>> {
        self.deployed.read().keys().cloned().collect()
    }

    /// The version in force of the reflex of this name; none when there is none.
    pub fn version(&self, name: &str) -> Option<String> {
        let deployed = self.deployed.read();
        let version = deployed.get(name)?.version();
        Some(version.manifest().version.clone())
    }

    /// The owner of the reflex of this name, if there is one.
    pub fn owner(&self, name: &str) -> Option<Owner> {
        Some(self.deployed.read().get(name)?.current().owner.clone())
    }

    /// Waits until a version erred and was taken back, if none was since the last time.
    pub async fn taken_back(&self) {
        self.taken_back.notified().await;
    }

    /// The rule that is in force again under this name, as a newer one was taken back.
    pub fn took_over(&self, name: &str) -> Option<Arc<dyn Rule>> {
        let deployed = self.deployed.read();
        let version = deployed.get(name)?.version();
        version.refused.as_ref()?;
        Some(Arc::clone(&version.rule))
    }

    /// What reflexes want the exchange to do; it comes out here, once.
    pub fn take_outbox(&self) -> Option<mpsc::Receiver<ReflexCall>> {
        self.executor.outbox.receiver()
    }

    /// Keeps what they remember durable, for ever.
    pub async fn tend(&self) {
        self.flusher.tend().await;
    }

    /// Brings home what they remember.
    ///
    /// # Errors
    /// When the store fails.
    pub fn save(&self) -> Result<(), store::Error> {
        self.flusher.save()
    }

    fn now(&self) -> Now {
        Now {
            wall_ms: self.clock.now_ms(),
            steady: self.began.elapsed(),
        }
    }

    /// Starts the thread that wakes reflexes by the clock; it ends when the mesh does.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(self: &Arc<Self>) -> std::io::Result<()> {
        let (reflexes, inbox) = (Arc::downgrade(self), Arc::clone(&self.inbox));
        std::thread::Builder::new()
            .name("kgents-reflexes".to_owned())
            .spawn(move || scheduler::run_loop(&reflexes, &inbox))
            .map(drop)
    }
}
