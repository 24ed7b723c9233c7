//! Runs reflexes (small rules compiled to components): their triggers, actions and memory.
//! Reflexes are untrusted: each has its own identity, and policies authorize every action.
//!
//! `scheduler`, `interceptor` and `response_rules` trigger a reflex, `deployed` runs it under its `supervisor`,
//! and `executor` carries out its actions.

mod call_rule;
mod deferral;
mod deploy;
mod deployed;
mod dry_run;
mod executor;
mod guarded;
pub mod history_record;
mod inbox;
mod interceptor;
mod limits;
mod loading;
mod masked_values;
mod masking;
mod matched;
mod memory;
mod missing_guards;
mod outbox;
mod owner;
mod permissions;
mod placeholders;
mod probe;
mod repetition;
mod request_filters;
mod response_rules;
mod rule;
mod run_log;
mod schedule;
mod scheduler;
mod second_run;
mod sidecar;
mod signal_snapshot;
mod state_flusher;
mod supervisor;
mod unloaded;
mod version;
mod views;
mod write_buffer;

pub use deferral::only_routes;
pub use deploy::{DEPLOYED_MAX, Deployment, Error};
pub use deployed::Now;
pub use dry_run::{DryRun, PheromoneReplay};
pub use executor::kubernetes_request;
pub use limits::{LimitSpec, PermitGrant, PermitRequest, TRAFFIC_WINDOW};
pub use loading::{CallHold, LoadingRule};
pub use missing_guards::{GuardedCalls, MissingCause, MissingGuard};
pub use outbox::ReflexCall;
pub use owner::Owner;
pub use repetition::{Candidate, Unrepeatable, is_repeated};
pub use rule::{Rule, moment};
pub use unloaded::FailedLoad;
pub use views::{ForgottenReflex, ReflexDetail, ReflexList};

use crate::metrics::ReflexMetrics;
use arc_swap::ArcSwap;
use deployed::Deployed;
use executor::Executor;
use history_record::HealthRecord;
use inbox::{Event, Inbox};
use kgents_pheromone_store::Pheromones;
use kgents_ports::clock::Clock;
use kgents_ports::{Interceptor as _, Policy};
use kgents_records::store;
use kgents_records::store::Store;
use kgents_registry::Registry;
use kgents_registry::health::Health;
use kgents_routing::pipeline::HistoryConfig;
use masked_values::MaskedValues;
use outbox::Outbox;
use parking_lot::{Mutex, RwLock};
use request_filters::RequestFilters;
use schedule::Timers;
use state_flusher::StateFlusher;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};

/// How often unused masked values are looked for.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The dependencies of [`Reflexes`].
pub struct Parts {
    /// Authorizes reflex actions.
    pub policy: Arc<dyn Policy>,
    /// The registered agents.
    pub registry: Arc<Registry>,
    /// The active pheromones.
    pub pheromones: Arc<Pheromones>,
    /// The agents' health.
    pub health: Arc<Health>,
    /// Persists reflex memory, and the hashes of masked values.
    pub store: Arc<Store>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The SPIFFE trust domain of the reflexes' identities.
    pub trust_domain: String,
    /// Counts runs and outcomes.
    pub metrics: ReflexMetrics,
    /// Where triggers are recorded for replay; `None` if history is off.
    pub history_config: Option<HistoryConfig>,
}

/// The reflexes of a mesh.
pub struct Reflexes {
    executor: Arc<Executor>,
    clock: Arc<dyn Clock>,
    trust_domain: String,
    started: Instant,
    deployed: RwLock<BTreeMap<Arc<str>, Arc<Deployed>>>,
    /// Serializes deployments, removals and rollbacks.
    deploy_lock: Mutex<()>,
    timers: Mutex<Timers>,
    request_filters: ArcSwap<RequestFilters>,
    health_watchers: ArcSwap<Vec<Arc<Deployed>>>,
    inbox: Arc<Inbox>,
    flusher: Arc<StateFlusher>,
    history_config: Option<HistoryConfig>,
    expired_at: Mutex<Duration>,
    rollback_signal: Notify,
    /// The reflexes that cannot be loaded, by their source, such as the mesh folder.
    failed_loads: Mutex<BTreeMap<String, Vec<FailedLoad>>>,
    loading: Arc<loading::Loading>,
    missing_guards: Mutex<missing_guards::MissingGuards>,
    /// Serializes changes of the missing guards' placeholders. Readiness does not wait for it.
    placeholder_lock: Mutex<()>,
    masked_values: Arc<MaskedValues>,
    /// Set if its rules also run at the other end of a direct call.
    repetition: Option<Arc<second_run::Repetition>>,
}

impl Reflexes {
    /// Creates an empty set of reflexes, and subscribes to health changes.
    pub fn new(parts: Parts) -> Self {
        let inbox = Arc::new(Inbox::default());
        let listener = Arc::clone(&inbox);
        let history = parts
            .history_config
            .as_ref()
            .map(|history_config| history_config.history.clone());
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
            masked_values: Arc::new(MaskedValues::new(Arc::clone(&parts.store))),
            flusher: Arc::new(StateFlusher::new(Some(parts.store))),
            history_config: parts.history_config,
            ..Self::without_state(executor, parts.clock, parts.trust_domain)
        }
    }

    fn without_state(executor: Executor, clock: Arc<dyn Clock>, trust_domain: String) -> Self {
        Self {
            executor: Arc::new(executor),
            clock,
            trust_domain,
            started: Instant::now(),
            deployed: RwLock::default(),
            deploy_lock: Mutex::default(),
            timers: Mutex::default(),
            request_filters: ArcSwap::default(),
            health_watchers: ArcSwap::default(),
            inbox: Arc::default(),
            flusher: Arc::new(StateFlusher::new(None)),
            history_config: None,
            expired_at: Mutex::default(),
            rollback_signal: Notify::new(),
            failed_loads: Mutex::default(),
            loading: Arc::default(),
            missing_guards: Mutex::default(),
            placeholder_lock: Mutex::default(),
            masked_values: Arc::default(),
            repetition: None,
        }
    }

    /// Names of the deployed reflexes, sorted.
    pub fn names(&self) -> Vec<Arc<str>> {
        self.deployed.read().keys().cloned().collect()
    }

    /// Returns the active version of the named reflex, if it is deployed.
    pub fn version(&self, name: &str) -> Option<String> {
        let deployed = self.deployed.read();
        let version = deployed.get(name)?.version();
        Some(version.manifest().version.clone())
    }

    /// The owner of the reflex of this name, if there is one.
    pub fn owner(&self, name: &str) -> Option<Owner> {
        Some(self.deployed.read().get(name)?.current().owner.clone())
    }

    /// Waits for a rollback. Returns at once if one happened since the last call.
    pub async fn wait_for_rollback(&self) {
        self.rollback_signal.notified().await;
    }

    /// Returns the named reflex's active rule, if a rollback restored it.
    pub fn restored_rule(&self, name: &str) -> Option<Arc<dyn Rule>> {
        let deployed = self.deployed.read();
        let version = deployed.get(name)?.version();
        version.refused.as_ref()?;
        Some(Arc::clone(&version.rule))
    }

    /// Takes the receiver of the reflexes' outgoing calls; `None` after the first call.
    pub fn take_outbox(&self) -> Option<mpsc::Receiver<ReflexCall>> {
        self.executor.outbox.receiver()
    }

    /// Persists reflex memory as it changes. Never returns.
    pub async fn persist_memory_loop(&self) {
        self.flusher.run().await;
    }

    /// Reads the hashes of the values that rules have masked. Call it before the first request. Blocks.
    pub fn load_masked_values(&self) -> Result<(), store::Error> {
        self.masked_values.load()
    }

    /// Forgets the masked values that have long been unused. Never returns.
    pub async fn expire_masked_values_loop(&self) {
        loop {
            self.masked_values.expire(self.clock.now_ms());
            if let Some(storing) = self.store_masked_values() {
                // A failure is logged, and the next commit repeats the deletions.
                let _ = storing.await;
            }
            self.clock.sleep(EXPIRY_INTERVAL).await;
        }
    }

    /// Writes unsaved reflex memory to the store. Blocks.
    pub fn save(&self) -> Result<(), store::Error> {
        self.flusher.save()
    }

    fn now(&self) -> Now {
        Now {
            wall_ms: self.clock.now_ms(),
            steady: self.started.elapsed(),
        }
    }

    /// Starts the scheduler thread, which ends when these reflexes are dropped.
    pub fn start(self: &Arc<Self>) -> std::io::Result<()> {
        let reflexes = Arc::downgrade(self);
        let inbox = Arc::clone(&self.inbox);
        std::thread::Builder::new()
            .name("kgents-reflexes".to_owned())
            .spawn(move || scheduler::run_loop(&reflexes, &inbox))
            .map(drop)
    }
}
