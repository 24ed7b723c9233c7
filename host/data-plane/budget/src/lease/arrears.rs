//! Compares what an identity's sidecars have reported with what its callees have served.
//!
//! An honest sidecar reports each call within seconds, and its lease covers the call until then.
//! Usage beyond the leases, or missing from the next reports, is charged without a report. It is
//! refunded if the report arrives after all.

use kgents_ports::Reservation;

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
    /// Charged already, for leases that were written off.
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

/// The effect of one report on [`Arrears`].
#[derive(Clone, Copy, Debug)]
pub struct CountedReport {
    paid: u64,
    refunded: u64,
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
    /// The charges without a report, and the time of the last one.
    advance: Option<(Reservation, u64)>,
}

impl Arrears {
    /// Counts the usage in a callee's record.
    pub const fn add_served(&mut self, tokens: u64) {
        self.served = self.served.saturating_add(tokens);
    }

    /// Counts tokens that the ledger has charged for the identity's leases.
    pub const fn add_paid(&mut self, tokens: u64) {
        self.paid = self.paid.saturating_add(tokens);
    }

    /// The entry that refunds the part of a report which was charged before it arrived.
    pub fn refund(&self, reported: u64) -> Option<Entry> {
        let (advance, charged_ms) = self.advance.as_ref()?;
        let charged = Reservation {
            tokens: advance.tokens.min(reported),
            ..advance.clone()
        };
        (charged.tokens > 0).then_some(Entry::Refund {
            charged,
            charged_ms: *charged_ms,
        })
    }

    /// Counts a report that was charged, with its [`Self::refund`].
    pub fn add_report(&mut self, reported: u64) -> CountedReport {
        let mut refunded = 0;
        if let Some((advance, _)) = &mut self.advance {
            refunded = advance.tokens.min(reported);
            advance.tokens -= refunded;
        }
        let paid = reported - refunded;
        self.add_paid(paid);
        CountedReport { paid, refunded }
    }

    /// Reverses [`Self::add_report`], because the report's record was lost.
    pub fn undo_report(&mut self, report: CountedReport) {
        self.paid = self.paid.saturating_sub(report.paid);
        if let Some((advance, _)) = &mut self.advance {
            advance.tokens = advance.tokens.saturating_add(report.refunded);
        }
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

    /// Counts a charge without a report.
    pub fn add_charge(&mut self, mut charged: Reservation, now_ms: u64) {
        self.add_paid(charged.tokens);
        let earlier = self.advance.take().map(|(advance, _)| advance);
        let earlier = earlier.filter(|earlier| earlier.account == charged.account);
        let earlier = earlier.map_or(0, |earlier| earlier.tokens);
        charged.tokens = charged.tokens.saturating_add(earlier);
        self.advance = Some((charged, now_ms));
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
            arrears.add_report(reported);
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
        let mut arrears = Arrears::default();
        arrears.add_served(600);
        let due = arrears.due(cover(500, 0), 7);
        arrears.add_charge(tokens(due), 7);
        assert_eq!(arrears.due(cover(500, 0), 7), 0);
        let refund = Entry::Refund {
            charged: tokens(100),
            charged_ms: 7,
        };
        assert_eq!(arrears.refund(600), Some(refund));
        let lost = arrears.add_report(600);
        arrears.undo_report(lost);
        assert!(arrears.refund(600).is_some());
        arrears.add_report(600);
        assert_eq!(arrears.refund(600), None);

        // The refund does not pay for a later call.
        arrears.add_served(50);
        assert_eq!(arrears.due(Cover::default(), 7), 50);
    }
}
