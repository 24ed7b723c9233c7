//! The timer queue. Reflexes with the same trigger and interval share one timer, so 10,000 of
//! them cost one clock check.

use super::deployed::{Deployed, Now};
use kgents_engine::reflexes::{Cron, GroupBy, Schedule};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Minimum timer interval. The compiler enforces the same bound, but other components may not.
const EVERY_MIN: Duration = Duration::from_millis(10);
/// Intervals of at least this length are aligned to the wall clock, so restarts do not shift them.
const WALL_CLOCK_MIN: Duration = Duration::from_secs(60);
/// Maximum sleep before rechecking the wall clock, which can be adjusted.
const CLOCK_RECHECK: Duration = Duration::from_secs(30);

/// A time-based trigger.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum TimerTrigger {
    /// Senses pheromones of type `kind` at an interval.
    Sense {
        kind: String,
        every: Duration,
        group_by: Option<GroupBy>,
    },
    /// Runs on a schedule.
    Schedule(ScheduleKey),
}

/// A hashable form of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ScheduleKey {
    Every(Duration),
    Cron(String),
}

/// Reflexes that share a trigger, each with the trigger generation at which it was added.
pub(super) struct Timer {
    pub trigger: TimerTrigger,
    pub reflexes: Vec<(Arc<Deployed>, u64)>,
    /// The earliest wall-clock time of the next run, in seconds since the epoch.
    not_before_wall: Option<i64>,
    /// The earliest monotonic time of the next run. Prevents a second run for the same scheduled
    /// time if the wall clock is set back.
    not_before_steady: Duration,
}

/// All timers, ordered by due time.
#[derive(Default)]
pub(super) struct Timers {
    due: BTreeMap<(Duration, u64), Timer>,
    due_by_trigger: HashMap<TimerTrigger, (Duration, u64)>,
    sequence: u64,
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
    /// Returns the next scheduled time after `seconds`, if any. Both are seconds since the epoch.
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
    /// Adds a reflex to the timer of this trigger, creating the timer if needed.
    pub fn add(&mut self, trigger: TimerTrigger, reflex: (Arc<Deployed>, u64), now: Now) {
        let timer = self
            .due_by_trigger
            .get(&trigger)
            .and_then(|at| self.due.get_mut(at));
        if let Some(timer) = timer {
            timer.reflexes.push(reflex);
            return;
        }
        let timer = Timer {
            trigger,
            reflexes: vec![reflex],
            not_before_wall: None,
            not_before_steady: Duration::ZERO,
        };
        self.put(timer, now.steady, now);
    }

    /// Removes and returns the timers that are due.
    pub fn due(&mut self, now: Now) -> Vec<Timer> {
        let mut due = Vec::new();
        while let Some(first) = self.due.first_entry() {
            if first.key().0 > now.steady {
                break;
            }
            let timer = first.remove();
            self.due_by_trigger.remove(&timer.trigger);
            due.push(timer);
        }
        due
    }

    /// Reschedules a timer that was due at `now`, or drops it if it has no reflexes left. Missed
    /// runs are skipped.
    pub fn reschedule(&mut self, mut timer: Timer, now: Now) {
        timer
            .reflexes
            .retain(|(reflex, generation)| reflex.has_trigger_generation(*generation));
        if timer.reflexes.is_empty() {
            return;
        }
        // Merge the timer that was created for reflexes added in the meantime.
        if let Some(at) = self.due_by_trigger.remove(&timer.trigger)
            && let Some(newer) = self.due.remove(&at)
        {
            timer.reflexes.extend(newer.reflexes);
        }
        self.put(timer, now.steady, now);
    }

    /// Returns the earliest due time.
    pub fn next(&self) -> Option<Duration> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    fn put(&mut self, mut timer: Timer, from: Duration, now: Now) {
        let wait = match &timer.trigger {
            TimerTrigger::Sense { every, .. } => (*every).max(EVERY_MIN),
            TimerTrigger::Schedule(ScheduleKey::Every(every)) if *every < WALL_CLOCK_MIN => {
                (*every).max(EVERY_MIN)
            }
            TimerTrigger::Schedule(schedule) => {
                let seconds = wall_seconds(now);
                let has_run = timer.not_before_wall.is_some_and(|time| time <= seconds);
                if has_run && let Some(next) = schedule.after(seconds) {
                    timer.not_before_steady = from + between(seconds, next) / 2;
                }
                let delay = timer.not_before_steady.saturating_sub(from).as_secs();
                let delay = i64::try_from(delay).unwrap_or(i64::MAX);
                let Some(next) = schedule.after(seconds.saturating_add(delay)) else {
                    return;
                };
                timer.not_before_wall = Some(next);
                between(seconds, next).min(CLOCK_RECHECK)
            }
        };
        self.sequence += 1;
        let at = (from + wait, self.sequence);
        self.due_by_trigger.insert(timer.trigger.clone(), at);
        self.due.insert(at, timer);
    }
}

impl Timer {
    /// Whether the timer is also due on the wall clock.
    pub fn is_due(&self, now: Now) -> bool {
        let seconds = wall_seconds(now);
        self.not_before_wall.is_none_or(|time| time <= seconds)
    }
}

fn wall_seconds(now: Now) -> i64 {
    i64::try_from(now.wall_ms / 1_000).unwrap_or(i64::MAX)
}

/// Returns the time between two timestamps in seconds; zero if `to` is earlier.
fn between(from: i64, to: i64) -> Duration {
    Duration::from_secs(u64::try_from(to.saturating_sub(from)).unwrap_or_default())
}
