//! Counts what this sidecar has served to each caller, and compares it with the caller's credit.
//!
//! The credit includes a call only once the nucleus has its record. Until then the call counts here,
//! so a caller cannot spend its credit twice, also while the nucleus is down.

use kgents_peer::credit::{CallerCredit, CreditTable, caller_key};
use smol_str::SmolStr;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// How long an exact amount replaces the published one.
const EXACT_FOR: Duration = Duration::from_secs(1);
/// How long the lease in an exact answer is kept for an outage. It exceeds the usual `max_age`.
const EXACT_KEPT_FOR: Duration = Duration::from_secs(3600);

/// The clocks may differ by a minute, and the caller's sidecar may wait 30 s for a lease.
pub const RECEIPT_AGE_MAX: Duration = Duration::from_secs(3 * 60);

/// When the caller's credit will include a call.
#[derive(Clone, Copy)]
pub enum Counted {
    /// When the nucleus has the record with this index in the log.
    AtRecord(u64),
    /// Perhaps never: its record is lost, or its receipt may predate the nucleus. From this time, the
    /// call counts here for as long as the caller can make more such receipts.
    Doubtful(Instant),
}

/// Why a reservation is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// The published credit has too few tokens left. The nucleus may know of more.
    Published { available: u64 },
    /// The nucleus has just answered, and this many tokens are left of its amount.
    Exact {
        credit: CallerCredit,
        available: u64,
    },
}

#[derive(Default)]
pub struct CreditBook {
    /// By SPIFFE ID.
    callers: foldhash::HashMap<SmolStr, Caller>,
    /// The caller and the reservation of each call in flight, by event.
    open: foldhash::HashMap<SmolStr, (SmolStr, u64)>,
}

struct Caller {
    key: String,
    /// The reservations of its calls in flight, and the usage in `served` and `doubtful`.
    outstanding: u64,
    /// The log index and usage of the calls that the credit does not include yet, oldest first.
    served: VecDeque<(u64, u64)>,
    /// The time and usage of the calls that the credit may never include, oldest first.
    doubtful: VecDeque<(Instant, u64)>,
    exact: Option<Exact>,
}

#[derive(Clone, Copy)]
struct Exact {
    credit: CallerCredit,
    at: Instant,
    /// The published amount at that time. A different one is newer.
    published: u64,
}

/// The published tables, by name.
pub type Tables = BTreeMap<String, CreditTable>;

impl Caller {
    fn published(&self, tables: &Tables) -> u64 {
        let amounts = tables.values().filter_map(|table| table.get(&self.key));
        amounts.copied().min().unwrap_or(0)
    }

    fn forget_before(&mut self, index: u64) {
        while let Some((_, tokens)) = self.served.pop_front_if(|(at, _)| *at < index) {
            self.outstanding = self.outstanding.saturating_sub(tokens);
        }
    }
}

impl CreditBook {
    /// Reserves `tokens` of a caller's credit for the call with this event. `is_cut_off` says that
    /// the nucleus cannot be reached.
    pub fn reserve(
        &mut self,
        (event, svid): (&SmolStr, &SmolStr),
        tokens: u64,
        tables: &Tables,
        (now, is_cut_off): (Instant, bool),
    ) -> Result<(), Shortfall> {
        let caller = self.caller(svid);
        let published = caller.published(tables);
        let newer = caller.exact.filter(|exact| exact.published == published);
        let exact = newer.filter(|exact| now.saturating_duration_since(exact.at) < EXACT_FOR);
        // The nucleus may have stopped before it could publish a lease that it had named.
        let lease = match newer.map(|exact| exact.credit) {
            Some(CallerCredit::Open { leased, .. }) if is_cut_off => published.max(leased),
            _ => published,
        };
        let limit = match exact.map(|exact| exact.credit) {
            Some(CallerCredit::Open { tokens, .. }) => Some(tokens),
            Some(CallerCredit::Forged | CallerCredit::NoSidecar) => None,
            None => (lease > 0).then_some(lease),
        };
        let available = limit.unwrap_or(0).saturating_sub(caller.outstanding);
        if limit.is_none() || available < tokens {
            return Err(match exact {
                Some(Exact { credit, .. }) => Shortfall::Exact { credit, available },
                None => Shortfall::Published { available },
            });
        }
        caller.outstanding = caller.outstanding.saturating_add(tokens);
        self.open.insert(event.clone(), (svid.clone(), tokens));
        Ok(())
    }

    /// Replaces a call's reservation by its usage.
    pub fn settle(&mut self, event: &str, used: u64, counted: Counted) {
        let Some((svid, reserved)) = self.open.remove(event) else {
            return;
        };
        let caller = self.caller(&svid);
        let others = caller.outstanding.saturating_sub(reserved);
        caller.outstanding = others.saturating_add(used);
        match counted {
            _ if used == 0 => {}
            Counted::AtRecord(index) => caller.served.push_back((index, used)),
            Counted::Doubtful(at) => caller.doubtful.push_back((at, used)),
        }
    }

    /// Whether the caller has ended calls that its credit does not include yet.
    pub fn has_served(&self, svid: &str) -> bool {
        let caller = self.callers.get(svid);
        caller.is_some_and(|caller| !caller.served.is_empty())
    }

    /// Stores the nucleus's answer, which includes the first `shipped` records of the log.
    pub fn set_exact(
        &mut self,
        svid: &SmolStr,
        (credit, shipped): (CallerCredit, u64),
        tables: &Tables,
        now: Instant,
    ) {
        let caller = self.caller(svid);
        caller.forget_before(shipped);
        caller.exact = Some(Exact {
            credit,
            at: now,
            published: caller.published(tables),
        });
    }

    /// Forgets the first `count` records of the log, which the published credit includes by now.
    pub fn forget_before(&mut self, count: u64, now: Instant) {
        self.callers.retain(|_, caller| {
            caller.forget_before(count);
            let is_old =
                |(at, _): &mut (Instant, u64)| now.saturating_duration_since(*at) > RECEIPT_AGE_MAX;
            while let Some((_, tokens)) = caller.doubtful.pop_front_if(is_old) {
                caller.outstanding = caller.outstanding.saturating_sub(tokens);
            }
            let is_recent = |exact: Exact| now.saturating_duration_since(exact.at) < EXACT_KEPT_FOR;
            caller.outstanding > 0 || caller.exact.is_some_and(is_recent)
        });
    }

    fn caller(&mut self, svid: &SmolStr) -> &mut Caller {
        self.callers.entry(svid.clone()).or_insert_with(|| Caller {
            key: caller_key(svid),
            outstanding: 0,
            served: VecDeque::new(),
            doubtful: VecDeque::new(),
            exact: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLER: SmolStr = SmolStr::new_static("planner");

    fn tables(amounts: &[u64]) -> Tables {
        let table = |tokens: &u64| CreditTable::from([(caller_key(&CALLER), *tokens)]);
        let names = amounts.iter().map(u64::to_string);
        names.zip(amounts.iter().map(table)).collect()
    }

    #[test]
    fn open_and_unshipped_calls_use_up_the_published_credit() {
        let mut book = CreditBook::default();
        let now = Instant::now();
        let tables = tables(&[256]);
        let reserve = |book: &mut CreditBook, event: &str| {
            book.reserve((&event.into(), &CALLER), 100, &tables, (now, false))
        };
        let short = |available| Err(Shortfall::Published { available });
        reserve(&mut book, "a").unwrap();
        reserve(&mut book, "b").unwrap();
        assert_eq!(reserve(&mut book, "c"), short(56));
        book.settle("a", 0, Counted::AtRecord(1));
        book.settle("b", 600, Counted::AtRecord(2));
        book.forget_before(2, now);
        assert_eq!(reserve(&mut book, "c"), short(0));
        book.forget_before(3, now);
        reserve(&mut book, "c").unwrap();

        book.settle("c", 600, Counted::Doubtful(now));
        book.forget_before(9, now + RECEIPT_AGE_MAX);
        assert_eq!(reserve(&mut book, "d"), short(0));
        book.forget_before(9, now + 2 * RECEIPT_AGE_MAX);
        reserve(&mut book, "d").unwrap();
    }

    #[test]
    fn a_caller_without_credit_is_refused_even_a_free_call() {
        for tables in [tables(&[]), tables(&[256, 0])] {
            let call = (&"a".into(), &CALLER);
            let reserved = CreditBook::default().reserve(call, 0, &tables, (Instant::now(), false));
            assert_eq!(reserved, Err(Shortfall::Published { available: 0 }));
        }
    }

    #[test]
    fn an_exact_amount_applies_for_a_second_and_its_lease_in_an_outage_until_another_is_published()
    {
        let now = Instant::now();
        let credit = CallerCredit::Open {
            tokens: 1000,
            leased: 500,
            retry_after_seconds: 1,
        };
        for (published, after, is_cut_off, is_allowed) in [
            (8, Duration::ZERO, false, true),
            (8, EXACT_FOR, false, false),
            (8, EXACT_FOR, true, true),
            (0, Duration::ZERO, false, false),
            (0, EXACT_FOR, true, false),
        ] {
            let mut book = CreditBook::default();
            book.set_exact(&CALLER, (credit, 0), &tables(&[8]), now);
            let call = (&"a".into(), &CALLER);
            let reserved =
                book.reserve(call, 100, &tables(&[published]), (now + after, is_cut_off));
            assert_eq!(reserved.is_ok(), is_allowed);
        }
    }
}
