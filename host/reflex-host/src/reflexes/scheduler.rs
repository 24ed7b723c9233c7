//! From beat to beat: whatever is due runs, one after the other, on a thread of its own,
//! so that no caller waits for a reflex and no reflex for a caller.

use super::Reflexes;
use super::deployed::{Deployed, Now, Woken};
use super::inbox::{Inbox, News};
use super::rule::moment;
use super::schedule::{Beat, Wakes};
use super::signal_snapshot::{Air, Group};
use kgents_directory::Status;
use kgents_engine::reflexes::{self as wit, Cause, Stimulus, Trigger};
use kgents_exchange::lineage::Lineage;
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_registry::health::Change;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often what is over (limits, marks) is looked for.
const TIDY_EVERY: Duration = Duration::from_secs(1);

/// Wakes reflexes for as long as they are there.
pub(super) fn live(reflexes: &Weak<Reflexes>, inbox: &Inbox) {
    let mut patience = Duration::ZERO;
    loop {
        let news = inbox.take(patience);
        let Some(reflexes) = reflexes.upgrade() else {
            return;
        };
        for one in news {
            reflexes.hear(one);
        }
        patience = reflexes.beat(reflexes.now());
    }
}

impl Reflexes {
    /// Runs what is due at `now`; tells how long until the next is.
    pub fn beat(&self, now: Now) -> Duration {
        self.tidy(now);
        let due = self.beats.lock().due(now);
        let mut airs: HashMap<String, Option<Air>> = HashMap::new();
        for beat in due {
            if beat.is_time(now) {
                self.run(&beat, &mut airs, now);
            }
            self.beats.lock().again(beat, now);
        }
        let next = self.beats.lock().next();
        let steady = self.now().steady.max(now.steady);
        next.map_or(TIDY_EVERY, |next| {
            next.saturating_sub(steady).min(TIDY_EVERY)
        })
    }

    /// Takes in whatever waits in the inbox, without waiting for more.
    pub fn catch_up(&self) {
        for one in self.inbox.take(Duration::ZERO) {
            self.hear(one);
        }
    }

    fn tidy(&self, now: Now) {
        {
            let mut tidied = self.tidied.lock();
            if now.steady.saturating_sub(*tidied) < TIDY_EVERY {
                return;
            }
            *tidied = now.steady;
        }
        self.hands.limits.tidy(now.steady);
        self.hands.health.end_marks(now.steady);
    }

    fn run(&self, beat: &Beat, airs: &mut HashMap<String, Option<Air>>, now: Now) {
        match &beat.wakes {
            Wakes::Schedule(_) => {
                self.hands.metrics.ran("schedule", beat.reflexes.len());
                for (reflex, _) in woken(beat) {
                    self.rouse(reflex, Cause::Schedule, now, &Lineage::default());
                }
            }
            Wakes::Sense { kind, group_by, .. } => {
                let air = airs.entry(kind.clone()).or_insert_with(|| {
                    let air = Air::sense(&self.hands.pheromones, kind, now.wall_ms);
                    // The decider's failure is logged where it happens.
                    air.ok()
                });
                if let Some(air) = air {
                    self.hands.metrics.ran("sense", beat.reflexes.len());
                    let groups = air.groups(*group_by);
                    for (reflex, _) in woken(beat) {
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
            let woken = Woken {
                stimulus: &group.stimulus,
                remembered: &group.remembered,
                now,
                seen: group.seen,
                lineage: &|name| group.lineage(name),
            };
            reflex.run(&woken, |manifest, reaction| {
                self.hands.act(reflex, manifest, &woken, reaction)
            });
        }
    }

    /// Whether the policies let it sense what it does.
    pub(super) fn may_sense(&self, reflex: &Deployed) -> bool {
        let policy = &self.hands.policy;
        reflex.current().may_sense(policy.generation(), |kind| {
            let ask = PolicyRequest::new(Action::Sense, Resource::Pheromone(kind));
            let judged = policy.judge(&reflex.who, &[ask]).ok()?;
            let may = judged.first().is_some_and(|answer| answer.allowed);
            if !may {
                tracing::warn!(reflex = &*reflex.name, kind, "no policy lets it sense");
            }
            Some(may)
        })
    }

    pub(super) fn hear(&self, news: News) {
        let now = self.now();
        match news {
            News::Look => {}
            News::TakenBack(name) => {
                // Before it is looked up: one that is withdrawn meanwhile stays out.
                let _one_at_a_time = self.changing.lock();
                let reflex = self.deployed.read().get(&*name).cloned();
                if let Some(reflex) = reflex {
                    self.hands.lift(&name);
                    self.look_again();
                    self.wake(&reflex, now);
                }
                self.taken_back.notify_one();
            }
            News::Health(change, lineage) => {
                let heeding = self.heeding.load();
                for reflex in heeding.iter().filter(|one| heeds(one, &change.agent)) {
                    self.hands.metrics.ran("health", 1);
                    self.rouse(reflex, Cause::Health(change.clone()), now, &lineage);
                }
            }
        }
    }

    fn rouse(&self, reflex: &Arc<Deployed>, cause: Cause, now: Now, lineage: &Lineage) {
        let stimulus = Stimulus {
            now: moment(now.wall_ms),
            group: None,
            cause,
        };
        let woken = Woken {
            stimulus: &stimulus,
            remembered: "",
            now,
            seen: 0,
            lineage: &|_| lineage.clone(),
        };
        reflex.run(&woken, |manifest, reaction| {
            self.hands.act(reflex, manifest, &woken, reaction)
        });
    }
}

/// Those of a beat that are still woken by it.
fn woken(beat: &Beat) -> impl Iterator<Item = &(Arc<Deployed>, u64)> {
    let all = beat.reflexes.iter();
    all.filter(|(reflex, wake)| reflex.is_woken_by(*wake))
}

fn heeds(reflex: &Deployed, agent: &str) -> bool {
    match &reflex.version().manifest().trigger {
        Trigger::Health { agent: wanted } => wanted.as_deref().is_none_or(|one| one == agent),
        _ => false,
    }
}

/// A change of health as reflexes see it, and which of them led to it.
pub(super) fn heard(change: Change) -> (wit::Change, Lineage) {
    let status = |status: Status| match status {
        Status::Unknown => wit::Status::Unknown,
        Status::Healthy => wit::Status::Healthy,
        Status::Degraded => wit::Status::Degraded,
        Status::Failed => wit::Status::Failed,
    };
    let heard = wit::Change {
        agent: change.agent,
        was: status(change.was),
        status: status(change.status),
        reason: change.reason,
    };
    (heard, change.reflexes)
}
