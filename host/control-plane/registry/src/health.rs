//! The health prober: probes each agent's interface and lets the decider classify the results.
//! Any response below 500 counts as reachable; its content is ignored. A reflex can override an
//! agent's health for a limited time. `calls` adds the outcomes of calls, which `outcomes` stores.

mod calls;
mod outcomes;

pub use calls::CallOutcome;

use crate::Registry;
use futures_util::StreamExt;
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::health::{Limits, Outcome, Probe as Judged, Status as Verdict};
use kgents_ports::clock::Clock;
use kgents_ports::lineage::Lineage;
use kgents_ports::steering::Steering;
use kgents_types::Failure;
use kgents_upstream::Probe;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// The number of probe results kept per agent.
const PROBES_KEPT: usize = 16;
/// The maximum number of concurrent probes.
const CONCURRENT_PROBES: usize = 32;
/// More agents than this are probed in groups, which are spread over the interval.
const GROUP_SIZE: usize = 256;
/// An agent that responds more slowly than this is degraded.
const SLOW_MS: u32 = 5_000;
/// The number of consecutive failed probes after which an agent is failed.
const FAILURES: u32 = 3;
/// Probe results older than this many intervals are ignored.
const STALE_INTERVALS: u32 = 6;

/// Probes agents and tracks their health.
pub struct Health {
    decider: kgents_engine::Health,
    probe: Arc<dyn Probe>,
    registry: Arc<Registry>,
    clock: Arc<dyn Clock>,
    every: Duration,
    known: Mutex<HashMap<String, AgentHealth>>,
    listener: OnceLock<Listener>,
    changed: Notify,
    changes: AtomicU64,
    steering: Arc<Steering>,
    /// The decider's reports that calls fail, by [`Agent::number`]. Not in `known`, which is locked
    /// while a remote decider is asked.
    failing: Mutex<HashMap<u64, String>>,
}

/// A callback for health changes. It must not block or call back into [`Health`].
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
    /// A one-sentence explanation.
    pub reason: String,
    /// The chain of reflexes that caused the change; empty if probes caused it.
    pub reflexes: Lineage,
}

/// A temporary health override, which takes precedence over probe results.
#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    /// The state.
    pub status: Status,
    /// A one-sentence explanation.
    pub reason: String,
    /// The expiry time on the monotonic clock; see [`Health::end_marks`].
    pub until: Duration,
    /// The chain of reflexes that led to the mark; the last one set it.
    pub reflexes: Lineage,
    /// Whether a tenant's reflex set it. Such a mark does not replace the operator's.
    pub is_from_tenant: bool,
}

#[derive(Default)]
struct AgentHealth {
    /// The revision of the probed card. A new revision resets the probes and calls.
    revision: u64,
    probes: VecDeque<Judged>,
    /// The decider's status and explanation for the probe results.
    verdict: Option<(Status, String)>,
    mark: Option<Mark>,
    outcomes: outcomes::Outcomes,
    /// Replaces `verdict`, because of the calls.
    assessed: Option<(Status, String)>,
}

impl Health {
    /// Creates a prober for the registry's agents, with the probe interval `every`.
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
            changed: Notify::new(),
            changes: AtomicU64::new(0),
            steering: Arc::default(),
            failing: Mutex::default(),
        }
    }

    /// Publishes the decider's ejections in `steering`.
    #[must_use]
    pub fn with_steering(self, steering: Arc<Steering>) -> Self {
        Self { steering, ..self }
    }

    /// Where the decider's ejections are published.
    pub fn steering(&self) -> &Steering {
        &self.steering
    }

    /// Sets the listener for health changes. Only the first call has an effect.
    pub fn on_change(&self, listener: Listener) {
        let _ = self.listener.set(listener);
    }

    /// Returns the total number of health changes and pauses.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed) + self.registry.pause_changes()
    }

    /// How often each agent is probed.
    pub fn every(&self) -> Duration {
        self.every
    }

    /// Explains an agent's health, with the reason of its mark or of the decider's last verdict.
    pub fn reason(&self, agent: &Agent) -> String {
        let known = self.known.lock();
        // The stored state may belong to the agent's previous card.
        let state = known.get(&agent.name).map(|known| known.state(agent));
        let state = state.filter(|(status, _)| *status == agent.health());
        state
            .unwrap_or_else(|| AgentHealth::default().state(agent))
            .1
    }

    /// An agent's health as operators see it, with the reason. Calls that fail make it degraded, even
    /// if they are those of one caller and so leave its status for routing unchanged.
    pub fn shown(&self, agent: &Agent) -> (Status, String) {
        let failing = self.failing.lock().get(&agent.number()).cloned();
        match failing.filter(|_| agent.health() != Status::Failed) {
            Some(reason) => (Status::Degraded, reason),
            None => (agent.health(), self.reason(agent)),
        }
    }

    /// Overrides an agent's health temporarily. `is_allowed` is checked under the lock, so that a
    /// reflex whose marks were just lifted cannot set one again.
    pub fn mark(&self, agent: &Agent, mark: Mark, is_allowed: impl FnOnce() -> bool) {
        let lineage = mark.reflexes.clone();
        let mut known = self.known.lock();
        if !is_allowed() {
            return;
        }
        let health = known.entry(agent.name.clone()).or_default();
        let is_operators = |known: &Mark| !known.is_from_tenant && known.status != Status::Unknown;
        if mark.is_from_tenant && health.mark.as_ref().is_some_and(is_operators) {
            return;
        }
        health.mark = Some(mark);
        let change = self.update_status(agent, health, lineage);
        drop(known);
        self.notify(change);
    }

    /// Sets the health of an agent of another cluster, which is not probed from here.
    pub fn report(&self, agent: &Agent, status: Status, reason: String) {
        let mut known = self.known.lock();
        let health = AgentHealth::of(&mut known, agent);
        let before = health.verdict.replace((status, reason));
        if before.is_none_or(|(was, _)| was != status) {
            self.assess(agent, health);
        }
        let change = self.update_status(agent, health, Lineage::default());
        drop(known);
        self.notify(change);
    }

    /// Removes expired marks.
    pub fn end_marks(&self, now: Duration) {
        self.unmark(|mark| mark.until <= now);
    }

    /// Removes the marks that this reflex set.
    pub fn remove_reflex_marks(&self, reflex: &str) {
        self.unmark(|mark| mark.reflexes.last() == Some(reflex));
    }

    fn unmark(&self, should_remove: impl Fn(&Mark) -> bool) {
        let mut unmarked = Vec::new();
        for (name, known) in self.known.lock().iter_mut() {
            if known.mark.take_if(|mark| should_remove(mark)).is_some() {
                unmarked.push(name.clone());
            }
        }
        let directory = self.registry.directory();
        for agent in unmarked.iter().filter_map(|name| directory.agent(name)) {
            let mut known = self.known.lock();
            let health = known.entry(agent.name.clone()).or_default();
            let change = self.update_status(agent, health, Lineage::default());
            drop(known);
            self.notify(change);
        }
    }

    /// Resolves when an agent's health has changed. Only one task may wait.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Probes an agent's endpoint once, without changing its health.
    ///
    /// # Errors
    /// If it does not respond, with the reason if that is known.
    pub async fn check_reachable(&self, agent: &Agent) -> Result<(), Option<Failure>> {
        match self.probe.probe(agent).await {
            Outcome::Answered(_) | Outcome::Status(_) => Ok(()),
            _ => Err(self.probe.probe_failure(agent)),
        }
    }

    /// Probes all agents once. With many, that takes most of the interval. True when the state of
    /// any changed.
    pub async fn round(&self) -> bool {
        let directory = self.registry.directory();
        self.known
            .lock()
            .retain(|name, _| directory.agent(name).is_some());
        self.steering.update(|table| {
            let count = table.ejections.len();
            table
                .ejections
                .retain(|name, _| directory.agent(name).is_some());
            table.ejections.len() != count
        });
        let numbers: HashSet<u64> = directory.agents().map(|agent| agent.number()).collect();
        self.failing
            .lock()
            .retain(|number, _| numbers.contains(number));
        // No probe reviews the calls of another cluster's agents as they age.
        let remote = directory.agents().filter(|agent| agent.is_remote());
        remote.for_each(|agent| self.review(agent));
        let names: Vec<String> = directory
            .agents()
            .filter(|agent| !agent.is_builtin() && !agent.is_remote())
            .map(|agent| agent.name.clone())
            .collect();
        drop(directory);
        let began = self.clock.instant();
        let count = names.len();
        futures_util::stream::iter(names.into_iter().enumerate())
            .map(|(index, name)| async move {
                let due = began + probe_offset(index, count, self.every);
                if due > self.clock.instant() {
                    self.clock.sleep_until(due).await;
                }
                // The agent may have been replaced or removed since the round began.
                let agent = self.registry.directory().agent(&name).cloned();
                let Some(agent) = agent.filter(|agent| !agent.is_remote()) else {
                    return false;
                };
                let outcome = self.probe.probe(&agent).await;
                self.record_probe(&agent, outcome)
            })
            .buffer_unordered(CONCURRENT_PROBES)
            .fold(false, |changed, this| async move { changed || this })
            .await
    }

    fn record_probe(&self, agent: &Agent, outcome: Outcome) -> bool {
        // The server may have been replaced or stopped, so its card may be outdated.
        if !matches!(outcome, Outcome::Answered(_)) {
            agent.renewal.request_refetch();
        }
        let failure = self.probe.probe_failure(agent);
        let failure = failure.filter(|_| matches!(outcome, Outcome::Unreachable));
        let now = self.clock.now_ms();
        let mut all = self.known.lock();
        let known = AgentHealth::of(&mut all, agent);
        // After the clock is set back, earlier probes must not count as the newest.
        for probe in &mut known.probes {
            probe.at_ms = probe.at_ms.min(now);
        }
        known.probes.push_back(Judged {
            at_ms: now,
            outcome,
        });
        while known.probes.len() > PROBES_KEPT {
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
                // Other failures pass. That of a replacement may last, and the last verdict with it.
                if !matches!(error, kgents_engine::Error::Replacement { .. }) {
                    return false;
                }
                kgents_engine::deciders::health::Verdict {
                    status: Verdict::Unknown,
                    reason: error.for_caller("its probes cannot be judged"),
                }
            }
        };
        // Only the message, since every caller that may list the agent gets the reason.
        let reason = match failure {
            Some(failure) => format!("{}; {failure}", verdict.reason),
            None => verdict.reason,
        };
        known.verdict = Some((from_wit(verdict.status), reason));
        self.assess(agent, known);
        let change = self.update_status(agent, known, Lineage::default());
        drop(all);
        self.notify(change)
    }

    /// Updates the agent's status from its mark or verdict, and returns the change, if any.
    fn update_status(
        &self,
        agent: &Agent,
        known: &AgentHealth,
        reflexes: Lineage,
    ) -> Option<Change> {
        let (status, reason) = known.state(agent);
        let was = agent.health();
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
        self.changed.notify_one();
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

/// Returns when the probe at `index` of `count` is due, counted from the start of its round.
fn probe_offset(index: usize, count: usize, every: Duration) -> Duration {
    let groups = count.div_ceil(GROUP_SIZE).max(1);
    every.mul_f64((index / GROUP_SIZE) as f64 / groups as f64)
}

const fn from_wit(status: Verdict) -> Status {
    match status {
        Verdict::Unknown => Status::Unknown,
        Verdict::Healthy => Status::Healthy,
        Verdict::Degraded => Status::Degraded,
        Verdict::Failed => Status::Failed,
    }
}

impl AgentHealth {
    /// Returns the entry for the agent's current card.
    fn of<'a>(all: &'a mut HashMap<String, Self>, agent: &Agent) -> &'a mut Self {
        let known = all.entry(agent.name.clone()).or_default();
        if known.revision != agent.revision {
            // A mark applies to the agent, so it survives a card change.
            *known = Self {
                revision: agent.revision,
                mark: known.mark.take(),
                ..Self::default()
            };
        }
        known
    }

    /// Returns the agent's status and the reason for it.
    fn state(&self, agent: &Agent) -> (Status, String) {
        if let Some(mark) = &self.mark {
            return (mark.status, mark.reason.clone());
        }
        match self.assessed.as_ref().or(self.verdict.as_ref()) {
            Some(verdict) => verdict.clone(),
            None if agent.is_builtin() => (Status::Healthy, "part of the mesh".to_owned()),
            None => (Status::Unknown, "not probed yet".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_agents_are_probed_at_once_and_many_over_the_interval() {
        let offset = |index, count| probe_offset(index, count, Duration::from_secs(8)).as_secs();
        assert_eq!(offset(GROUP_SIZE - 1, GROUP_SIZE), 0);
        let offsets = [0, 1, 2, 3].map(|group| offset(group * GROUP_SIZE, 4 * GROUP_SIZE));
        assert_eq!(offsets, [0, 2, 4, 6]);
    }
}
