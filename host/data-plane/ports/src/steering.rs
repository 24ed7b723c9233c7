//! What the router knows against agents: the health decider's ejections, the pheromones that steer,
//! and the calls that have just failed. The nucleus fills the [`Table`], and sidecars get a copy.

use crate::clock::{Clock, SystemClock};
use crate::principal::Principal;
use kgents_audit::AgentAuditEvent;
use parking_lot::RwLock;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// The key of an entry that applies to all callers. It is no SPIFFE ID.
pub const EVERYONE: &str = "*";
/// A failed call counts by itself for this long. By then its audit event has reached the health
/// decider, and the verdict a sidecar.
const JUST_FAILED_MS: u64 = 1000;
/// Pairs of agent and caller whose latest fault or trial call is remembered.
const PAIRS_MAX: usize = 16_384;

/// Entries by agent, and then by a caller's SPIFFE ID or [`EVERYONE`].
pub type ByAgent<T> = BTreeMap<String, BTreeMap<String, T>>;

/// An ejection, as `wit/health` defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ejection {
    /// When the first trial call is due, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    /// The time between trial calls.
    pub pause_ms: u64,
}

/// The summed intensities of the pheromones about an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Intensities {
    /// Of WARNING.
    pub warning: f32,
    /// Of SCARCITY.
    pub scarcity: f32,
}

/// The agents that have an ejection or pheromones. Usually there are none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// The health decider's ejections.
    pub ejections: ByAgent<Ejection>,
    /// The pheromones that steer.
    pub pheromones: ByAgent<Intensities>,
}

/// What is known against one agent, for one caller.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Standing {
    /// Whether the agent is ejected. It may get a trial call nonetheless.
    pub is_ejected: bool,
    /// The trial call that is due.
    pub trial: Option<Trial>,
    /// Whether a call of this caller has just failed there.
    pub has_just_failed: bool,
    /// The pheromones that apply to this caller.
    pub intensities: Intensities,
}

/// A trial call that is due, for [`Steering::begin_trial`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    pair: Pair,
    pause_ms: u64,
}

/// An agent and a caller.
type Pair = (SmolStr, SmolStr);

/// The [`Table`], with this process's latest faults and trial calls.
pub struct Steering {
    clock: Arc<dyn Clock>,
    table: RwLock<Table>,
    changes: AtomicU64,
    failed_ms: Cache<Pair, u64>,
    last_failed_ms: AtomicU64,
    tried_ms: Cache<Pair, u64>,
    faulted: Notify,
}

impl Default for Steering {
    fn default() -> Self {
        Self::new(Arc::new(SystemClock))
    }
}

/// The caller for whom a call's outcome counts: the original one, so that a user who makes an agent
/// fail does not divert the other users of an agent in between. Only the nucleus can verify that
/// caller, so the calls of a sidecar count for the sidecar's agent.
pub fn caller_of(event: &AgentAuditEvent) -> &SmolStr {
    let metadata = &event.metadata;
    let is_verified = metadata.recorded_by.is_none() && metadata.caller_event.is_none();
    let chain = metadata.chain.as_ref().filter(|_| is_verified);
    let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
    &origin.unwrap_or(&event.spec.agent).svid
}

impl Steering {
    /// Knows nothing against any agent.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            table: RwLock::default(),
            changes: AtomicU64::new(0),
            failed_ms: Cache::new(PAIRS_MAX),
            last_failed_ms: AtomicU64::new(0),
            tried_ms: Cache::new(PAIRS_MAX),
            faulted: Notify::new(),
        }
    }

    /// Notes an outcome as it is appended to the audit log. Does nothing unless it has a fault.
    #[inline]
    pub fn note(&self, event: &AgentAuditEvent) {
        if event.spec.decision.fault.is_some() {
            let pair = (event.spec.action.target.clone(), caller_of(event).clone());
            let now_ms = self.clock.now_ms();
            self.failed_ms.insert(pair, now_ms);
            self.last_failed_ms.store(now_ms, Ordering::Relaxed);
            self.faulted.notify_one();
        }
    }

    /// Resolves once a fault has been noted. Only one task may wait.
    pub async fn faulted(&self) {
        self.faulted.notified().await;
    }

    /// Changes the table. `change` returns whether it has changed anything.
    pub fn update(&self, change: impl FnOnce(&mut Table) -> bool) {
        let is_changed = change(&mut self.table.write());
        self.changes.fetch_add(is_changed.into(), Ordering::Relaxed);
    }

    /// The number of changes so far.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// A copy of the table.
    pub fn table(&self) -> Table {
        self.table.read().clone()
    }

    /// What is known against `agent` for this caller, and for the one on whose behalf it calls.
    pub fn standing(&self, agent: &str, principal: &Principal) -> Standing {
        let own = principal.svid();
        let origin = principal.origin().svid();
        let callers = || std::iter::once(origin).chain((own != origin).then_some(own));
        let keys = || callers().chain([EVERYONE]);
        let table = self.table.read();
        let now_ms = self.clock.now_ms();
        let mut standing = Standing::default();
        if let Some(entries) = table.pheromones.get(agent) {
            for more in keys().filter_map(|key| entries.get(key)) {
                standing.intensities.warning += more.warning;
                standing.intensities.scarcity += more.scarcity;
            }
        }
        let entries = table.ejections.get(agent);
        if let Some((key, ejection)) = keys().find_map(|key| Some((key, entries?.get(key)?))) {
            let trial = Trial {
                pair: (agent.into(), key.into()),
                pause_ms: ejection.pause_ms,
            };
            // Far ahead, the time is from before the clock was set back.
            let is_waiting =
                now_ms < ejection.until_ms && ejection.until_ms - now_ms <= 2 * ejection.pause_ms;
            standing.is_ejected = true;
            standing.trial = (!is_waiting && self.is_due(&trial, now_ms)).then_some(trial);
        }
        let is_recent = |at_ms: u64| now_ms.abs_diff(at_ms) < JUST_FAILED_MS;
        let has_failed = |caller: &str| {
            self.failed_ms
                .get(&(agent.into(), caller.into()))
                .is_some_and(is_recent)
        };
        standing.has_just_failed =
            is_recent(self.last_failed_ms.load(Ordering::Relaxed)) && callers().any(has_failed);
        standing
    }

    /// Takes a trial call. False if a concurrent request has taken it.
    pub fn begin_trial(&self, trial: &Trial) -> bool {
        let _one_at_a_time = self.table.write();
        let now_ms = self.clock.now_ms();
        let is_due = self.is_due(trial, now_ms);
        if is_due {
            self.tried_ms.insert(trial.pair.clone(), now_ms);
        }
        is_due
    }

    fn is_due(&self, trial: &Trial, now_ms: u64) -> bool {
        let tried_ms = self.tried_ms.get(&trial.pair);
        tried_ms.is_none_or(|at_ms| now_ms.abs_diff(at_ms) >= trial.pause_ms)
    }
}

impl Table {
    /// The part for one caller, about the agents that it may see.
    #[must_use]
    pub fn for_caller(&self, caller: &str, is_visible: impl Fn(&str) -> bool) -> Self {
        fn select<T: Copy>(
            all: &ByAgent<T>,
            caller: &str,
            is_visible: impl Fn(&str) -> bool,
        ) -> ByAgent<T> {
            let own = |entries: &BTreeMap<String, T>| -> BTreeMap<_, _> {
                let entry = |key: &str| Some((key.to_owned(), *entries.get(key)?));
                [caller, EVERYONE].into_iter().filter_map(entry).collect()
            };
            let visible = all.iter().filter(|(agent, _)| is_visible(agent));
            let selected = visible.map(|(agent, entries)| (agent.clone(), own(entries)));
            selected
                .filter(|(_, entries)| !entries.is_empty())
                .collect()
        }
        Self {
            ejections: select(&self.ejections, caller, &is_visible),
            pheromones: select(&self.pheromones, caller, &is_visible),
        }
    }
}
