//! Compares what an identity's sidecars have reported with what its callees have served.
//!
//! An honest sidecar reports each call within seconds, and its lease covers the call until then.
//! Usage beyond the leases, or missing from the next reports, is charged without a report. It is
//! refunded if the report arrives after all.

use kgents_ports::Reservation;
use serde::{Deserialize, Serialize};

use crate::{Entry, Ledger};

/// A report that arrives this long after a callee's record includes that call.
const REPORTED_AFTER_MS: u64 = 2000;

/// The tokens of all leases of one identity that can pay for unreported calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cover {
    /// Reserved for its sidecars.
    pub held: u64,
    /// The part of `held` that is reserved in the account which pays now.
    pub usable: u64,
    /// Charged by this process, for leases that were written off.
    pub forfeited: u64,
    /// The time of the oldest of the last reports of the sidecars that hold tokens.
    pub reported_ms: Option<u64>,
}

/// The tokens that an identity can spend on direct calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credit {
    /// The tokens that its account can still pay.
    pub spendable: u64,
    /// The part of `spendable` that its sidecars have leased.
    pub leased: u64,
}

/// The tokens that an identity was charged without a report. It is stored, so that a report which
/// arrives after a restart is refunded too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    /// The account, consumer and tokens.
    pub charged: Reservation,
    /// The time of the last charge.
    pub charged_ms: u64,
}

impl Advance {
    /// Adds a charge. Earlier ones of another account can no longer be refunded.
    pub fn add(&mut self, mut charged: Reservation, now_ms: u64) {
        if self.charged.account == charged.account {
            charged.tokens = charged.tokens.saturating_add(self.charged.tokens);
        }
        self.charged = charged;
        self.charged_ms = now_ms;
    }

    /// Takes the part of a report that was charged before it arrived. Returns its tokens, and the
    /// entry that refunds them.
    pub fn refund(&mut self, reported: u64) -> Option<(u64, Entry)> {
        let tokens = Some(self.charged.tokens.min(reported)).filter(|tokens| *tokens > 0)?;
        self.charged.tokens -= tokens;
        let entry = Entry::Refund {
            charged: Reservation {
                tokens,
                ..self.charged.clone()
            },
            charged_ms: self.charged_ms,
        };
        Some((tokens, entry))
    }
}

/// The usage of one identity's direct calls, since this process started.
#[derive(Clone, Debug, Default)]
pub struct Arrears {
    /// The total in the records of callees.
    served: u64,
    /// The total that the ledger has charged, except for write-offs.
    paid: u64,
    /// An earlier value of `served`, which the next reports must include, and its time.
    checkpoint: (u64, u64),
}

impl Arrears {
    /// Counts the usage in a callee's record.
    pub const fn add_served(&mut self, tokens: u64) {
        self.served = self.served.saturating_add(tokens);
    }

    /// Counts tokens that the ledger has charged the identity, less their refund.
    pub const fn add_paid(&mut self, tokens: u64) {
        self.paid = self.paid.saturating_add(tokens);
    }

    /// Reverses [`Self::add_paid`], because the record of the charge was lost.
    pub const fn undo_paid(&mut self, tokens: u64) {
        self.paid = self.paid.saturating_sub(tokens);
    }

    /// The tokens to charge now: those that no lease covers, or that all sidecars have omitted.
    pub fn due(&mut self, cover: Cover, now_ms: u64) -> u64 {
        let unpaid = self.unpaid(cover);
        let (served, at_ms) = self.checkpoint;
        let is_overdue = |reported_ms| reported_ms > at_ms.saturating_add(REPORTED_AFTER_MS);
        let mut covered = cover.held;
        if cover.reported_ms.is_some_and(is_overdue) {
            covered = covered.min(self.served.saturating_sub(served));
            self.checkpoint = (self.served, now_ms);
        }
        unpaid.saturating_sub(covered)
    }

    /// The identity's credit, if `payer` is its account.
    pub fn credit(&self, ledger: &Ledger, payer: &str, cover: Cover, now_ms: u64) -> Credit {
        if ledger.known(payer).is_err() {
            return Credit::default();
        }
        let free = ledger.available(payer, now_ms).tokens;
        // A lowered limit can be less than the leases that were granted before.
        let unspent = ledger.unspent(payer, now_ms).tokens;
        let reachable = free.saturating_add(cover.usable).min(unspent);
        let spendable = reachable.saturating_sub(self.unpaid(cover));
        Credit {
            spendable,
            leased: spendable.min(cover.held),
        }
    }

    /// Whether callees have served more than the ledger has charged for reports.
    pub const fn is_behind(&self) -> bool {
        self.served > self.paid
    }

    const fn unpaid(&self, cover: Cover) -> u64 {
        self.served
            .saturating_sub(self.paid)
            .saturating_sub(cover.forfeited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cover(held: u64, forfeited: u64) -> Cover {
        Cover {
            held,
            usable: held,
            forfeited,
            reported_ms: None,
        }
    }

    fn tokens(tokens: u64) -> Reservation {
        Reservation {
            tokens,
            ..Reservation::default()
        }
    }

    #[test]
    fn only_usage_beyond_reports_leases_and_write_offs_is_due_at_once() {
        for (served, reported, held, forfeited, expected) in [
            (600, 600, 0, 0, 0),
            (600, 0, 600, 0, 0),
            (600, 0, 0, 600, 0),
            (100, 600, 0, 0, 0),
            (600, 100, 200, 50, 250),
        ] {
            let mut arrears = Arrears::default();
            arrears.add_served(served);
            arrears.add_paid(reported);
            assert_eq!(arrears.due(cover(held, forfeited), 0), expected);
        }
    }

    #[test]
    fn usage_within_a_lease_is_due_once_every_sidecar_has_omitted_it() {
        let reported_at = |reported_ms| Cover {
            reported_ms: Some(reported_ms),
            ..cover(5000, 0)
        };
        let mut arrears = Arrears::default();
        arrears.add_served(600);
        assert_eq!(arrears.due(reported_at(9000), 10_000), 0);
        arrears.add_served(50);
        assert_eq!(arrears.due(reported_at(11_000), 60_000), 0);
        assert_eq!(arrears.due(reported_at(60_000), 60_000), 600);
    }

    #[test]
    fn a_report_that_arrives_after_the_charge_is_refunded_once() {
        let mut advance = Advance::default();
        advance.add(tokens(70), 5);
        advance.add(tokens(30), 7);
        let refund = |refunded| {
            let entry = Entry::Refund {
                charged: tokens(refunded),
                charged_ms: 7,
            };
            Some((refunded, entry))
        };
        assert_eq!(advance.refund(40), refund(40));
        assert_eq!(advance.refund(600), refund(60));
        assert_eq!(advance.refund(600), None);
    }
}
