//! The sidecar's copy of the nucleus's state, and its age.

mod agents;
mod model;
mod nucleus_rules;
mod reflexes;

pub use agents::Agents;
pub use reflexes::Rules;

use crate::credit_book::Tables;
use crate::deciders::Deciders;
use anyhow::Context as _;
use arc_swap::ArcSwapOption;
use kgents_authorization::PolicyStore;
use kgents_peer::items::{self, Settings};
use kgents_peer::receipt::ReceiptKey;
use kgents_ports::delegation::OpenCalls;
use kgents_ports::principal::Principal;
use kgents_ports::{Policy, PolicyDecision, PolicyRequest};
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_replication::Update;
use kgents_types::{Failure, FailureKind};
use kgents_view::install::{Changes, Follower, Installed, parse};
use model::Model;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing::debug;

/// The policies, which allow nothing once the replica is too old.
pub struct Policies {
    pub store: Arc<PolicyStore>,
    began: Instant,
    /// Milliseconds since `began`: when the replica was last known to be current.
    confirmed_ms: AtomicU64,
    /// Milliseconds since `began`: when the replica expires.
    expires_ms: AtomicU64,
}

impl Policies {
    pub fn is_fresh(&self) -> bool {
        millis(self.began.elapsed()) < self.expires_ms.load(Ordering::Acquire)
    }

    pub fn check_fresh(&self) -> Result<(), Failure> {
        if self.is_fresh() {
            return Ok(());
        }
        debug!(age = ?self.age(), "refusing a call: the policies have expired");
        let message = format!(
            "the sidecar's policies are {} s old, so it allows nothing",
            self.age().as_secs()
        );
        Err(Failure::new(FailureKind::Unavailable, message)
            .hint("it must reach the nucleus at least once in `sidecars.max_age`; see its log")
            .fact(kgents_codecs::reply::RETRY_AFTER_FACT, "1"))
    }

    pub fn age(&self) -> Duration {
        self.began.elapsed().saturating_sub(Duration::from_millis(
            self.confirmed_ms.load(Ordering::Relaxed),
        ))
    }
}

impl Policy for Policies {
    fn judge(
        &self,
        principal: &Principal,
        asks: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        self.check_fresh()?;
        self.store.judge(principal, asks)
    }

    fn has_tool_rules(&self) -> bool {
        self.store.has_tool_rules()
    }

    /// Also changes on expiry, so that open subscriptions are authorized again.
    fn generation(&self) -> u64 {
        self.store.generation() * 2 + u64::from(self.is_fresh())
    }

    fn digest(&self) -> [u8; 32] {
        self.store.digest()
    }

    fn replaced_deciders(&self) -> Option<Arc<BTreeMap<String, String>>> {
        self.store.replaced_deciders()
    }
}

pub struct Replica {
    pub settings: ArcSwapOption<Settings>,
    pub receipt_key: ArcSwapOption<ReceiptKey>,
    /// The published credit of the agent's callers.
    pub credit: RwLock<Tables>,
    /// The calls that the agent is serving, and the stopped requests.
    pub calls: Arc<OpenCalls>,
    pub policies: Arc<Policies>,
    pub agents: Arc<Agents>,
    pub model: Arc<Model>,
    pub rules: Arc<Rules>,
    /// How many processes share a rate limit.
    pub processes: AtomicU32,
    deciders: Deciders,
    cluster: String,
    installed: Mutex<Installed>,
}

impl Replica {
    /// Creates an empty replica for the mesh of the snapshot `first`, requested at `began`.
    pub fn new(
        (first, began): (&Update<'_>, Instant),
        deciders: &Deciders,
        (principal, upstream): (&Principal, Option<http::Uri>),
        metrics: ReflexMetrics,
    ) -> anyhow::Result<Self> {
        let changes = Changes(first.items.iter().copied().collect());
        let Settings {
            cluster, locality, ..
        } = changes
            .json(items::SETTINGS)?
            .context("the nucleus sent no settings")?;
        let store = Arc::new(
            PolicyStore::open(
                deciders.policy.clone(),
                &[],
                &cluster,
                principal.trust_domain(),
            )?
            .in_region(locality.region),
        );
        let policies = Arc::new(Policies {
            store,
            began,
            confirmed_ms: 0.into(),
            expires_ms: 0.into(),
        });
        let agents = Arc::new(Agents::new(&cluster, principal, upstream));
        Ok(Self {
            settings: ArcSwapOption::empty(),
            receipt_key: ArcSwapOption::empty(),
            credit: RwLock::default(),
            calls: Arc::new(OpenCalls::new()?),
            model: Arc::new(Model::new(deciders.router.clone())),
            rules: Arc::new(Rules::new(principal, &policies, &agents, &metrics)?),
            policies,
            agents,
            processes: 1.into(),
            deciders: deciders.clone(),
            cluster,
            installed: Mutex::default(),
        })
    }

    /// Applies an update requested at `requested_at`. Blocks. After a failure the replica allows
    /// nothing until a snapshot is applied.
    pub fn apply(&self, update: &Update<'_>, requested_at: Instant) -> anyhow::Result<()> {
        let applied = self
            .installed
            .lock()
            .apply(update, self, &self.policies.store);
        let requested_ms = millis(requested_at.saturating_duration_since(self.policies.began));
        let settings = self.settings.load();
        let settings = settings.as_ref().filter(|_| applied.is_ok());
        let expires_ms = settings.map_or(0, |settings| {
            requested_ms.saturating_add(settings.age_ms_max)
        });
        self.policies
            .expires_ms
            .store(expires_ms, Ordering::Release);
        applied.inspect(|()| {
            self.policies
                .confirmed_ms
                .store(requested_ms, Ordering::Relaxed)
        })
    }
}

/// A sidecar ignores the keys that it does not know.
impl Follower for Replica {
    const AGENT: &'static str = items::AGENT;
    const POLICIES: &'static str = items::POLICIES;

    fn set_rules(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        if let Some(settings) = changes.json::<Settings>(items::SETTINGS)? {
            anyhow::ensure!(
                settings.cluster == self.cluster,
                "the mesh's `cluster` has changed; restart the sidecar"
            );
            debug!("installing the mesh's settings");
            self.settings.store(Some(Arc::new(settings)));
        }
        if let Some(processes) = changes.json(items::PROCESSES)? {
            self.processes.store(processes, Ordering::Relaxed);
        }
        if let Some(level) = changes.json(items::LOG_LEVEL)? {
            kgents_logging::set_level(level);
        }
        if let Some(stopped) = changes.json(items::STOPPED)? {
            self.calls.change_stopped(|known| *known = stopped);
        }
        if let Some(key) = changes.bytes(items::RECEIPT_KEY) {
            self.receipt_key
                .store(key.map(|key| Arc::new(ReceiptKey::new(key))));
        }
        for (name, value) in changes.below(kgents_peer::credit::TABLE) {
            match parse(value).context("cannot read the callers' credit")? {
                Some(table) => self.credit.write().insert(name.to_owned(), table),
                None => self.credit.write().remove(name),
            };
        }
        self.deciders.apply(changes);
        self.rules.apply(changes)
    }

    fn set_agents(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        self.agents.apply(changes)?;
        self.model.apply(changes, &self.agents)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
