//! Suspends a reflex that loops, exhausts its memory, traps, floods or keeps faulting, with
//! exponential backoff.

use kgents_ports::resilience::RateLimiter;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// The first suspension.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest suspension, so that a reflex resumes within an hour of the operator's fix.
const BACKOFF_MAX: Duration = Duration::from_secs(60 * 60);
/// The backoff resets after a strike-free period of this many times the last suspension.
const RESET_AFTER: u32 = 10;
/// This many consecutive evaluation faults count as a strike.
const FAULTS_MAX: u32 = 100;
/// A new version is considered broken if this many of its first runs all fault, for any trigger.
const FIRST_RUNS: u32 = 20;
/// Burst and rate of a reflex's external effects: pheromones, messages and log lines.
const EFFECTS_BURST: u32 = 100;
const EFFECTS_PER_SECOND: u32 = 10;
/// Minimum time between log lines about the same kind of problem.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a fault stays in the reflex's status.
const FAULT_REPORTED_FOR: Duration = Duration::from_secs(10 * 60);

/// Tracks the failures and the effect rate of one reflex.
pub(super) struct Supervisor {
    /// End of the suspension, in nanoseconds on the monotonic clock; 0 if not suspended.
    suspended_until: AtomicU64,
    /// Evaluation faults in a row.
    faults: AtomicU32,
    /// Whether this version has ever run without a fault.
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
    timeouts: LogThrottle,
}

/// Throttles the log lines about one kind of problem.
#[derive(Default)]
struct LogThrottle {
    /// When it was last logged.
    at: Option<Duration>,
    /// Occurrences since then.
    suppressed: u64,
}

/// How serious a run of consecutive faults is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faults {
    /// Below both thresholds.
    Few,
    /// The first [`FIRST_RUNS`] runs of this version all faulted. Reported once.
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

    pub fn is_suspended(&self, now: Duration) -> bool {
        self.remaining(now) > Duration::ZERO
    }

    /// Returns the remaining time of the suspension.
    pub fn remaining(&self, now: Duration) -> Duration {
        let until = Duration::from_nanos(self.suspended_until.load(Ordering::Relaxed));
        until.saturating_sub(now)
    }

    /// Suspends the reflex and returns for how long. Returns `None` if it is already suspended, so
    /// that concurrent failures count as one strike.
    pub fn strike(&self, now: Duration) -> Option<Duration> {
        let mut record = self.record.lock();
        if self.is_suspended(now) {
            return None;
        }
        let last = backoff(record.strikes);
        if now.saturating_sub(record.struck_at) > last * (RESET_AFTER + 1) {
            record.strikes = 0;
        }
        record.strikes = record.strikes.saturating_add(1);
        record.struck_at = now;
        self.faults.store(0, Ordering::Relaxed);
        let suspension = backoff(record.strikes);
        let until = u64::try_from((now + suspension).as_nanos()).unwrap_or(u64::MAX);
        self.suspended_until.store(until, Ordering::Relaxed);
        Some(suspension)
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

    /// Records a run without a fault.
    pub fn succeeded(&self) {
        // Load first: a store on every run would contend for the cache line.
        if self.faults.load(Ordering::Relaxed) > 0 {
            self.faults.store(0, Ordering::Relaxed);
        }
        if !self.has_succeeded.load(Ordering::Relaxed) {
            self.has_succeeded.store(true, Ordering::Relaxed);
        }
    }

    /// Takes `effects` permits from the rate limit on external effects.
    pub fn allows(&self, effects: usize, now: Duration) -> bool {
        (0..effects).all(|_| self.effects.take(now).is_ok())
    }

    /// Records a refused reaction. If it should be logged, returns how many were suppressed before it.
    pub fn refused(&self, now: Duration) -> Option<u64> {
        self.record.lock().refusals.record(now)
    }

    /// Like [`Self::refused`], for an evaluation fault.
    pub fn faulted(&self, now: Duration) -> Option<u64> {
        self.record.lock().faults.record(now)
    }

    /// Like [`Self::refused`], for a remote rule that did not respond.
    pub fn unanswered(&self, now: Duration) -> Option<u64> {
        self.record.lock().timeouts.record(now)
    }

    /// Whether this version faulted recently.
    pub fn has_faulted(&self, now: Duration) -> bool {
        let logged_at = self.record.lock().faults.at;
        logged_at.is_some_and(|logged_at| now.saturating_sub(logged_at) < FAULT_REPORTED_FOR)
    }

    /// Resets all state for a new version.
    pub fn reset(&self) {
        *self.record.lock() = Record::default();
        self.faults.store(0, Ordering::Relaxed);
        self.has_succeeded.store(false, Ordering::Relaxed);
        self.suspended_until.store(0, Ordering::Relaxed);
    }
}

impl LogThrottle {
    /// Records an occurrence. If it should be logged, returns how many were suppressed before it.
    fn record(&mut self, now: Duration) -> Option<u64> {
        let is_recent = |logged_at| now.saturating_sub(logged_at) < LOG_INTERVAL;
        if self.at.is_some_and(is_recent) {
            self.suppressed = self.suppressed.saturating_add(1);
            return None;
        }
        self.at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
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
    fn backoff_doubles_and_resets_after_a_quiet_period() {
        let supervisor = Supervisor::new();
        let mut now = SECOND;
        for expected in [1, 2, 4, 8] {
            assert_eq!(supervisor.strike(now), Some(SECOND * expected));
            assert_eq!(
                supervisor.strike(now),
                None,
                "concurrent failures are one strike"
            );
            assert!(
                supervisor.is_suspended(now) && !supervisor.is_suspended(now + SECOND * expected)
            );
            now += SECOND * expected;
        }
        now += SECOND * 100;
        assert_eq!(supervisor.strike(now), Some(SECOND));
        for _ in 0..40 {
            now += supervisor.remaining(now);
            supervisor.strike(now);
        }
        assert_eq!(supervisor.remaining(now), BACKOFF_MAX);
        supervisor.reset();
        assert!(!supervisor.is_suspended(now));
    }

    #[test]
    fn refusals_are_logged_once_a_minute_with_their_count() {
        let supervisor = Supervisor::new();
        let logged = |second: u32| supervisor.refused(SECOND * second);
        assert_eq!([1, 2, 60].map(logged), [Some(0), None, None]);
        assert_eq!([61, 62, 200].map(logged), [Some(2), None, Some(1)]);
        supervisor.reset();
        assert_eq!(logged(201), Some(0), "a new version resets the throttle");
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
    fn a_version_that_only_faults_is_reported_once() {
        let supervisor = Supervisor::new();
        for _ in 0..2 {
            assert!((1..FIRST_RUNS).all(|_| supervisor.fault() == Faults::Few));
            assert_eq!(supervisor.fault(), Faults::Only);
            assert_eq!(supervisor.fault(), Faults::Few);
            supervisor.succeeded();
            assert!((0..FIRST_RUNS).all(|_| supervisor.fault() == Faults::Few));
            supervisor.reset();
        }
    }

    #[test]
    fn a_fault_is_reported_for_some_minutes_and_only_for_its_version() {
        let supervisor = Supervisor::new();
        assert!(!supervisor.has_faulted(SECOND));
        assert_eq!(supervisor.faulted(SECOND), Some(0));
        assert_eq!(supervisor.faulted(SECOND * 2), None);
        assert!(supervisor.has_faulted(SECOND * 60) && !supervisor.has_faulted(SECOND * 3_600));
        supervisor.reset();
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
