//! Time and timers, as a port that tests can replace, and the detection of clock steps.

use futures_util::future::BoxFuture;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of wall-clock time, and of the timers of background work. The timers are Tokio's by
/// default, which a step of the wall clock does not affect. I/O timeouts always use Tokio's.
pub trait Clock: Send + Sync {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// The monotonic time.
    fn instant(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    /// Waits until [`Self::instant`] reaches `deadline`.
    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep_until(deadline.into()))
    }
}

impl dyn Clock + '_ {
    /// Waits for `duration`.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.sleep_until(self.instant() + duration)
    }

    /// Waits for `event`, or returns `None` after `duration`.
    pub async fn timeout<T>(
        &self,
        duration: Duration,
        event: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            value = event => Some(value),
            () = self.sleep(duration) => None,
        }
    }
}

/// A tick that is later than this counts as missed, as in Tokio.
const TICK_LATE_MAX: Duration = Duration::from_millis(5);

/// Ticks at once, and then periodically. It does not catch up on missed ticks.
pub struct Interval<'a> {
    clock: &'a dyn Clock,
    period: Duration,
    due: Instant,
}

impl<'a> Interval<'a> {
    /// Creates an interval on this clock.
    pub fn new(clock: &'a dyn Clock, period: Duration) -> Self {
        let due = clock.instant();
        Self { clock, period, due }
    }

    /// Waits for the next tick. Cancel safe.
    pub async fn tick(&mut self) {
        self.clock.sleep_until(self.due).await;
        let now = self.clock.instant();
        let is_missed = now > self.due + TICK_LATE_MAX;
        self.due = if is_missed { now } else { self.due } + self.period;
    }
}

/// The machine's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The smallest difference that counts as a step. Certificates tolerate twice this skew.
const STEP_MS_MIN: u64 = 30_000;

/// Detects steps of the wall clock, by comparing it with the monotonic clock.
#[derive(Debug, Default)]
pub struct StepDetector(Option<(u64, Instant)>);

impl StepDetector {
    /// The step since the last call, in milliseconds; negative if the clock was set back.
    pub fn observe(&mut self, wall_ms: u64, now: Instant) -> Option<i64> {
        let (before_ms, before) = self.0.replace((wall_ms, now))?;
        let elapsed_ms = u64::try_from(now.saturating_duration_since(before).as_millis()).ok()?;
        let step_ms = wall_ms.checked_signed_diff(before_ms.saturating_add(elapsed_ms))?;
        (step_ms.unsigned_abs() >= STEP_MS_MIN).then_some(step_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_interval_keeps_its_period_and_skips_missed_ticks() {
        let clock: &dyn Clock = &SystemClock;
        let mut ticks = Interval::new(clock, Duration::from_secs(10));
        let start = clock.instant();
        for (work_s, tick_s) in [(0, 0), (3, 10), (25, 35), (0, 45)] {
            clock.sleep(Duration::from_secs(work_s)).await;
            ticks.tick().await;
            assert_eq!((clock.instant() - start).as_secs(), tick_s);
        }
    }

    #[test]
    fn a_step_is_reported_once_and_a_pause_is_not_a_step() {
        let mut steps = StepDetector::default();
        let start = Instant::now();
        for (wall_s, monotonic_s, step_ms) in [
            (5000, 0, None),
            (5600, 600, None),
            (9201, 601, Some(3_600_000)),
            (9203, 602, None),
            (5604, 603, Some(-3_600_000)),
        ] {
            let now = start + Duration::from_secs(monotonic_s);
            assert_eq!(steps.observe(wall_s * 1000, now), step_ms, "{wall_s}");
        }
    }
}
