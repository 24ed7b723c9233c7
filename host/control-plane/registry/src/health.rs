//! The health prober: probes each agent's interface and lets the decider classify the results.
//! Any response below 500 counts as reachable; its content is ignored. A reflex can override an
//! agent's health for a limited time.

use crate::registry::Registry;
use futures_util::StreamExt;
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::health::{Limits, Outcome, Probe as Judged, Status as Verdict};
use kgents_exchange::clock::Clock;
use kgents_exchange::lineage::Lineage;
use kgents_upstream::Probe;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// Probes remembered for each agent.
const REMEMBERED: usize = 16;
/// Agents probed at the same time.
const AT_ONCE: usize = 32;
/// Slower than this is degraded. Source: the earlier system.
const SLOW_MS: u32 = 5_000;
/// So many failures in a row are a failed agent.
const FAILURES: u32 = 3;
/// Probes older than this many intervals say nothing.
const STALE_INTERVALS: u32 = 6;

/// What the mesh knows of the agents' health.
pub struct Health {
    decider: kgents_engine::Health,
    probe: Arc<dyn Probe>,
    registry: Arc<Registry>,
    clock: Arc<dyn Clock>,
    every: Duration,
    known: Mutex<HashMap<String, AgentHealth>>,
    listener: OnceLock<Listener>,
    marked: Notify,
    changes: AtomicU64,
}

/// Hears of each change; may not block, nor ask the prober.
pub type Listener = Box<dyn Fn(Change) + Send + Sync>;

/// An agent's health changed.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The agent.
    pub agent: String,
    /// Its state before.
    pub was: Status,
    /// Its state now.
    pub status: Status,
    /// One sentence for a person.
    pub reason: String,
    /// The reflexes that led to it; none where probes did.
    pub reflexes: Lineage,
}

/// A state that holds for a while, whatever the probes say.
#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    /// The state.
    pub status: Status,
    /// One sentence for a person.
    pub reason: String,
    /// When [`Health::end_marks`] ends it, by a clock that nobody sets.
    pub until: Duration,
    /// The reflexes that led to it; the last one set it.
    pub reflexes: Lineage,
    /// Whether a tenant's reflex set it. Such a mark does not replace the operator's.
    pub is_from_tenant: bool,
}

#[derive(Default)]
struct AgentHealth {
    /// Of the card that was probed; another one starts anew.
    revision: u64,
    probes: VecDeque<Judged>,
    /// What the probes mean, and the decider's sentence on it.
    verdict: Option<(Status, String)>,
    mark: Option<Mark>,
}

impl Health {
    /// Probes all agents of the registry, each once in `every`.
    pub fn new(
        decider: kgents_engine::Health,
        probe: Arc<dyn Probe>,
        registry: Arc<Registry>,
        clock: Arc<dyn Clock>,
        every: Duration,
    ) -> Self {
        Self {
            decider,
            probe,
            registry,
            clock,
            every,
            known: Mutex::new(HashMap::new()),
            listener: OnceLock::new(),
            marked: Notify::new(),
            changes: AtomicU64::new(0),
        }
    }

    /// Has `listener` hear of every change from now on; there is one.
    pub fn on_change(&self, listener: Listener) {
        // A second one would be a mistake of ours, and the first stays.
        let _ = self.listener.set(listener);
    }

    /// How often the health of an agent has changed.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// How often each agent is probed.
    pub fn every(&self) -> Duration {
        self.every
    }

    /// Why an agent's health is what it is: the decider's last sentence, or the mark's.
    pub fn reason(&self, agent: &Agent) -> String {
        let known = self.known.lock();
        // What is known of the name may be of the card before.
        let state = known.get(&agent.name).map(|known| known.state(agent));
        let state = state.filter(|(status, _)| *status == agent.status());
        state
            .unwrap_or_else(|| AgentHealth::default().state(agent))
            .1
    }

    /// Sets an agent's health for a while, if `may_still` says so of who marks it: what was
    /// lifted stays so.
    pub fn mark(&self, agent: &Agent, mark: Mark, may_still: impl FnOnce() -> bool) {
        let lineage = mark.reflexes.clone();
        let mut known = self.known.lock();
        if !may_still() {
            return;
        }
        let one = known.entry(agent.name.clone()).or_default();
        let is_operators = |known: &Mark| !known.is_from_tenant && known.status != Status::Unknown;
        if mark.is_from_tenant && one.mark.as_ref().is_some_and(is_operators) {
            return;
        }
        one.mark = Some(mark);
        let change = self.settle(agent, one, lineage);
        drop(known);
        if self.notify(change) {
            self.marked.notify_one();
        }
    }

    /// Sets the health of an agent of another cluster, which is not probed from here.
    pub fn report(&self, agent: &Agent, status: Status, reason: String) {
        let mut known = self.known.lock();
        let one = known.entry(agent.name.clone()).or_default();
        one.verdict = Some((status, reason));
        let change = self.settle(agent, one, Lineage::default());
        drop(known);
        if self.notify(change) {
            self.marked.notify_one();
        }
    }

    /// Ends the marks whose time is over.
    pub fn end_marks(&self, now: Duration) {
        self.unmark(|mark| mark.until <= now);
    }

    /// Ends the marks that this reflex has set.
    pub fn lift(&self, reflex: &str) {
        self.unmark(|mark| mark.reflexes.last() == Some(reflex));
    }

    fn unmark(&self, is_over: impl Fn(&Mark) -> bool) {
        let mut over = Vec::new();
        for (name, known) in self.known.lock().iter_mut() {
            if known.mark.take_if(|mark| is_over(mark)).is_some() {
                over.push(name.clone());
            }
        }
        let directory = self.registry.directory();
        for agent in over.iter().filter_map(|name| directory.agent(name)) {
            let mut known = self.known.lock();
            let one = known.entry(agent.name.clone()).or_default();
            let change = self.settle(agent, one, Lineage::default());
            drop(known);
            if self.notify(change) {
                self.marked.notify_one();
            }
        }
    }

    /// Resolves when a mark has changed an agent's health.
    pub async fn marked(&self) {
        self.marked.notified().await;
    }

    /// Whether anything answers at an agent's endpoint now. Its health does not change by this.
    pub async fn is_reachable(&self, agent: &Agent) -> bool {
        let outcome = self.probe.probe(agent).await;
        matches!(outcome, Outcome::Answered(_) | Outcome::Status(_))
    }

    /// Probes all agents once. True when the state of any changed.
    pub async fn round(&self) -> bool {
        let directory = self.registry.directory();
        self.known
            .lock()
            .retain(|name, _| directory.agent(name).is_some());
        let agents: Vec<Arc<Agent>> = directory
            .agents()
            .filter(|agent| !agent.is_builtin() && !agent.is_remote())
            .cloned()
            .collect();
        futures_util::stream::iter(agents)
            .map(|agent| async move {
                let outcome = self.probe.probe(&agent).await;
                self.note(&agent, outcome)
            })
            .buffer_unordered(AT_ONCE)
            .fold(false, |changed, this| async move { changed || this })
            .await
    }

    fn note(&self, agent: &Agent, outcome: Outcome) -> bool {
        // Something else may answer, or nothing, where it was before.
        if !matches!(outcome, Outcome::Answered(_)) {
            agent.renewal.doubt();
        }
        let now = self.clock.now_ms();
        let mut all = self.known.lock();
        let known = all.entry(agent.name.clone()).or_default();
        if known.revision != agent.revision {
            // A mark is of the agent, whatever its card says.
            *known = AgentHealth {
                revision: agent.revision,
                mark: known.mark.take(),
                ..AgentHealth::default()
            };
        }
        known.probes.push_back(Judged {
            at_ms: now,
            outcome,
        });
        while known.probes.len() > REMEMBERED {
            known.probes.pop_front();
        }
        let stale = (self.every * STALE_INTERVALS).as_millis();
        let limits = Limits {
            slow_ms: SLOW_MS,
            failures: FAILURES,
            stale_ms: u64::try_from(stale).unwrap_or(u64::MAX),
        };
        let verdict = match self
            .decider
            .judge(known.probes.make_contiguous(), limits, now)
        {
            Ok(verdict) => verdict,
            Err(error) => {
                tracing::error!(code = error.code(), %error, "the health decider failed");
                return false;
            }
        };
        let status = match verdict.status {
            Verdict::Unknown => Status::Unknown,
            Verdict::Healthy => Status::Healthy,
            Verdict::Degraded => Status::Degraded,
            Verdict::Failed => Status::Failed,
        };
        known.verdict = Some((status, verdict.reason));
        let change = self.settle(agent, known, Lineage::default());
        drop(all);
        self.notify(change)
    }

    /// Brings an agent's state to what is known; tells what that changed.
    fn settle(&self, agent: &Agent, known: &AgentHealth, reflexes: Lineage) -> Option<Change> {
        let (status, reason) = known.state(agent);
        let was = agent.status();
        agent.set_status(status).then(|| Change {
            agent: agent.name.clone(),
            was,
            status,
            reason,
            reflexes,
        })
    }

    fn notify(&self, change: Option<Change>) -> bool {
        let Some(change) = change else {
            return false;
        };
        self.changes.fetch_add(1, Ordering::Relaxed);
        tracing::info!(
            agent = change.agent,
            status = change.status.name(),
            change.reason,
            "health"
        );
        if let Some(listener) = self.listener.get() {
            listener(change);
        }
        true
    }
}

impl AgentHealth {
    /// The agent's state, and why.
    fn state(&self, agent: &Agent) -> (Status, String) {
        if let Some(mark) = &self.mark {
            return (mark.status, mark.reason.clone());
        }
        match &self.verdict {
            Some(verdict) => verdict.clone(),
            None if agent.is_builtin() => (Status::Healthy, "part of the mesh".to_owned()),
            None => (Status::Unknown, "not probed yet".to_owned()),
        }
    }
}
