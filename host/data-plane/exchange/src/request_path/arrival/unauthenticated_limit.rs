//! Rate-limits the audit events of unauthenticated callers.
//!
//! Each refusal costs a record and an fsync, so a flood could fill the disk and stop the mesh.
//! Refusals above the rate are counted, and the next recorded one carries the count.

use kgents_ports::resilience::RateLimiter;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The burst size, large enough for a series of accidental failures.
const BURST: u32 = 100;
/// The sustained rate is one per interval: 86,400 a day, about 60 MB.
const INTERVAL: Duration = Duration::from_secs(1);

/// Limits how many refusals of unauthenticated callers are audited.
pub(crate) struct UnauthenticatedLimit {
    started: Instant,
    limiter: RateLimiter,
    left_out: AtomicU64,
}

impl UnauthenticatedLimit {
    pub fn new(now: Instant) -> Self {
        Self {
            started: now,
            limiter: RateLimiter::new(1, INTERVAL, BURST),
            left_out: AtomicU64::new(0),
        }
    }

    /// `Some` if this refusal is to be audited, with the number left out since the last one.
    pub fn record(&self, now: Instant) -> Option<u64> {
        if self.limiter.take(now - self.started).is_err() {
            self.left_out.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.left_out.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_record_carries_the_count_of_skipped_refusals() {
        let start = Instant::now();
        let unauthenticated_limit = UnauthenticatedLimit::new(start);
        let recorded = (0..1_000)
            .filter(|_| unauthenticated_limit.record(start).is_some())
            .count();
        assert_eq!(recorded, 100);
        assert_eq!(unauthenticated_limit.record(start + INTERVAL), Some(900));
        assert_eq!(unauthenticated_limit.record(start + INTERVAL), None);
        assert_eq!(unauthenticated_limit.record(start + INTERVAL * 2), Some(1));
    }
}
