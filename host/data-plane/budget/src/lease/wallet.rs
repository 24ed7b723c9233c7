//! The sidecar's side of a lease.

use tracing::debug;

use super::{Answer, Balance, Report};

/// The default lease size of an idle sidecar: 32 calls at the default reservation.
const WANTED_MIN: u64 = 3200;
/// How long a lease should last at the recent spending rate. A half-used lease that is due for
/// renewal then still covers a one-minute outage of the nucleus.
const HORIZON_MS: u64 = 180_000;
/// The time constant of the spending rate's exponential decay.
const RATE_WINDOW_MS: u64 = 10_000;

/// The tokens that a sidecar holds. Time is in milliseconds, by any monotonic clock.
#[derive(Debug, Default)]
pub struct Wallet {
    totals: Report,
    /// Reserved for calls in flight.
    reserved: u64,
    /// The peak of tokens reserved or requested at once since the last report.
    peak: u64,
    keep: u64,
    /// The tokens spent, decayed with [`RATE_WINDOW_MS`], and the time of the last update.
    recent: (f64, u64),
    is_closing: bool,
    /// The lease size when idle, if the nucleus has set one.
    allowance: Option<u64>,
    /// `limits.claim_tokens`, if the nucleus has set it.
    claim_tokens_max: Option<u64>,
}

impl Wallet {
    /// An empty wallet. `lease` must be random, so that no earlier process had it.
    pub fn new(lease: u64) -> Self {
        Self {
            totals: Report {
                lease,
                ..Report::default()
            },
            keep: u64::MAX,
            ..Self::default()
        }
    }

    /// The tokens that calls can reserve.
    pub const fn available(&self) -> u64 {
        self.held().saturating_sub(self.reserved)
    }

    /// Its state, for the log.
    pub const fn balance(&self) -> Balance {
        Balance {
            lease: self.totals.lease,
            used: self.totals.used,
            calls: self.totals.calls,
            reserved: self.reserved,
        }
    }

    /// Reserves tokens for a call. Returns false if too few are available.
    pub fn reserve(&mut self, tokens: u64) -> bool {
        self.peak = self.peak.max(self.reserved.saturating_add(tokens));
        let available = self.available();
        let lease = self.totals.lease;
        if available < tokens {
            debug!(
                lease,
                tokens, available, "the lease does not cover a reservation"
            );
            return false;
        }
        debug!(lease, tokens, available, "reserving leased tokens");
        self.reserved += tokens;
        true
    }

    /// Releases a reservation and records the call's usage.
    pub fn settle(&mut self, reserved: u64, used: u64, now_ms: u64) {
        self.reserved = self.reserved.saturating_sub(reserved);
        if used > 0 {
            self.totals.used = self.totals.used.saturating_add(used);
            let calls = self
                .claim_tokens_max
                .map_or(1, |max| used.div_ceil(max.max(1)));
            self.totals.calls = self.totals.calls.saturating_add(calls);
            self.recent = (self.recent(now_ms) + used as f64, now_ms);
        }
    }

    /// Whether the lease runs low, or holds tokens that the ledger wants back.
    pub fn is_due(&self, now_ms: u64) -> bool {
        self.held() < self.wanted(now_ms).min(self.keep) / 2 || self.excess(now_ms) > 0
    }

    /// Sets the tokens to hold when idle. Older nuclei send no value.
    pub const fn set_allowance(&mut self, tokens: Option<u64>) {
        self.allowance = tokens;
    }

    /// Sets the tokens that the ledger accepts for each of [`Report::calls`].
    pub const fn set_claim_tokens_max(&mut self, tokens: Option<u64>) {
        self.claim_tokens_max = tokens;
    }

    /// Gives everything back with the next report.
    pub const fn close(&mut self) {
        self.is_closing = true;
    }

    /// Builds the next report. The wallet gives up the returned tokens even if the report is lost.
    pub fn report(&mut self, now_ms: u64) -> Report {
        self.totals.returned = self.totals.returned.saturating_add(self.excess(now_ms));
        let wanted = self.wanted(now_ms);
        let needed = std::mem::take(&mut self.peak).max(self.reserved);
        Report {
            needed: if self.is_closing { 0 } else { needed },
            wanted,
            ..self.totals
        }
    }

    /// Applies the ledger's answer to `report`.
    pub fn answered(&mut self, report: &Report, answer: Answer) {
        match answer {
            _ if report.lease != self.totals.lease => {}
            Answer::Open { granted, keep } => {
                self.totals.granted = self.totals.granted.max(granted);
                self.keep = keep;
            }
            Answer::Closed => {
                debug!(lease = report.lease, "the ledger has closed the lease");
                self.totals = Report {
                    lease: report.lease.wrapping_add(1),
                    ..Report::default()
                };
                self.keep = u64::MAX;
            }
        }
    }

    const fn held(&self) -> u64 {
        let Report {
            granted,
            used,
            returned,
            ..
        } = self.totals;
        granted.saturating_sub(used).saturating_sub(returned)
    }

    fn wanted(&self, now_ms: u64) -> u64 {
        let spending = self.recent(now_ms) * (HORIZON_MS / RATE_WINDOW_MS) as f64;
        let in_flight = self.peak.max(self.reserved).saturating_mul(2);
        let wanted = (spending as u64)
            .saturating_add(in_flight)
            .max(self.allowance.unwrap_or(WANTED_MIN));
        if self.is_closing { 0 } else { wanted }
    }

    /// The tokens to return. Zero up to twice the limit, so that small changes cause no reports.
    fn excess(&self, now_ms: u64) -> u64 {
        let limit = self.wanted(now_ms).saturating_mul(2).min(self.keep);
        if self.held() > limit.saturating_mul(2) {
            (self.held() - limit).min(self.available())
        } else {
            0
        }
    }

    fn recent(&self, now_ms: u64) -> f64 {
        let (tokens, at_ms) = self.recent;
        tokens * (-(now_ms.saturating_sub(at_ms) as f64) / RATE_WINDOW_MS as f64).exp()
    }
}
