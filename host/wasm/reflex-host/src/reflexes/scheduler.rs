//! Runs due reflexes one after another on a dedicated thread, so that they and callers never
//! wait for each other.

use super::Reflexes;
use super::deployed::{Activation, Deployed, Now};
use super::inbox::{Event, Inbox};
use super::rule::moment;
use super::schedule::{Timer, TimerTrigger};
use super::signal_snapshot::{Group, SignalSnapshot};
use kgents_directory::Status;
use kgents_engine::reflexes::{self as wit, Cause, Stimulus, Trigger};
use kgents_exchange::lineage::Lineage;
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_registry::health::Change;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often what is over (limits, marks) is looked for.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

/// Wakes reflexes for as long as they are there.
pub(super) fn run_loop(reflexes: &Weak<Reflexes>, inbox: &Inbox) {
    let mut timeout = Duration::ZERO;
    loop {
        let news = inbox.take(timeout);
        let Some(reflexes) = reflexes.upgrade() else {
            return;
        };
        for one in news {
            reflexes.handle_event(one);
        }
        timeout = reflexes.beat(reflexes.now());
    }
}

impl Reflexes {
    /// Runs what is due at `now`; tells how long until the next is.
    pub fn beat(&self, now: Now) -> Duration {
        self.expire(now);
        let due = self.timers.lock().due(now);
        let mut snapshots: HashMap<String, Option<SignalSnapshot>> = HashMap::new();
        for timer in due {
            if timer.is_time(now) {
                self.run(&timer, &mut snapshots, now);
            }
            self.timers.lock().again(timer, now);
        }
        let next = self.timers.lock().next();
        let steady = self.now().steady.max(now.steady);
        next.map_or(EXPIRE_EVERY, |next| {
            next.saturating_sub(steady).min(EXPIRE_EVERY)
        })
    }

    /// Takes in whatever waits in the inbox, without waiting for more.
    pub fn catch_up(&self) {
        for one in self.inbox.take(Duration::ZERO) {
            self.handle_event(one);
        }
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
        match &timer.wakes {
            TimerTrigger::Schedule(_) => {
                self.executor.metrics.ran("schedule", timer.reflexes.len());
                for (reflex, _) in woken(timer) {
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
                    self.executor.metrics.ran("sense", timer.reflexes.len());
                    let groups = snapshot.groups(*group_by);
                    for (reflex, _) in woken(timer) {
                        self.sense(reflex, groups, now);
                    }
                }
            }
        }
    }

    /// Runs a reflex on what is in the air, for each of its groups.
    fn sense(&self, reflex: &Arc<Deployed>, groups: &[Group], now: Now) {
        if !self.may_sense(reflex) {
            return;
        }
        for group in groups {
            let activation = Activation {
                stimulus: &group.stimulus,
                remembered: &group.remembered,
                now,
                subject: None,
                seen: group.seen,
                lineage: &|name| group.lineage(name),
            };
            reflex.run(&activation, |manifest, reaction| {
                self.executor.act(reflex, manifest, &activation, reaction)
            });
        }
    }

    /// Whether the policies let it sense what it does.
    pub(super) fn may_sense(&self, reflex: &Deployed) -> bool {
        let policy = &self.executor.policy;
        reflex.current().may_sense(policy.generation(), |kind| {
            let ask = PolicyRequest::new(Action::Sense, Resource::Pheromone(kind));
            let judged = policy.judge(&reflex.who, &[ask]).ok()?;
            let may = judged.first().is_some_and(|answer| answer.allowed);
            if !may {
                tracing::warn!(
                    reflex = &*reflex.name,
                    kind,
                    "no policy permits the reflex to sense this pheromone type"
                );
            }
            Some(may)
        })
    }

    pub(super) fn handle_event(&self, news: Event) {
        let now = self.now();
        match news {
            Event::Look => {}
            Event::RolledBack(name) => {
                // Before it is looked up: one that is withdrawn meanwhile stays out.
                let _one_at_a_time = self.changing.lock();
                let reflex = self.deployed.read().get(&*name).cloned();
                if let Some(reflex) = reflex {
                    self.executor.revoke(&name);
                    self.rebuild_indexes();
                    self.wake(&reflex, now);
                }
                self.taken_back.notify_one();
            }
            Event::Health(change, lineage) => {
                let health_watchers = self.health_watchers.load();
                for reflex in health_watchers
                    .iter()
                    .filter(|one| watches_health(one, &change.agent))
                {
                    self.executor.metrics.ran("health", 1);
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
            remembered: "",
            now,
            subject: None,
            seen: 0,
            lineage: &|_| lineage.clone(),
        };
        reflex.run(&activation, |manifest, reaction| {
            self.executor.act(reflex, manifest, &activation, reaction)
        });
    }
}

/// Those of a timer that are still woken by it.
fn woken(timer: &Timer) -> impl Iterator<Item = &(Arc<Deployed>, u64)> {
    let all = timer.reflexes.iter();
    all.filter(|(reflex, wake)| reflex.is_woken_by(*wake))
}

fn watches_health(reflex: &Deployed, agent: &str) -> bool {
    match &reflex.version().manifest().trigger {
        Trigger::Health { agent: wanted } => wanted.as_deref().is_none_or(|one| one == agent),
        _ => false,
    }
}

/// A change of health as reflexes see it, and which of them led to it.
pub(super) fn to_wit_change(change: Change) -> (wit::Change, Lineage) {
    let status = |status: Status| match status {
        Status::Unknown => wit::Status::Unknown,
        Status::Healthy => wit::Status::Healthy,
        Status::Degraded => wit::Status::Degraded,
        Status::Failed => wit::Status::Failed,
    };
    let to_wit_change = wit::Change {
        agent: change.agent,
        was: status(change.was),
        status: status(change.status),
        reason: change.reason,
    };
    (to_wit_change, change.reflexes)
}
