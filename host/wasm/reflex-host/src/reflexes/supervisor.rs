//! Suspends a reflex that loops, exhausts its memory, traps, floods or keeps faulting, with
//! exponential backoff.

use kgents_exchange::resilience::RateLimiter;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// First rest.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Longest rest: an operator who has mended what it stumbles over waits no longer.
const BACKOFF_MAX: Duration = Duration::from_secs(60 * 60);
/// Whoever behaves for so many times its last rest is as good as new.
const FORGIVEN_AFTER: u32 = 10;
/// So many evaluation faults in a row are no accident any more.
const FAULTS_MAX: u32 = 100;
/// A new version of which nothing but faults came after so many runs is wrong, whoever woke it.
const FIRST_RUNS: u32 = 20;
/// What others see of a reflex (pheromones, messages, lines of the log): so many at
/// once, and then so many a second.
const EFFECTS_BURST: u32 = 100;
const EFFECTS_PER_SECOND: u32 = 10;
/// How often the log is told of the same trouble.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// For so long after a fault an operator is told of it.
const LATELY: Duration = Duration::from_secs(10 * 60);

/// Watches over one reflex.
pub(super) struct Supervisor {
    /// When it may run again, in nanoseconds of the mesh's steady clock; 0: now.
    suspended_until: AtomicU64,
    /// Evaluation faults in a row.
    faults: AtomicU32,
    /// Whether this version ever reacted without one.
    has_succeeded: AtomicBool,
    record: Mutex<Record>,
    effects: RateLimiter,
}

#[derive(Default)]
struct Record {
    strikes: u32,
    struck_at: Duration,
    refusals: LogThrottle,
    faults: LogThrottle,
    silences: LogThrottle,
}

/// A trouble that the log is told of now and then.
#[derive(Default)]
struct LogThrottle {
    /// When it last was.
    at: Option<Duration>,
    /// How often there was this trouble since.
    untold: u64,
}

/// What an evaluation fault is beside those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faults {
    /// It may be an accident.
    Few,
    /// All that came of the first runs of this version; said once.
    Only,
    /// Too many in a row.
    TooMany,
}

impl Supervisor {
    pub fn new() -> Self {
        Self {
            suspended_until: AtomicU64::new(0),
            faults: AtomicU32::new(0),
            has_succeeded: AtomicBool::new(false),
            record: Mutex::default(),
            effects: RateLimiter::new(EFFECTS_PER_SECOND, Duration::from_secs(1), EFFECTS_BURST),
        }
    }

    /// Whether it may not run now.
    pub fn is_suspended(&self, now: Duration) -> bool {
        self.rest(now) > Duration::ZERO
    }

    /// How long it still rests.
    pub fn rest(&self, now: Duration) -> Duration {
        let until = Duration::from_nanos(self.suspended_until.load(Ordering::Relaxed));
        until.saturating_sub(now)
    }

    /// Stops it; tells for how long. None where it rests already: calls that were under way
    /// when it was stopped are no further offence.
    pub fn strike(&self, now: Duration) -> Option<Duration> {
        let mut record = self.record.lock();
        if self.is_suspended(now) {
            return None;
        }
        let last = backoff(record.strikes);
        if now.saturating_sub(record.struck_at) > last * (FORGIVEN_AFTER + 1) {
            record.strikes = 0;
        }
        record.strikes = record.strikes.saturating_add(1);
        record.struck_at = now;
        self.faults.store(0, Ordering::Relaxed);
        let rest = backoff(record.strikes);
        let until = u64::try_from((now + rest).as_nanos()).unwrap_or(u64::MAX);
        self.suspended_until.store(until, Ordering::Relaxed);
        Some(rest)
    }

    /// Counts an evaluation fault.
    pub fn fault(&self) -> Faults {
        let before = self.faults.fetch_add(1, Ordering::Relaxed);
        match before.saturating_add(1) {
            FAULTS_MAX.. => Faults::TooMany,
            FIRST_RUNS if !self.has_succeeded.load(Ordering::Relaxed) => Faults::Only,
            _ => Faults::Few,
        }
    }

    /// It reacted without a fault.
    pub fn succeeded(&self) {
        // Mostly there is nothing to forget, and others read the same line of memory.
        if self.faults.load(Ordering::Relaxed) > 0 {
            self.faults.store(0, Ordering::Relaxed);
        }
        if !self.has_succeeded.load(Ordering::Relaxed) {
            self.has_succeeded.store(true, Ordering::Relaxed);
        }
    }

    /// Lets it do so many things that others see.
    pub fn allows(&self, effects: usize, now: Duration) -> bool {
        (0..effects).all(|_| self.effects.take(now).is_ok())
    }

    /// It is not let do something. Tells whether to log that: then how often it was not let,
    /// unlogged, before.
    pub fn refused(&self, now: Duration) -> Option<u64> {
        self.record.lock().refusals.again(now)
    }

    /// An expression of it had no value. Tells whether to log that, like `refused`.
    pub fn faulted(&self, now: Duration) -> Option<u64> {
        self.record.lock().faults.again(now)
    }

    /// Nobody answered where it reacts. Tells whether to log that, like `refused`.
    pub fn unanswered(&self, now: Duration) -> Option<u64> {
        self.record.lock().silences.again(now)
    }

    /// Whether this version faulted lately.
    pub fn has_faulted(&self, now: Duration) -> bool {
        let told_at = self.record.lock().faults.at;
        told_at.is_some_and(|told_at| now.saturating_sub(told_at) < LATELY)
    }

    /// Another version begins without a record.
    pub fn forget(&self) {
        *self.record.lock() = Record::default();
        self.faults.store(0, Ordering::Relaxed);
        self.has_succeeded.store(false, Ordering::Relaxed);
        self.suspended_until.store(0, Ordering::Relaxed);
    }
}

impl LogThrottle {
    /// There is this trouble again. Tells whether to log it: then how often there was,
    /// unlogged, before.
    fn again(&mut self, now: Duration) -> Option<u64> {
        let is_recent = |told_at| now.saturating_sub(told_at) < LOG_INTERVAL;
        if self.at.is_some_and(is_recent) {
            self.untold = self.untold.saturating_add(1);
            return None;
        }
        self.at = Some(now);
        Some(std::mem::take(&mut self.untold))
    }
}

fn backoff(strikes: u32) -> Duration {
    let doubled = strikes.saturating_sub(1).min(16);
    (BACKOFF_MIN * (1 << doubled)).min(BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn who_errs_again_rests_twice_as_long_and_who_behaves_is_forgiven() {
        let supervisor = Supervisor::new();
        let mut now = SECOND;
        for expected in [1, 2, 4, 8] {
            assert_eq!(supervisor.strike(now), Some(SECOND * expected));
            assert_eq!(supervisor.strike(now), None, "of the same moment");
            assert!(
                supervisor.is_suspended(now) && !supervisor.is_suspended(now + SECOND * expected)
            );
            now += SECOND * expected;
        }
        now += SECOND * 100;
        assert_eq!(supervisor.strike(now), Some(SECOND));
        for _ in 0..40 {
            now += supervisor.rest(now);
            supervisor.strike(now);
        }
        assert_eq!(supervisor.rest(now), BACKOFF_MAX);
        supervisor.forget();
        assert!(!supervisor.is_suspended(now));
    }

    #[test]
    fn the_log_is_told_of_a_refusal_once_a_minute_and_of_how_many_there_were() {
        let supervisor = Supervisor::new();
        let told = |second: u32| supervisor.refused(SECOND * second);
        assert_eq!([1, 2, 60].map(told), [Some(0), None, None]);
        assert_eq!([61, 62, 200].map(told), [Some(2), None, Some(1)]);
        supervisor.forget();
        assert_eq!(told(201), Some(0), "another version");
    }

    #[test]
    fn faults_count_only_in_a_row() {
        let supervisor = Supervisor::new();
        supervisor.succeeded();
        for _ in 0..2 {
            assert!((1..FAULTS_MAX).all(|_| supervisor.fault() == Faults::Few));
            supervisor.succeeded();
        }
        assert!((1..FAULTS_MAX).all(|_| supervisor.fault() == Faults::Few));
        assert_eq!(supervisor.fault(), Faults::TooMany);
    }

    #[test]
    fn a_version_of_which_nothing_but_faults_came_is_told_once() {
        let supervisor = Supervisor::new();
        for _ in 0..2 {
            assert!((1..FIRST_RUNS).all(|_| supervisor.fault() == Faults::Few));
            assert_eq!(supervisor.fault(), Faults::Only);
            assert_eq!(supervisor.fault(), Faults::Few);
            supervisor.succeeded();
            assert!((0..FIRST_RUNS).all(|_| supervisor.fault() == Faults::Few));
            supervisor.forget();
        }
    }

    #[test]
    fn a_fault_is_told_for_some_minutes_and_of_another_version_never() {
        let supervisor = Supervisor::new();
        assert!(!supervisor.has_faulted(SECOND));
        assert_eq!(supervisor.faulted(SECOND), Some(0));
        assert_eq!(supervisor.faulted(SECOND * 2), None);
        assert!(supervisor.has_faulted(SECOND * 60) && !supervisor.has_faulted(SECOND * 3_600));
        supervisor.forget();
        assert!(!supervisor.has_faulted(SECOND * 60));
    }

    #[test]
    fn a_flood_is_stopped_and_a_steady_flow_is_not() {
        let supervisor = Supervisor::new();
        assert!(supervisor.allows(100, SECOND) && !supervisor.allows(1, SECOND));
        let now = SECOND * 60;
        assert!((0..600).all(|step| supervisor.allows(1, now + SECOND * step / 10)));
    }
}
