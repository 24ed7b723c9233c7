//! Limits the CPU time that the writer thread spends on optional work.

use std::time::{Duration, Instant};

/// One part in so many of the time that passes may be spent.
const PART: u32 = 20;
/// Saved up at most: after a quiet while a burst is worked on in full.
const SAVED_MAX: Duration = Duration::from_secs(2);

/// Time that may be spent; grows with the time that passes.
pub(crate) struct CpuBudget {
    saved: Duration,
    counted: Instant,
}

impl CpuBudget {
    /// Begins with all that can be saved up.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            saved: SAVED_MAX,
            counted: now,
        }
    }

    /// Whether there is anything left. What is begun may take more than that: the
    /// next has to wait for longer then.
    pub(crate) fn has_some(&mut self, now: Instant) -> bool {
        let passed = now.saturating_duration_since(self.counted);
        self.saved = (self.saved + passed / PART).min(SAVED_MAX);
        self.counted = now;
        !self.saved.is_zero()
    }

    /// So long was worked.
    pub(crate) fn spend(&mut self, worked: Duration) {
        self.saved = self.saved.saturating_sub(worked);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_spent_comes_back_with_time_and_no_more_than_that() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let mut cpu_budget = CpuBudget::new(begun);
        assert!(cpu_budget.has_some(at(0)));
        cpu_budget.spend(SAVED_MAX);
        assert!(!cpu_budget.has_some(at(0)));
        assert!(cpu_budget.has_some(at(1)));
        assert_eq!(cpu_budget.saved, Duration::from_millis(50));
        assert!(cpu_budget.has_some(at(100_000)));
        assert_eq!(cpu_budget.saved, SAVED_MAX);
    }
}
