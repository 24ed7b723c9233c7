//! The timer queue. Reflexes with the same trigger and interval share one timer, so 10,000 of
//! them cost one clock check.

use super::deployed::{Deployed, Now};
use kgents_engine::reflexes::{Cron, GroupBy, Schedule};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Shortest time between two looks. Source: the manifest's own bound, which a component
/// that our compiler did not make need not keep.
const EVERY_MIN: Duration = Duration::from_millis(10);
/// What runs at least so far apart does so by the clock on the wall, however often the mesh
/// begins anew meanwhile.
const WALL_CLOCK_MIN: Duration = Duration::from_secs(60);
/// Longest wait for a time of the day: clocks are set.
const CLOCK_RECHECK: Duration = Duration::from_secs(30);

/// What wakes by the clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum TimerTrigger {
    /// Senses this type so often, in such groups.
    Sense {
        kind: String,
        every: Duration,
        group_by: Option<GroupBy>,
    },
    /// Runs at these times.
    Schedule(ScheduleKey),
}

/// A schedule, as a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ScheduleKey {
    Every(Duration),
    Cron(String),
}

/// Reflexes that are woken together, each with the number of the trigger that says so.
pub(super) struct Timer {
    pub wakes: TimerTrigger,
    pub reflexes: Vec<(Arc<Deployed>, u64)>,
    /// When the clock on the wall has to be at least this, in seconds since the epoch.
    not_before: Option<i64>,
    /// When the steady clock has to be at least this: the one on the wall may be set back, and
    /// say again what it said when this ran.
    not_sooner: Duration,
}

/// All timers, by when they are due.
#[derive(Default)]
pub(super) struct Timers {
    due: BTreeMap<(Duration, u64), Timer>,
    places: HashMap<TimerTrigger, (Duration, u64)>,
    number: u64,
}

impl From<&Schedule> for ScheduleKey {
    fn from(schedule: &Schedule) -> Self {
        match schedule {
            Schedule::Every(every) => Self::Every(*every),
            Schedule::Cron(line) => Self::Cron(line.clone()),
        }
    }
}

impl ScheduleKey {
    /// The first time after `seconds`, both in seconds since the Unix epoch; none if there is
    /// no more.
    fn after(&self, seconds: i64) -> Option<i64> {
        match self {
            Self::Every(every) => {
                let every = i64::try_from(every.as_millis()).ok()?;
                let past = seconds.checked_mul(1_000)?.checked_div(every)?;
                let next = past.checked_add(1)?.checked_mul(every)?;
                Some(next.saturating_add(999) / 1_000)
            }
            Self::Cron(line) => Cron::parse(line).ok()?.after(seconds),
        }
    }
}

impl Timers {
    /// Has a reflex woken so from now on.
    pub fn add(&mut self, wakes: TimerTrigger, reflex: (Arc<Deployed>, u64), now: Now) {
        let timer = self.places.get(&wakes).and_then(|at| self.due.get_mut(at));
        if let Some(timer) = timer {
            timer.reflexes.push(reflex);
            return;
        }
        let timer = Timer {
            wakes,
            reflexes: vec![reflex],
            not_before: None,
            not_sooner: Duration::ZERO,
        };
        self.put(timer, now.steady, now);
    }

    /// Takes out what is due.
    pub fn due(&mut self, now: Now) -> Vec<Timer> {
        let mut due = Vec::new();
        while let Some(first) = self.due.first_entry() {
            if first.key().0 > now.steady {
                break;
            }
            let timer = first.remove();
            self.places.remove(&timer.wakes);
            due.push(timer);
        }
        due
    }

    /// Puts a timer back that was due at `now`, until next time. Times that were missed
    /// are not made up for. Without reflexes it is gone.
    pub fn again(&mut self, mut timer: Timer, now: Now) {
        timer
            .reflexes
            .retain(|(reflex, wake)| reflex.is_woken_by(*wake));
        if timer.reflexes.is_empty() {
            return;
        }
        // Who came meanwhile made a timer of their own.
        if let Some(at) = self.places.remove(&timer.wakes)
            && let Some(meanwhile) = self.due.remove(&at)
        {
            timer.reflexes.extend(meanwhile.reflexes);
        }
        self.put(timer, now.steady, now);
    }

    /// When the next is due.
    pub fn next(&self) -> Option<Duration> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    fn put(&mut self, mut timer: Timer, from: Duration, now: Now) {
        let wait = match &timer.wakes {
            TimerTrigger::Sense { every, .. } => (*every).max(EVERY_MIN),
            TimerTrigger::Schedule(ScheduleKey::Every(every)) if *every < WALL_CLOCK_MIN => {
                (*every).max(EVERY_MIN)
            }
            TimerTrigger::Schedule(timed) => {
                let seconds = wall_seconds(now);
                let has_run = timer.not_before.is_some_and(|time| time <= seconds);
                if has_run && let Some(next) = timed.after(seconds) {
                    timer.not_sooner = from + between(seconds, next) / 2;
                }
                let rest = timer.not_sooner.saturating_sub(from).as_secs();
                let rest = i64::try_from(rest).unwrap_or(i64::MAX);
                let Some(next) = timed.after(seconds.saturating_add(rest)) else {
                    return;
                };
                timer.not_before = Some(next);
                between(seconds, next).min(CLOCK_RECHECK)
            }
        };
        self.number += 1;
        let at = (from + wait, self.number);
        self.places.insert(timer.wakes.clone(), at);
        self.due.insert(at, timer);
    }
}

impl Timer {
    /// Whether it is time by the clock on the wall, too.
    pub fn is_time(&self, now: Now) -> bool {
        let seconds = wall_seconds(now);
        self.not_before.is_none_or(|time| time <= seconds)
    }
}

/// Seconds since the epoch, as the clock on the wall has it.
fn wall_seconds(now: Now) -> i64 {
    i64::try_from(now.wall_ms / 1_000).unwrap_or(i64::MAX)
}

/// From one time to a later one, both in seconds.
fn between(from: i64, to: i64) -> Duration {
    Duration::from_secs(u64::try_from(to.saturating_sub(from)).unwrap_or_default())
}
