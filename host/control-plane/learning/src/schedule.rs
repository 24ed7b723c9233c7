//! Decides when a training starts, and when it is cancelled.
//!
//! A full training costs routes × lines. Training again and again on a growing mesh would therefore
//! cost far more than registering its cards, which the search finds meanwhile.

use kgents_classifier_training::ROUTES_MAX;
use std::time::Duration;

/// The shortest and longest quiet period that ends a burst, such as cards that are registered one
/// by one.
const QUIET: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// The shortest and longest delay during a continuous stream of changes.
const DELAY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// How long growth can hold back training. One core embeds [`ROUTES_MAX`] cards in less.
const GROWTH_DELAY: Duration = Duration::from_secs(300);
/// Fewer new agents are no growth: training on a small mesh is cheap.
const GROWTH_MIN: usize = 16;

/// The changes that no training has completed on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Burst {
    /// The time since the first of them.
    pub age: Duration,
    /// The number of agents at the first of them.
    pub agents_before: usize,
    /// The number of agents now.
    pub agents: usize,
}

impl Burst {
    /// Returns how much longer to wait if nothing changes. `quiet` is the time since the last change,
    /// and `worked` how long the previous training took. A stream of changes then keeps the trainer
    /// busy for about a tenth of the time.
    pub(super) fn wait(self, quiet: Duration, worked: Duration) -> Duration {
        let quiet_period = (worked.max(self.age) / 4).clamp(QUIET.0, QUIET.1);
        let delay = if self.has_grown() {
            GROWTH_DELAY
        } else {
            worked.saturating_mul(9).clamp(DELAY.0, DELAY.1)
        };
        quiet_period
            .saturating_sub(quiet)
            .min(delay.saturating_sub(self.age))
    }

    /// Whether a training that began with `agents_before` agents has become useless: its model would
    /// be dropped for the number of `routes`, or at once be due for a full training.
    pub(super) fn cancels_training(self, routes: usize) -> bool {
        routes > ROUTES_MAX || (self.has_grown() && self.age < GROWTH_DELAY)
    }

    /// Whether the mesh has grown by over a quarter, which is too much for an incremental update.
    fn has_grown(self) -> bool {
        self.agents.saturating_sub(self.agents_before) > GROWTH_MIN.max(self.agents_before / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn burst(age_ms: u64, agents_before: usize, agents: usize) -> Burst {
        Burst {
            age: ms(age_ms),
            agents_before,
            agents,
        }
    }

    /// When training starts, if changes come every `gap_ms` for ever and each adds `added` agents to 100.
    fn start_ms(gap_ms: u64, added: usize, worked_ms: u64) -> u64 {
        let is_due = |now: &u64| {
            let agents = 100 + added * (now / gap_ms) as usize;
            let left = burst(*now, 100, agents).wait(ms(now % gap_ms), ms(worked_ms));
            left.is_zero()
        };
        (0..1_000_000).find(is_due).unwrap()
    }

    #[test]
    fn the_quiet_period_grows_with_the_burst_and_the_previous_work() {
        assert_eq!(burst(0, 4, 4).wait(ms(0), ms(0)), ms(50));
        assert_eq!(burst(50, 4, 4).wait(ms(50), ms(0)), ms(0));
        assert_eq!(burst(0, 4, 4).wait(ms(0), ms(2_000)), ms(500));
        assert_eq!(burst(0, 4, 4).wait(ms(0), Duration::MAX), ms(1_000));
        assert_eq!(burst(20_000, 4, 800).wait(ms(300), ms(0)), ms(700));
        assert_eq!(burst(20_000, 4, 800).wait(ms(1_000), ms(0)), ms(0));
    }

    #[test]
    fn endless_changes_delay_training_by_nine_times_its_duration() {
        assert_eq!(start_ms(10, 0, 0), 500);
        assert_eq!(start_ms(100, 0, 2_000), 18_000);
        assert_eq!(start_ms(100, 0, 240_000), 60_000);
    }

    #[test]
    fn endless_growth_delays_training_by_five_minutes() {
        assert_eq!(start_ms(10, 1, 0), 300_000);
        assert_eq!(start_ms(400, 1, 2_000), 300_000);
    }

    #[test]
    fn growth_cancels_a_training_until_it_is_overdue_and_too_many_routes_always_do() {
        for (burst, routes, is_cancelled) in [
            (burst(1_000, 1_000, 1_250), 1_250, false),
            (burst(1_000, 1_000, 1_251), 1_251, true),
            (burst(1_000, 4, 20), 20, false),
            (burst(1_000, 1_000, 10), 10, false),
            (burst(300_000, 1_000, 3_000), ROUTES_MAX, false),
            (burst(300_000, 1_000, 1_001), ROUTES_MAX + 1, true),
        ] {
            assert_eq!(burst.cancels_training(routes), is_cancelled, "{burst:?}");
        }
    }
}
