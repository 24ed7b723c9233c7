//! A sidecar's permits for one rate limit. They all come from one bucket in the nucleus, so the
//! limit does not multiply by the number of sidecars.

use kgents_ports::resilience::RateLimiter;
use std::time::Duration;

/// How long permits are valid. Without expiry, sidecars could save them up for a larger burst.
const VALID_FOR: Duration = Duration::from_secs(2);
/// A sidecar prefetches permits for about this much time at its current request rate.
const PREFETCH: Duration = Duration::from_secs(1);
/// The most permits that a share starts with. Other processes may have used the limit's own burst.
const FIRST_BURST: usize = 5;

pub use kgents_ports::resilience::PermitGrant;

#[derive(Default)]
pub(super) struct Permits {
    left: u32,
    valid_until: Duration,
    /// The nucleus's bucket is known to be empty until this time.
    empty_until: Duration,
    /// The number of requests that are waiting for permits from the nucleus.
    waiting: u32,
    /// Requests since `requested_at`.
    requests_seen: u32,
    requested_at: Duration,
    /// This process's share of the rate. It outlasts an outage, so that the next one does not refill it.
    share: Option<RateLimiter>,
    /// Whether the last request for permits got no answer.
    is_cut_off: bool,
}

impl Permits {
    /// Takes a permit, or returns how long to wait. Zero means that the nucleus must be asked.
    pub fn take(&mut self, now: Duration) -> Result<(), Duration> {
        self.requests_seen = self.requests_seen.saturating_add(1);
        if self.left > 0 && now < self.valid_until {
            self.left -= 1;
            // A busy sidecar must not save up its share for the next outage.
            if let Some(share) = &self.share {
                let _ = share.take(now);
            }
            return Ok(());
        }
        if let Some(standby) = self.standby() {
            return standby.take(now);
        }
        let wait = self.empty_until.saturating_sub(now);
        self.waiting = self.waiting.saturating_add(wait.is_zero().into());
        Err(wait)
    }

    /// Returns the share, while it replaces the nucleus's bucket.
    fn standby(&self) -> Option<&RateLimiter> {
        self.share.as_ref().filter(|_| self.is_cut_off)
    }

    pub fn refund(&mut self) {
        match self.standby() {
            Some(standby) => standby.refund(),
            None => self.left = self.left.saturating_add(1),
        }
    }

    /// Returns how many permits to request now at a rate of `per_second`; `None` if none are needed.
    pub fn request(&mut self, per_second: f64, now: Duration) -> Option<u32> {
        let elapsed = now.saturating_sub(self.requested_at);
        if now >= self.valid_until {
            self.left = 0;
        }
        let is_due = self.requests_seen > 0 && elapsed >= PREFETCH / 2 && now >= self.empty_until;
        if self.waiting == 0 && !is_due {
            return None;
        }
        // Prefetch nothing for a very low rate, since an unused permit is lost.
        let demand = f64::from(self.requests_seen) / elapsed.max(PREFETCH / 10).as_secs_f64();
        let ahead = (demand.min(per_second) * PREFETCH.as_secs_f64()) as u32;
        let count = ahead.saturating_sub(self.left).max(self.waiting);
        self.requests_seen = 0;
        self.waiting = 0;
        self.requested_at = now;
        (count > 0 || self.is_cut_off).then_some(count)
    }

    pub fn lent(&mut self, lent: PermitGrant, now: Duration) {
        self.left = self.left.saturating_add(lent.permits);
        self.valid_until = now + VALID_FOR;
        self.empty_until = now.saturating_add(lent.wait);
        self.is_cut_off = false;
    }

    /// Falls back to the local limiter `share`. The first starts with a few permits, and a later one
    /// with what is left of the one before.
    pub fn unanswered(&mut self, share: RateLimiter, now: Duration) {
        self.is_cut_off = true;
        self.share = Some(match &self.share {
            Some(before) => share.with_fill_ratio_of(before, now),
            None => {
                let burst = std::iter::from_fn(|| share.take(now).ok()).count();
                (0..burst.min(FIRST_BURST)).for_each(|_| share.refund());
                share
            }
        });
    }
}
