//! Limits the CPU time that the writer thread spends on optional work.

use std::time::{Duration, Instant};

/// The writer may use 1/`CORE_DIVISOR` of a core.
const CORE_DIVISOR: u32 = 20;
/// Capacity of the bucket, so that a burst after a quiet period is handled in full.
const CAPACITY: Duration = Duration::from_secs(2);

/// A token bucket of CPU time.
pub(crate) struct CpuBudget {
    saved: Duration,
    refilled_at: Instant,
}

impl CpuBudget {
    /// Starts with a full bucket.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            saved: CAPACITY,
            refilled_at: now,
        }
    }

    /// Refills the bucket, and returns whether any time is left. Work that starts may exceed it.
    pub(crate) fn has_time_left(&mut self, now: Instant) -> bool {
        let passed = now.saturating_duration_since(self.refilled_at);
        self.saved = (self.saved + passed / CORE_DIVISOR).min(CAPACITY);
        self.refilled_at = now;
        !self.saved.is_zero()
    }

    /// Deducts the time worked.
    pub(crate) fn spend(&mut self, worked: Duration) {
        self.saved = self.saved.saturating_sub(worked);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_refills_up_to_its_capacity() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let mut cpu_budget = CpuBudget::new(begun);
        assert!(cpu_budget.has_time_left(at(0)));
        cpu_budget.spend(CAPACITY);
        assert!(!cpu_budget.has_time_left(at(0)));
        assert!(cpu_budget.has_time_left(at(1)));
        assert_eq!(cpu_budget.saved, Duration::from_millis(50));
        assert!(cpu_budget.has_time_left(at(100_000)));
        assert_eq!(cpu_budget.saved, CAPACITY);
    }
}
