//! The wall clock, as a port that tests can replace, and the detection of its steps.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// A source of wall-clock time.
pub trait Clock: Send + Sync {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;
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
    use std::time::Duration;

    #[test]
    fn a_step_is_reported_once_and_a_pause_is_not_a_step() {
        let (mut steps, start) = (StepDetector::default(), Instant::now());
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
