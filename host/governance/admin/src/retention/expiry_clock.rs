//! The clock for record expiry. Deletion cannot be undone, so a forward jump of the wall clock is
//! ignored until it has persisted for a day.

use kgents_ports::clock::StepDetector;
use std::time::{Duration, Instant};

/// Time for NTP or an operator to correct the clock.
const STEP_IGNORED_FOR: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Default)]
pub(crate) struct ExpiryClock {
    steps: StepDetector,
    /// Recent steps, in milliseconds, with the time at which each was seen.
    ignored: Vec<(i64, Instant)>,
}

impl ExpiryClock {
    /// `wall_ms` without its recent steps, and never later than `wall_ms`.
    pub fn now_ms(&mut self, wall_ms: u64, now: Instant) -> u64 {
        self.ignored
            .retain(|(_, at)| now.saturating_duration_since(*at) < STEP_IGNORED_FOR);
        self.ignored.extend(
            self.steps
                .observe(wall_ms, now)
                .map(|step_ms| (step_ms, now)),
        );
        let ahead_ms: i64 = self.ignored.iter().map(|(step_ms, _)| step_ms).sum();
        wall_ms.saturating_sub(ahead_ms.max(0).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forward_step_expires_records_only_after_it_has_lasted_a_day() {
        let mut clock = ExpiryClock::default();
        let start = Instant::now();
        let hour_ms = 3_600_000;
        for (wall_hours, hours, expected_hours) in [
            (100, 0, 100),
            (9001, 1, 101),
            (102, 2, 102),
            (9003, 3, 103),
            (9028, 28, 9028),
        ] {
            let now = start + Duration::from_millis(hours * hour_ms);
            assert_eq!(
                clock.now_ms(wall_hours * hour_ms, now),
                expected_hours * hour_ms
            );
        }
    }
}
