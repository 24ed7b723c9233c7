//! A lock-free rate limiter (GCRA, equivalent to a token bucket).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Longest time in which a rate may be counted, and largest burst: their product in
/// nanoseconds has to fit 64 bits.
const PER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const BURST_MAX: u32 = 100_000;

/// A bucket that fills evenly. All that changes is when it will be full: the generic cell
/// rate algorithm. Source: ITU-T I.371.
pub struct RateLimiter {
    /// Nanoseconds that one request takes to fill up again.
    each: u64,
    /// Nanoseconds that an empty one takes; 0 where nothing passes.
    whole: u64,
    full_at: AtomicU64,
}

impl RateLimiter {
    /// A full one, for so many requests in `per` and `burst` at once.
    pub fn new(requests: u32, per: Duration, burst: u32) -> Self {
        let (each, whole) = match per.min(PER_MAX).checked_div(requests) {
            Some(each) => {
                let each = nanoseconds(each).max(1);
                (each, each * u64::from(burst.clamp(1, BURST_MAX)))
            }
            None => (u64::MAX, 0),
        };
        Self {
            each,
            whole,
            full_at: AtomicU64::new(0),
        }
    }

    /// Takes one, or says how long to wait for it.
    pub fn take(&self, now: Duration) -> Result<(), Duration> {
        let now = nanoseconds(now);
        let then = |full_at: u64| full_at.max(now).saturating_add(self.each);
        let taken = |full_at| Some(then(full_at)).filter(|then| then - now <= self.whole);
        let order = Ordering::Relaxed;
        match self.full_at.fetch_update(order, order, taken) {
            Ok(_) => Ok(()),
            Err(full_at) => Err(Duration::from_nanos(then(full_at) - now - self.whole)),
        }
    }

    /// Gives back one that was taken a moment ago.
    pub fn give_back(&self) {
        self.full_at.fetch_sub(self.each, Ordering::Relaxed);
    }

    /// The same, as full as another one is.
    pub fn filled_like(mut self, other: &Self, now: Duration) -> Self {
        let now = nanoseconds(now);
        let missing = other.full_at.load(Ordering::Relaxed).saturating_sub(now);
        // Where nothing passed this is no number or too large: then it is empty.
        let share = (missing as f64 / other.whole as f64).min(1.0);
        let missing = (share * self.whole as f64) as u64;
        *self.full_at.get_mut() = now.saturating_add(missing);
        self
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
