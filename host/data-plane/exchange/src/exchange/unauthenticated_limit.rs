//! Rate-limits the audit events of unauthenticated callers.
//!
//! Each refusal costs a record and an fsync, so a flood could fill the disk and stop the mesh.
//! Refusals above the rate are counted, and the next recorded one carries the count.

use crate::resilience::RateLimiter;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// So many are recorded at once: more than anybody mistypes in a row.
const AT_ONCE: u32 = 100;
/// After that one in this time: 86,400 a day, some 60 MB.
const ONE_IN: Duration = Duration::from_secs(1);

/// Limits how many refusals of unauthenticated callers are audited.
pub(super) struct UnauthenticatedLimit {
    began: Instant,
    limiter: RateLimiter,
    left_out: AtomicU64,
}

impl UnauthenticatedLimit {
    pub fn new(now: Instant) -> Self {
        Self {
            began: now,
            limiter: RateLimiter::new(1, ONE_IN, AT_ONCE),
            left_out: AtomicU64::new(0),
        }
    }

    /// `Some` if this refusal is to be audited, with the number left out since the last one.
    pub fn record(&self, now: Instant) -> Option<u64> {
        if self.limiter.take(now - self.began).is_err() {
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
    fn a_flood_is_counted_and_the_next_record_tells_of_it() {
        let start = Instant::now();
        let strangers = UnauthenticatedLimit::new(start);
        let recorded = (0..1_000)
            .filter(|_| strangers.record(start).is_some())
            .count();
        assert_eq!(recorded, 100);
        assert_eq!(strangers.record(start + ONE_IN), Some(900));
        assert_eq!(strangers.record(start + ONE_IN), None);
        assert_eq!(strangers.record(start + ONE_IN * 2), Some(1));
    }
}
