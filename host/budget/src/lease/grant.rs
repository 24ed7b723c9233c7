//! The ledger's side of a lease.

use kgents_exchange::ports::Reservation;
use serde::{Deserialize, Serialize};

use super::{Answer, Report};
use crate::{Entry, Ledger};

/// The ledger's record of one lease. The tokens that its holder has are `reserved` in the
/// account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    lease: u64,
    account: String,
    consumer: String,
    granted: u64,
    used: u64,
    returned: u64,
}

impl Grant {
    /// Applies a report of `consumer` to its grant and the ledger. Returns the answer and the
    /// entries that were applied. `holders` is the number of sidecars that may ask too.
    pub fn renew(
        &mut self,
        ledger: &mut Ledger,
        (consumer, report): (&str, Report),
        holders: usize,
        now_ms: u64,
    ) -> (Answer, Vec<Entry>) {
        let is_known = self.lease == report.lease && self.granted >= report.granted;
        if !is_known && report.granted > 0 {
            return (Answer::Closed, Vec::new());
        }
        let mut entries = Vec::new();
        if !is_known {
            entries.extend(self.forfeit(ledger, now_ms));
            self.lease = report.lease;
        }
        let payer = ledger.payer(consumer).to_owned();
        if self.held() == 0 {
            (self.account, self.consumer) = (payer.clone(), consumer.to_owned());
        }
        entries.extend(self.settle(ledger, report, now_ms));
        if self.held() == 0 {
            self.account.clone_from(&payer);
        }
        // After a budget was cut, or the consumer got one of its own, the tokens must come back.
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
        let share = reachable / (2 * holders.max(1) as u64);
        let keep = share.max(report.needed).min(reachable);
        let more = keep
            .min(report.wanted.max(report.needed))
            .saturating_sub(self.held());
        if more > 0
            && let Ok(entry) = ledger.apply(Entry::Reserve(self.reservation(more)), now_ms)
        {
            self.granted = self.granted.saturating_add(more);
            entries.push(entry);
        }
        let granted = self.granted;
        (Answer::Open { granted, keep }, entries)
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

    fn settle(&mut self, ledger: &mut Ledger, report: Report, now_ms: u64) -> Option<Entry> {
        let used = report.used.saturating_sub(self.used);
        let returned = report.returned.saturating_sub(self.returned);
        let reserved = self.reservation(used.saturating_add(returned).min(self.held()));
        self.used = self.used.max(report.used);
        self.returned = self.returned.max(report.returned);
        // Usage beyond the lease is charged as far as the account covers it, as for any call.
        self.granted = self.granted.max(self.used.saturating_add(self.returned));
        let is_change = used > 0 || reserved.tokens > 0;
        let entry = is_change.then_some(Entry::Settle { reserved, used })?;
        ledger.apply(entry, now_ms).ok()
    }

    fn reservation(&self, tokens: u64) -> Reservation {
        Reservation {
            cost_micros: 0,
            account: self.account.clone(),
            consumer: self.consumer.clone(),
            tokens,
        }
    }
}
