//! Runs due reflexes one after another on a dedicated thread, so that they and callers never
//! wait for each other.

use super::Reflexes;
use super::deployed::{Activation, Deployed, Now};
use super::executor::{IN_FLIGHT_MAX, follows_probes};
use super::inbox::{Event, Inbox};
use super::rule::moment;
use super::schedule::{Timer, TimerTrigger};
use super::signal_snapshot::{Group, SignalSnapshot};
use kgents_directory::Status;
use kgents_engine::reflexes::{self as wit, Cause, Stimulus, Trigger};
use kgents_ports::audience::Audience;
use kgents_ports::lineage::Lineage;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_registry::health::Change;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often expired rate limits and health marks are removed.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);
/// How often, and how many times, a reflex is checked for room. Storing a pheromone takes one sync.
const WATCHER_POLL: Duration = Duration::from_millis(2);
const WATCHER_POLLS_MAX: u32 = 1000;

/// Runs the scheduler until `reflexes` is dropped.
pub(super) fn run_loop(reflexes: &Weak<Reflexes>, inbox: &Inbox) {
    let mut timeout = Duration::ZERO;
    loop {
        let events = inbox.take(timeout);
        let Some(reflexes) = reflexes.upgrade() else {
            return;
        };
        for event in events {
            if reflexes.wait_for_watchers() {
                reflexes.run_due_timers(reflexes.now());
            }
            reflexes.handle_event(event);
        }
        timeout = reflexes.run_due_timers(reflexes.now());
    }
}

impl Reflexes {
    /// Runs the timers that are due at `now`, and returns the time until the next one.
    pub fn run_due_timers(&self, now: Now) -> Duration {
        self.expire(now);
        let due = self.timers.lock().due(now);
        let mut snapshots: HashMap<String, Option<SignalSnapshot>> = HashMap::new();
        for timer in due {
            if timer.is_due(now) {
                self.run(&timer, &mut snapshots, now);
            }
            self.timers.lock().reschedule(timer, now);
        }
        let next = self.timers.lock().next();
        let steady = self.now().steady.max(now.steady);
        next.map_or(EXPIRE_EVERY, |next| {
            next.saturating_sub(steady).min(EXPIRE_EVERY)
        })
    }

    /// Handles the queued events, without waiting for more.
    pub fn catch_up(&self) {
        for event in self.inbox.take(Duration::ZERO) {
            self.handle_event(event);
        }
    }

    /// Waits until the reflexes that [follow probes](follows_probes) have room for more pheromones, so
    /// that none is lost when many agents fail together. Returns whether it had to wait.
    fn wait_for_watchers(&self) -> bool {
        let is_full = |reflex: &Arc<Deployed>| {
            reflex.in_flight.load(Ordering::Relaxed) >= IN_FLIGHT_MAX && follows_probes(reflex)
        };
        let has_full = || self.health_watchers.load().iter().any(is_full);
        let polls = (0..WATCHER_POLLS_MAX).take_while(|_| has_full());
        polls.inspect(|_| std::thread::sleep(WATCHER_POLL)).count() > 0
    }

    fn expire(&self, now: Now) {
        {
            let mut expired_at = self.expired_at.lock();
            if now.steady.saturating_sub(*expired_at) < EXPIRE_EVERY {
                return;
            }
            *expired_at = now.steady;
        }
        self.executor.limits.expire(now.steady);
        if let Some(health) = &self.executor.health {
            health.end_marks(now.steady);
        }
    }

    fn run(
        &self,
        timer: &Timer,
        snapshots: &mut HashMap<String, Option<SignalSnapshot>>,
        now: Now,
    ) {
        match &timer.trigger {
            TimerTrigger::Schedule(_) => {
                self.executor
                    .metrics
                    .record_runs("schedule", timer.reflexes.len());
                for (reflex, _) in live_reflexes(timer) {
                    self.run_once(reflex, Cause::Schedule, now, &Lineage::default());
                }
            }
            TimerTrigger::Sense { kind, group_by, .. } => {
                let snapshot = snapshots.entry(kind.clone()).or_insert_with(|| {
                    let snapshot = SignalSnapshot::sense(
                        self.executor.pheromones.as_ref()?,
                        kind,
                        now.wall_ms,
                    );
                    // The decider's failure is logged where it happens.
                    snapshot.ok()
                });
                if let Some(snapshot) = snapshot {
                    self.executor
                        .metrics
                        .record_runs("sense", timer.reflexes.len());
                    let groups = snapshot.groups(*group_by);
                    for (reflex, _) in live_reflexes(timer) {
                        self.sense(reflex, groups, now);
                    }
                }
            }
        }
    }

    /// Runs a sense reflex once for each group of pheromones.
    fn sense(&self, reflex: &Arc<Deployed>, groups: &[Group], now: Now) {
        if !self.may_sense(reflex) {
            return;
        }
        for group in groups {
            let activation = Activation {
                stimulus: &group.stimulus,
                call: None,
                memory_key: &group.memory_key,
                now,
                subject: None,
                seen: group.seen,
                lineage: &|name| group.lineage(name),
            };
            reflex.run(&activation, |manifest: &_, reaction: &_| {
                self.executor.act(reflex, manifest, &activation, reaction)
            });
        }
    }

    /// Whether policies permit the reflex to sense its pheromone type.
    pub(super) fn may_sense(&self, reflex: &Deployed) -> bool {
        let policy = &self.executor.policy;
        reflex.current().may_sense(policy.generation(), |kind| {
            let request = PolicyRequest::new(Action::Sense, Resource::Pheromone(kind));
            let decisions = policy.judge(&reflex.principal, &[request]).ok()?;
            let is_allowed = decisions.first().is_some_and(|answer| answer.allowed);
            if !is_allowed {
                tracing::warn!(
                    reflex = &*reflex.name,
                    kind,
                    "no policy permits the reflex to sense this pheromone type; run `kgents access \
                     grant --reflex {}`",
                    reflex.name
                );
            }
            Some(is_allowed)
        })
    }

    pub(super) fn handle_event(&self, event: Event) {
        let now = self.now();
        match event {
            Event::Look => {}
            Event::RolledBack(name) => {
                // Lock before the lookup, so that a reflex removed meanwhile is not scheduled again.
                let _one_at_a_time = self.deploy_lock.lock();
                let reflex = self.deployed.read().get(&*name).cloned();
                if let Some(reflex) = reflex {
                    self.executor.revoke(&name);
                    self.rebuild_indexes();
                    self.wake(&reflex, now);
                }
                self.rollback_signal.notify_one();
            }
            Event::Health(change, lineage) => {
                let health_watchers = self.health_watchers.load();
                for reflex in health_watchers
                    .iter()
                    .filter(|one| watches_health(one, &change.agent))
                {
                    self.executor.metrics.record_runs("health", 1);
                    self.run_once(reflex, Cause::Health(change.clone()), now, &lineage);
                }
            }
        }
    }

    fn run_once(&self, reflex: &Arc<Deployed>, cause: Cause, now: Now, lineage: &Lineage) {
        let stimulus = Stimulus {
            now: moment(now.wall_ms),
            group: None,
            cause,
        };
        let activation = Activation {
            stimulus: &stimulus,
            call: None,
            memory_key: "",
            now,
            subject: None,
            seen: 0,
            lineage: &|_| lineage.clone(),
        };
        reflex.run(&activation, |manifest: &_, reaction: &_| {
            self.executor.act(reflex, manifest, &activation, reaction)
        });
    }
}

/// Returns the timer's reflexes whose trigger has not changed.
fn live_reflexes(timer: &Timer) -> impl Iterator<Item = &(Arc<Deployed>, u64)> {
    let all = timer.reflexes.iter();
    all.filter(|(reflex, generation)| reflex.has_trigger_generation(*generation))
}

fn watches_health(reflex: &Deployed, agent: &str) -> bool {
    match &reflex.version().manifest().trigger {
        Trigger::Health { agent: filter } => filter.as_deref().is_none_or(|one| one == agent),
        _ => false,
    }
}

/// Converts a health change to its WIT type, and returns the lineage that caused it.
pub(super) fn to_wit_change(change: Change) -> (wit::Change, Lineage) {
    let status = |status: Status| match status {
        Status::Unknown => wit::Status::Unknown,
        Status::Healthy => wit::Status::Healthy,
        Status::Degraded => wit::Status::Degraded,
        Status::Failed => wit::Status::Failed,
    };
    let converted = wit::Change {
        agent: change.agent,
        was: status(change.was),
        status: status(change.status),
        reason: change.reason,
    };
    let audience = Audience::WhileUnhealthy.and(change.reflexes.audience());
    (converted, change.reflexes.steering(audience))
}
