//! A circuit breaker: stops calls to a failing server, so that requests do not wait for it
//! one after another.

use std::time::{Duration, Instant};

/// Opens after a number of consecutive failures, and stays open for a cool-down period.
#[derive(Debug)]
pub struct CircuitBreaker {
    threshold: u32,
    cooldown: Duration,
    failures: u32,
    open_until: Option<Instant>,
}

impl CircuitBreaker {
    /// A closed breaker that opens for `cooldown` after `threshold` consecutive failures.
    pub const fn new(threshold: u32, cooldown: Duration) -> Self {
        Self {
            threshold,
            cooldown,
            failures: 0,
            open_until: None,
        }
    }

    /// Whether the breaker never opened, or its cool-down has passed.
    pub fn is_closed(&self, now: Instant) -> bool {
        self.open_until.is_none_or(|until| now >= until)
    }

    /// Whether a call may be made. After a cool-down only one trial call is admitted.
    pub fn try_call(&mut self, now: Instant) -> bool {
        let is_closed = self.is_closed(now);
        if is_closed && self.open_until.is_some() {
            self.open_for(now, self.cooldown);
        }
        is_closed
    }

    /// Records a success and closes the breaker. Returns whether this ends an outage.
    pub fn succeeded(&mut self) -> bool {
        self.open_until = None;
        std::mem::take(&mut self.failures) >= self.threshold
    }

    /// Records a failure. Returns whether this starts an outage.
    pub fn failed(&mut self, now: Instant) -> bool {
        self.failures = self.failures.saturating_add(1);
        if self.failures >= self.threshold {
            self.open_for(now, self.cooldown);
        }
        self.failures == self.threshold
    }

    /// Opens the breaker for `wait`, as a `Retry-After` header asks.
    pub fn open_for(&mut self, now: Instant, wait: Duration) {
        self.open_until = now.checked_add(wait);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILURES: u32 = 3;
    const COOLDOWN: Duration = Duration::from_secs(10);

    #[test]
    fn three_consecutive_failures_open_the_breaker() {
        let mut breaker = CircuitBreaker::new(FAILURES, COOLDOWN);
        let start = Instant::now();
        for _ in 0..2 {
            breaker.failed(start);
            breaker.failed(start);
            assert!(breaker.try_call(start));
            breaker.succeeded();
        }
        (0..FAILURES).for_each(|_| {
            breaker.failed(start);
        });
        assert!(!breaker.try_call(start));
        assert!(!breaker.try_call(start + COOLDOWN - Duration::from_millis(1)));
    }

    #[test]
    fn one_trial_call_is_admitted_after_the_cooldown() {
        let mut breaker = CircuitBreaker::new(FAILURES, COOLDOWN);
        let start = Instant::now();
        (0..FAILURES).for_each(|_| {
            breaker.failed(start);
        });
        let later = start + COOLDOWN;
        assert!(breaker.try_call(later) && !breaker.try_call(later));
        breaker.failed(later);
        assert!(!breaker.try_call(later));
        let again = later + COOLDOWN;
        assert!(breaker.try_call(again));
        breaker.succeeded();
        assert!(breaker.try_call(again) && breaker.try_call(again));
    }

    #[test]
    fn an_outage_and_the_recovery_are_each_reported_once() {
        let mut breaker = CircuitBreaker::new(1, COOLDOWN);
        let start = Instant::now();
        assert!(breaker.is_closed(start) && !breaker.succeeded());
        assert!(breaker.failed(start) && !breaker.failed(start));
        assert!(!breaker.is_closed(start + COOLDOWN / 2));
        assert!(breaker.is_closed(start + COOLDOWN));
        assert!(breaker.succeeded() && !breaker.succeeded());
        assert!(breaker.failed(start + COOLDOWN));
    }
}
