//! The ledger's side of a lease.

use kgents_ports::Reservation;
use kgents_ports::principal::Principal;
use kgents_types::caller::display_account;
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::{Answer, Cover, Report};
use crate::{Entry, Ledger};

/// Three times the interval of a sidecar's reports.
const RECENT_REPORT_MS: u64 = 15_000;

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
    /// Set while the unused part of the lease is written off as spent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    write_off: Option<WriteOff>,
    /// Whether the final report has settled the lease.
    #[serde(default)]
    is_ended: bool,
    /// The tokens charged without a usage report, over all leases of the holder.
    #[serde(default)]
    forfeited: u64,
    /// The part of `forfeited` that this process has charged.
    #[serde(skip)]
    forfeited_here: u64,
    /// When this process got the holder's last report.
    #[serde(skip)]
    reported_ms: u64,
}

/// The time of a write-off, and the ancestor accounts that it charged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WriteOff {
    at_ms: u64,
    ancestors: Vec<String>,
}

/// The limits of a renewal.
#[derive(Clone, Copy, Debug)]
pub struct LeaseLimits {
    /// The number of sidecars that share the account.
    pub holders: usize,
    /// The most tokens that one call may claim.
    pub claim_tokens_max: u64,
}

/// The ledger changes made by a renewal, for its audit record.
#[derive(Debug, Default)]
pub struct Renewal {
    /// The entries that were applied.
    pub entries: Vec<Entry>,
    /// The reported usage that was charged.
    pub reported: u64,
    /// The usage that the report claimed, if it was capped.
    pub claimed_tokens: Option<u64>,
}

impl Renewal {
    /// Reverses the entries, which were applied at `at_ms`, because their record was lost.
    pub fn undo(&self, ledger: &mut Ledger, at_ms: u64) {
        for entry in self.entries.iter().rev() {
            ledger.undo(entry, at_ms);
        }
    }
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
        if self.lease != report.lease {
            if report.granted > 0 {
                debug!(
                    holder = principal.entity(),
                    lease = report.lease,
                    "closing an unknown lease"
                );
                return (Answer::Closed, renewal);
            }
            renewal.entries.extend(self.forfeit(ledger, now_ms));
            *self = Self {
                lease: report.lease,
                forfeited: self.forfeited,
                forfeited_here: self.forfeited_here,
                ..Self::default()
            };
        }
        if self.is_ended {
            return (Answer::Closed, renewal);
        }
        self.reported_ms = now_ms;
        renewal.entries.extend(self.reinstate(ledger, now_ms));
        let quote = ledger.quote(principal, now_ms);
        let payer = String::from(quote.account);
        self.consumer = quote.consumer.into();
        self.namespace = quote.namespace;
        if self.held() == 0 {
            self.account.clone_from(&payer);
        }
        let (settled, claimed_tokens) = self.settle(report, limits.claim_tokens_max);
        renewal.claimed_tokens = claimed_tokens;
        if let Some(Entry::Settle { used, .. }) = &settled {
            renewal.reported = *used;
        }
        let settled = settled.inspect(|entry| ledger.replay(entry, now_ms));
        renewal.entries.extend(settled);
        if self.held() == 0 {
            self.account.clone_from(&payer);
        }
        if let Some(in_doubt) = report.in_doubt {
            debug!(
                holder = self.consumer,
                lease = self.lease,
                in_doubt,
                "ending the lease of a process that has exited"
            );
            renewal
                .entries
                .extend(self.end(ledger, report.used.saturating_add(in_doubt), now_ms));
            return (Answer::Closed, renewal);
        }
        // A ledger that was restored from a backup has forgotten its later grants.
        let forgotten = report.granted.saturating_sub(self.granted);
        renewal
            .entries
            .extend(self.extend(ledger, forgotten, now_ms));
        if self.granted < report.granted {
            debug!(
                holder = self.consumer,
                lease = self.lease,
                forgotten,
                "closing a lease that the ledger no longer covers"
            );
            renewal.entries.extend(self.forfeit(ledger, now_ms));
            return (Answer::Closed, renewal);
        }
        let keep = self.keep(ledger, &payer, report, limits, now_ms);
        let more = keep
            .min(report.wanted.max(report.needed))
            .saturating_sub(self.held());
        renewal.entries.extend(self.extend(ledger, more, now_ms));
        if !renewal.entries.is_empty() {
            debug!(
                holder = self.consumer,
                account = &*display_account(&self.account),
                lease = self.lease,
                held = self.held(),
                wanted = report.wanted,
                keep,
                "renewed a lease"
            );
        }
        let granted = self.granted;
        (Answer::Open { granted, keep }, renewal)
    }

    /// The most tokens that the holder may have.
    fn keep(
        &self,
        ledger: &Ledger,
        payer: &str,
        report: Report,
        limits: LeaseLimits,
        now_ms: u64,
    ) -> u64 {
        // Recall the tokens if the budget was cut, or the consumer now has its own account.
        let is_usable = self.account == payer
            && ledger.known(payer).is_ok()
            && !ledger.is_overdrawn(payer, now_ms);
        let reachable = if is_usable {
            ledger
                .available(payer, now_ms)
                .tokens
                .saturating_add(self.held())
        } else {
            0
        };
        let share = reachable / (2 * limits.holders.max(1) as u64);
        share.max(report.needed).min(reachable)
    }

    /// Grants more tokens, if the ledger has them.
    fn extend(&mut self, ledger: &mut Ledger, tokens: u64, now_ms: u64) -> Option<Entry> {
        let granted = self.granted.checked_add(tokens).filter(|_| tokens > 0)?;
        let entry = ledger
            .apply(Entry::Reserve(self.reservation(tokens)), now_ms)
            .ok()?;
        self.granted = granted;
        Some(entry)
    }

    /// Writes off the holder's remaining tokens as spent, until the holder reports again.
    pub fn forfeit(&mut self, ledger: &mut Ledger, now_ms: u64) -> Option<Entry> {
        let tokens = self.held();
        let entry = self.release(ledger, tokens, now_ms)?;
        debug!(
            holder = self.consumer,
            account = &*display_account(&self.account),
            lease = self.lease,
            tokens,
            "wrote off a lease"
        );
        self.write_off = Some(WriteOff {
            at_ms: now_ms,
            ancestors: ledger.ancestors(&self.account).collect(),
        });
        Some(entry)
    }

    /// Takes the lease from a holder whose identity is revoked, and which therefore cannot return it.
    /// If the holder has just reported, the rest is free again: the records of its callees prove
    /// what it has spent since. Otherwise this is [`Self::forfeit`].
    pub fn revoke(&mut self, ledger: &mut Ledger, now_ms: u64) -> Option<Entry> {
        if self.held() > 0 && now_ms.abs_diff(self.reported_ms) <= RECENT_REPORT_MS {
            self.end(ledger, self.used, now_ms)
        } else {
            self.forfeit(ledger, now_ms)
        }
    }

    /// Reverses [`Self::forfeit`], if the lease was forfeited.
    fn reinstate(&mut self, ledger: &mut Ledger, now_ms: u64) -> Vec<Entry> {
        let Some(write_off) = self.write_off.take() else {
            return Vec::new();
        };
        let held = self.reservation(self.held());
        debug!(
            holder = self.consumer,
            lease = self.lease,
            tokens = held.tokens,
            "reinstating a lease that was written off"
        );
        let mut entries = Vec::new();
        // A new ancestor was never charged, so a refund would create tokens there.
        if ledger.ancestors(&self.account).eq(write_off.ancestors) {
            self.forfeited = self.forfeited.saturating_sub(held.tokens);
            self.forfeited_here = self.forfeited_here.saturating_sub(held.tokens);
            entries.push(Entry::Refund {
                charged: held.clone(),
                charged_ms: write_off.at_ms,
            });
        }
        entries.push(Entry::Reserve(held));
        for entry in &entries {
            ledger.replay(entry, now_ms);
        }
        entries
    }

    /// Ends the lease of a holder that spent at most `used_max` in total.
    fn end(&mut self, ledger: &mut Ledger, used_max: u64, now_ms: u64) -> Option<Entry> {
        let in_doubt = used_max.saturating_sub(self.used).min(self.held());
        let entry = self.release(ledger, in_doubt, now_ms);
        self.is_ended = true;
        entry
    }

    /// Releases the holder's tokens in the ledger, and charges `used` of them without a report.
    fn release(&mut self, ledger: &mut Ledger, used: u64, now_ms: u64) -> Option<Entry> {
        let reserved = self.reservation(self.held());
        let entry = (reserved.tokens > 0).then_some(Entry::Settle { reserved, used })?;
        ledger.replay(&entry, now_ms);
        self.forfeited = self.forfeited.saturating_add(used);
        self.forfeited_here = self.forfeited_here.saturating_add(used);
        Some(entry)
    }

    /// Continues with the state that the holder's lease had before the ledger was restored. The ledger
    /// must have its usage already.
    pub fn catch_up(&mut self, later: Self, ledger: &mut Ledger, now_ms: u64) {
        if later.lease == self.lease && later.used < self.used {
            return;
        }
        self.release(ledger, 0, now_ms);
        *self = later;
        if self.held() > 0 {
            ledger.replay(&Entry::Reserve(self.reservation(self.held())), now_ms);
        }
    }

    /// Counts reported usage for which the ledger has been charged without this record.
    pub fn add_used(&mut self, tokens: u64) {
        self.used = self.used.saturating_add(tokens);
        self.granted = self.granted.max(self.used.saturating_add(self.returned));
    }

    /// The tokens that are reserved for the holder, as of its last report.
    pub const fn held(&self) -> u64 {
        if self.is_ended || self.write_off.is_some() {
            return 0;
        }
        self.granted
            .saturating_sub(self.used)
            .saturating_sub(self.returned)
    }

    /// The tokens that were charged without a report of use, over all leases of the holder.
    pub const fn forfeited(&self) -> u64 {
        self.forfeited
    }

    /// The name of the holder's identity; empty before its first report.
    pub fn consumer(&self) -> &str {
        &self.consumer
    }

    /// Adds this lease to those of its identity, whose calls the account `payer` pays now.
    pub fn add_to(&self, cover: &mut Cover, payer: &str) {
        cover.held = cover.held.saturating_add(self.held());
        cover.forfeited = cover.forfeited.saturating_add(self.forfeited_here);
        if self.held() > 0 {
            let others = cover.reported_ms.unwrap_or(u64::MAX);
            cover.reported_ms = Some(others.min(self.reported_ms));
        }
        if self.account == payer {
            cover.usable = cover.usable.saturating_add(self.held());
        }
    }

    /// Applies the report's totals. Returns the settlement, and the claimed usage if it was capped.
    fn settle(&mut self, report: Report, claim_tokens_max: u64) -> (Option<Entry>, Option<u64>) {
        let claimed = report.used.saturating_sub(self.used);
        let returned = report.returned.saturating_sub(self.returned);
        // Older sidecars report no call count, so the cap is never less than the tokens held.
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
            account: self.account.as_str().into(),
            consumer: self.consumer.as_str().into(),
            namespace: self.namespace.clone(),
            tokens,
            ..Reservation::default()
        }
    }
}
