//! A lock-free rate limiter (GCRA, equivalent to a token bucket).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The longest period and the largest burst. Their product in nanoseconds must fit in 64 bits.
const PER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const BURST_MAX: u32 = 100_000;

/// A token bucket whose only state is the time at which it will be full again (the generic cell
/// rate algorithm). Source: ITU-T I.371.
pub struct RateLimiter {
    /// The time to refill one token.
    interval_ns: u64,
    /// The time to refill the whole bucket; 0 if no request may pass.
    capacity_ns: u64,
    full_at: AtomicU64,
}

impl RateLimiter {
    /// A full bucket that allows `requests` in each `per`, and `burst` at once.
    pub fn new(requests: u32, per: Duration, burst: u32) -> Self {
        let (interval_ns, capacity_ns) = match per.min(PER_MAX).checked_div(requests) {
            Some(interval_ns) => {
                let interval_ns = nanoseconds(interval_ns).max(1);
                (
                    interval_ns,
                    interval_ns * u64::from(burst.clamp(1, BURST_MAX)),
                )
            }
            None => (u64::MAX, 0),
        };
        Self {
            interval_ns,
            capacity_ns,
            full_at: AtomicU64::new(0),
        }
    }

    /// Takes a token, or returns how long to wait for one.
    pub fn take(&self, now: Duration) -> Result<(), Duration> {
        let now = nanoseconds(now);
        let next_full_at = |full_at: u64| full_at.max(now).saturating_add(self.interval_ns);
        let update = |full_at| {
            Some(next_full_at(full_at))
                .filter(|next_full_at| next_full_at - now <= self.capacity_ns)
        };
        let order = Ordering::Relaxed;
        match self.full_at.try_update(order, order, update) {
            Ok(_) => Ok(()),
            Err(full_at) => Err(Duration::from_nanos(
                next_full_at(full_at) - now - self.capacity_ns,
            )),
        }
    }

    /// Returns a token that was just taken.
    pub fn refund(&self) {
        self.full_at.fetch_sub(self.interval_ns, Ordering::Relaxed);
    }

    /// Sets the fill level to the same fraction as that of `other`.
    pub fn with_fill_ratio_of(mut self, other: &Self, now: Duration) -> Self {
        let now = nanoseconds(now);
        let missing = other.full_at.load(Ordering::Relaxed).saturating_sub(now);
        // If `other` allows nothing, the ratio is NaN or infinite, and the bucket starts empty.
        let share = (missing as f64 / other.capacity_ns as f64).min(1.0);
        let missing = (share * self.capacity_ns as f64) as u64;
        *self.full_at.get_mut() = now.saturating_add(missing);
        self
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
