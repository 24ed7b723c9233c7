//! The ledger's side of a lease.

use kgents_exchange::ports::Reservation;
use kgents_exchange::principal::Principal;
use serde::{Deserialize, Serialize};

use super::{Answer, Report};
use crate::{Entry, Ledger};

/// The ledger's record of one lease. The holder's tokens count as `reserved` in the account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    lease: u64,
    account: String,
    consumer: String,
    granted: u64,
    used: u64,
    returned: u64,
    #[serde(default)]
    calls: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
}

/// The limits of a renewal.
#[derive(Clone, Copy, Debug)]
pub struct LeaseLimits {
    /// The number of sidecars that share the account.
    pub holders: usize,
    /// The most tokens that one call may claim.
    pub claim_tokens_max: u64,
}

/// The changes of a renewal, for its record.
#[derive(Debug, Default)]
pub struct Renewal {
    /// The entries that were applied.
    pub entries: Vec<Entry>,
    /// The usage that the report claimed, if it was capped.
    pub claimed_tokens: Option<u64>,
}

impl Grant {
    /// Applies a report of `principal` to its grant and the ledger.
    pub fn renew(
        &mut self,
        ledger: &mut Ledger,
        principal: &Principal,
        report: Report,
        limits: LeaseLimits,
        now_ms: u64,
    ) -> (Answer, Renewal) {
        let mut renewal = Renewal::default();
        let is_known = self.lease == report.lease && self.granted >= report.granted;
        if !is_known && report.granted > 0 {
            return (Answer::Closed, renewal);
        }
        if !is_known {
            renewal.entries.extend(self.forfeit(ledger, now_ms));
            self.lease = report.lease;
        }
        let quote = ledger.quote(principal, now_ms);
        let payer = quote.account;
        (self.consumer, self.namespace) = (quote.consumer, quote.namespace);
        if self.held() == 0 {
            self.account.clone_from(&payer);
        }
        let (settled, claimed_tokens) = self.settle(report, limits.claim_tokens_max);
        renewal.claimed_tokens = claimed_tokens;
        let settled = settled.inspect(|entry| ledger.replay(entry, now_ms));
        renewal.entries.extend(settled);
        if self.held() == 0 {
            self.account.clone_from(&payer);
        }
        // Recall the tokens if the budget was cut, or the consumer now has its own account.
        let is_usable = self.account == payer
            && ledger.known(&payer).is_ok()
            && !ledger.is_overdrawn(&payer, now_ms);
        let reachable = if is_usable {
            ledger
                .available(&payer, now_ms)
                .tokens
                .saturating_add(self.held())
        } else {
            0
        };
        let share = reachable / (2 * limits.holders.max(1) as u64);
        let keep = share.max(report.needed).min(reachable);
        let more = keep
            .min(report.wanted.max(report.needed))
            .saturating_sub(self.held());
        if more > 0
            && let Ok(entry) = ledger.apply(Entry::Reserve(self.reservation(more)), now_ms)
        {
            self.granted = self.granted.saturating_add(more);
            renewal.entries.push(entry);
        }
        let granted = self.granted;
        (Answer::Open { granted, keep }, renewal)
    }

    /// Counts what the holder still has as spent, and ends the lease.
    pub fn forfeit(&mut self, ledger: &mut Ledger, now_ms: u64) -> Option<Entry> {
        let grant = std::mem::take(self);
        let used = grant.held();
        let reserved = grant.reservation(used);
        let entry = (used > 0).then_some(Entry::Settle { reserved, used })?;
        ledger.replay(&entry, now_ms);
        Some(entry)
    }

    /// The tokens that the holder has, as of its last report.
    pub const fn held(&self) -> u64 {
        self.granted
            .saturating_sub(self.used)
            .saturating_sub(self.returned)
    }

    /// Applies the report's totals. Returns the settlement, and the claimed usage if it was capped.
    fn settle(&mut self, report: Report, claim_tokens_max: u64) -> (Option<Entry>, Option<u64>) {
        let claimed = report.used.saturating_sub(self.used);
        let returned = report.returned.saturating_sub(self.returned);
        // Earlier releases count no calls. Their lease still covers what they reserved.
        let calls = report.calls.saturating_sub(self.calls).max(1);
        let used = claimed.min(claim_tokens_max.saturating_mul(calls).max(self.held()));
        let reserved = self.reservation(claimed.saturating_add(returned).min(self.held()));
        self.used = self.used.max(report.used);
        self.returned = self.returned.max(report.returned);
        self.calls = self.calls.max(report.calls);
        // Usage beyond the lease is charged too, as for any call.
        self.granted = self.granted.max(self.used.saturating_add(self.returned));
        let is_change = used > 0 || reserved.tokens > 0;
        (
            is_change.then_some(Entry::Settle { reserved, used }),
            (claimed > used).then_some(claimed),
        )
    }

    fn reservation(&self, tokens: u64) -> Reservation {
        Reservation {
            cost_micros: 0,
            account: self.account.clone(),
            consumer: self.consumer.clone(),
            namespace: self.namespace.clone(),
            tokens,
        }
    }
}
