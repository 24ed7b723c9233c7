//! The cap of one request, and what its calls have reserved and used.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::amount::{Amount, LIMIT_MAX};

/// What is left of a cap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Left {
    /// What can be reserved now.
    pub free: Amount,
    /// What could be reserved if the calls in flight cost nothing.
    pub unspent: Amount,
}

/// The account of a request, or of a part of it that an agent has capped further.
#[derive(Debug)]
pub struct Account {
    id: u64,
    parent: Option<Arc<Account>>,
    state: Mutex<State>,
    /// Gets the total usage when the account is dropped.
    report: Option<oneshot::Sender<Amount>>,
}

#[derive(Debug)]
struct State {
    cap: Amount,
    /// The reservations of the calls in flight, by their depth in the chain.
    reserved: BTreeMap<u32, Amount>,
    used: Amount,
    /// Counts the changes.
    version: u64,
}

/// An account as it is stored. A restart ends the calls in flight, so their reservations are spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRecord {
    pub(super) id: u64,
    cap: Amount,
    pub(super) spent: Amount,
    /// Of two records of one account, the one with the higher version is the later.
    pub(super) version: u64,
}

/// A reservation. Dropping it unsettled counts all of it as used.
#[derive(Debug)]
pub struct Reserved {
    account: Arc<Account>,
    depth: u32,
    amount: Amount,
    used: Amount,
}

impl Account {
    /// An account with this cap. Its calls also count in `parent`.
    pub fn new(cap: Amount, parent: Option<Arc<Self>>) -> Arc<Self> {
        Self::open(fastrand::u64(..), cap, parent, None)
    }

    /// An account for a share of another cluster's cap. The receiver gets the total usage once no
    /// call or task can add to it.
    pub fn reporting(cap: Amount) -> (Arc<Self>, oneshot::Receiver<Amount>) {
        let (report, used) = oneshot::channel();
        (Self::open(fastrand::u64(..), cap, None, Some(report)), used)
    }

    /// The stored account, without its spending; see [`Self::catch_up`].
    pub(super) fn restore(record: &AccountRecord, parent: Option<Arc<Self>>) -> Arc<Self> {
        Self::open(record.id, record.cap, parent, None)
    }

    /// Takes the spending of a record of this account, unless it has a later one.
    pub(super) fn catch_up(&self, record: &AccountRecord) {
        let mut state = self.state.lock();
        if record.version > state.version {
            state.used = record.spent;
            state.version = record.version;
        }
    }

    /// Applies what another replica has spent or released between two of its records.
    pub(super) fn adjust(&self, before: &AccountRecord, after: &AccountRecord) {
        let mut state = self.state.lock();
        let added = state.used.zip(after.spent, u64::saturating_add);
        state.used = added.zip(before.spent, u64::saturating_sub);
        state.version += 1;
    }

    /// The records of its parents and its own, the outermost first.
    pub fn records(&self) -> Vec<AccountRecord> {
        let mut records = self.parent.as_ref().map_or(Vec::new(), |it| it.records());
        let state = self.state.lock();
        records.push(AccountRecord {
            id: self.id,
            cap: state.cap,
            spent: state
                .used
                .zip(state.reserved_above(u32::MAX), u64::saturating_add),
            version: state.version,
        });
        records
    }

    fn open(
        id: u64,
        cap: Amount,
        parent: Option<Arc<Self>>,
        report: Option<oneshot::Sender<Amount>>,
    ) -> Arc<Self> {
        let state = State {
            cap,
            reserved: BTreeMap::new(),
            used: Amount::default(),
            version: 0,
        };
        Arc::new(Self {
            id,
            parent,
            state: Mutex::new(state),
            report,
        })
    }

    /// What is left here and in its parents.
    pub fn left(&self) -> Left {
        let own = self.state.lock().left();
        self.parent.as_ref().map_or(own, |parent| {
            let above = parent.left();
            Left {
                free: own.free.zip(above.free, u64::min),
                unspent: own.unspent.zip(above.unspent, u64::min),
            }
        })
    }

    /// What its ended calls have used.
    pub fn used(&self) -> Amount {
        self.state.lock().used
    }

    /// Takes back used tokens that another cluster charges too.
    pub fn refund(&self, tokens: u64) {
        let mut state = self.state.lock();
        state.used.tokens = state.used.tokens.saturating_sub(tokens);
        state.version += 1;
        if let Some(parent) = &self.parent {
            parent.refund(tokens);
        }
    }

    /// Whether `amount` would fit once the calls at `depth` and below have ended at no charge. The
    /// calls above may be waiting for this one, so their reservations stay.
    pub fn may_fit(&self, amount: Amount, depth: u32) -> bool {
        let state = self.state.lock();
        let left = state.left();
        let mut room = left
            .unspent
            .zip(state.reserved_above(depth), u64::saturating_sub);
        // A call that ends still counts as a call.
        room.calls = left.free.calls;
        room.covers(amount)
            && self
                .parent
                .as_ref()
                .is_none_or(|it| it.may_fit(amount, depth))
    }

    /// Reserves `amount` for a call that nothing should wait for.
    ///
    /// # Errors
    /// `BudgetExhausted` if the cap does not cover it.
    pub fn reserve(self: &Arc<Self>, amount: Amount) -> Result<Reserved, Failure> {
        self.reserve_at(amount, 0)
    }

    /// Reserves `amount` for a call at this depth of its chain.
    ///
    /// # Errors
    /// `BudgetExhausted` if the cap does not cover it.
    pub fn reserve_at(self: &Arc<Self>, amount: Amount, depth: u32) -> Result<Reserved, Failure> {
        self.take(amount, depth)?;
        Ok(Reserved {
            account: Arc::clone(self),
            depth,
            amount,
            used: amount,
        })
    }

    /// Reserves half of what is free, as the cap of a call to another cluster.
    ///
    /// # Errors
    /// `BudgetExhausted` if concurrent calls have taken it meanwhile.
    pub fn reserve_half(self: &Arc<Self>) -> Result<Reserved, Failure> {
        let free = self.left().free;
        self.reserve(free.zip(free, |free, _| if free < LIMIT_MAX { free / 2 } else { 0 }))
    }

    fn take(&self, amount: Amount, depth: u32) -> Result<(), Failure> {
        let mut state = self.state.lock();
        check(amount, state.left().free)?;
        if let Some(parent) = &self.parent {
            parent.take(amount, depth)?;
        }
        let reserved = state.reserved.entry(depth).or_default();
        *reserved = reserved.zip(amount, u64::saturating_add);
        state.version += 1;
        Ok(())
    }

    fn settle(&self, reservation: &Reserved) {
        let mut state = self.state.lock();
        let reserved = state.reserved.entry(reservation.depth).or_default();
        *reserved = reserved.zip(reservation.amount, u64::saturating_sub);
        state.used = state.used.zip(reservation.used, u64::saturating_add);
        state.version += 1;
        if let Some(parent) = &self.parent {
            parent.settle(reservation);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        if let Some(report) = self.report.take() {
            // The receiver is gone only if the process is stopping.
            let _ = report.send(self.used());
        }
    }
}

impl State {
    fn left(&self) -> Left {
        let unspent = self.cap.zip(self.used, u64::saturating_sub);
        Left {
            free: unspent.zip(self.reserved_above(u32::MAX), u64::saturating_sub),
            unspent,
        }
    }

    /// The sum of the reservations of calls with a lower depth.
    fn reserved_above(&self, depth: u32) -> Amount {
        let reserved = self.reserved.range(..depth);
        reserved.fold(Amount::default(), |sum, (_, one)| {
            sum.zip(*one, u64::saturating_add)
        })
    }
}

fn check(wanted: Amount, free: Amount) -> Result<(), Failure> {
    let (part, what) = if wanted.calls > free.calls {
        ("calls", "no calls left".to_owned())
    } else if wanted.tokens > free.tokens {
        let free = free.tokens;
        let wanted = wanted.tokens;
        let what = format!("{free} tokens left, and this call reserves {wanted}");
        ("tokens", what)
    } else if wanted.cost_micros > free.cost_micros {
        let [free, wanted] = [free, wanted].map(|amount| amount.cost_micros as f64 / 1e6);
        let what = format!("{free} of its money left, and this call may cost {wanted}");
        ("cost", what)
    } else {
        return Ok(());
    };
    let message = format!("the cap of this request has {what}");
    Err(Failure::new(FailureKind::BudgetExhausted, message)
        .hint(
            "raise the header `x-kgents-cap` of the first call, or `delegation.cap` in mesh.yaml; for a \
             user of another cluster, also her budget there",
        )
        .fact("cap", part))
}

impl Reserved {
    /// The reserved amount.
    pub const fn amount(&self) -> Amount {
        self.amount
    }

    /// The reserved amount as the cap of another account: unlimited where this account is.
    pub fn as_cap(&self) -> Amount {
        let unspent = self.account.left().unspent;
        self.amount.zip(unspent, |amount, unspent| match unspent {
            LIMIT_MAX.. => u64::MAX,
            _ => amount,
        })
    }

    /// Ends the reservation. Usage above it counts in full.
    pub fn settle(mut self, used: Amount) {
        self.used = used;
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.account.settle(self);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::delegation::CAP_HEADER;

    fn call(tokens: u64) -> Amount {
        Amount {
            calls: 1,
            tokens,
            cost_micros: 0,
        }
    }

    fn account(cap: &str, parent: Option<&Arc<Account>>) -> Arc<Account> {
        Account::new(Amount::parse(cap).unwrap(), parent.cloned())
    }

    #[test]
    fn a_header_gives_the_lowest_of_each_part() {
        let cap = Amount::parse("tokens=9, cost = 0.25,tokens=7").unwrap();
        assert_eq!((cap.calls, cap.tokens), (u64::MAX, 7));
        assert_eq!(cap.cost_limit(), Some(250_000));
        for text in ["", "tokens", "tokens=-1", "cost=NaN", "cost=0,5", "money=1"] {
            let failure = Amount::parse(text).unwrap_err();
            assert_eq!(failure.kind, FailureKind::InvalidParams, "{text}");
        }
    }

    #[test]
    fn a_settlement_frees_what_was_not_used_and_a_drop_frees_nothing() {
        let account = account("tokens=100", None);
        let first = account.reserve(call(80)).unwrap();
        assert!(account.reserve(call(21)).is_err());
        first.settle(call(10));
        drop(account.reserve(call(60)).unwrap());
        assert_eq!(account.left().free.tokens, 30);
        assert_eq!((account.used().calls, account.used().tokens), (2, 70));
    }

    #[test]
    fn an_agent_can_lower_the_cap_but_not_raise_it() {
        let request = account("calls=2", None);
        let lower = "calls=1";
        let higher = "calls=9";
        let lower = account(lower, Some(&request));
        let higher = account(higher, Some(&request));
        let results = [&lower, &lower, &higher, &higher].map(|one| one.reserve(call(0)).is_ok());
        assert_eq!(results, [true, false, true, false]);
    }

    #[test]
    fn a_call_may_wait_for_its_siblings_but_not_for_its_callers() {
        let account = account("tokens=100,calls=3", None);
        let _caller = account.reserve_at(call(30), 0).unwrap();
        let _sibling = account.reserve_at(call(70), 1).unwrap();
        assert!(account.may_fit(call(70), 1));
        assert!(!account.may_fit(call(71), 1) && !account.may_fit(call(1), 2));
        let _last = account.reserve_at(call(0), 1).unwrap();
        assert!(!account.may_fit(call(0), 1));
    }

    #[test]
    fn a_share_is_reported_after_its_last_reservation() {
        let (share, mut used) = Account::reporting(Amount::UNLIMITED);
        let reserved = account("tokens=50", Some(&share)).reserve(call(9)).unwrap();
        drop(share);
        assert!(used.try_recv().is_err());
        reserved.settle(call(7));
        assert_eq!(used.try_recv(), Ok(call(7)));
    }

    #[test]
    fn half_of_no_limit_is_no_limit() {
        let account = account("calls=9", None);
        let shares: Vec<_> = (0..70).map(|_| account.reserve_half().unwrap()).collect();
        assert_eq!(shares[0].as_cap(), Amount::parse("calls=4").unwrap());
        assert_eq!(shares[69].as_cap(), Amount::parse("calls=0").unwrap());
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn calls_within_their_reservations_never_exceed_the_cap(
            steps in prop::collection::vec((0_u64..60, 0_u64..=100, any::<bool>()), 0..60),
        ) {
            let account = account("tokens=300", None);
            let mut open = Vec::new();
            for (tokens, percent, ends_one) in steps {
                open.extend(account.reserve(call(tokens)));
                if ends_one && let Some(reserved) = open.pop() {
                    let used = call(reserved.amount().tokens * percent / 100);
                    reserved.settle(used);
                }
            }
            drop(open);
            prop_assert!(account.used().tokens <= 300);
            prop_assert_eq!(account.left().free.tokens, 300 - account.used().tokens);
        }

        #[test]
        fn no_header_panics(text in "(calls|tokens|cost|[=, 0-9.e-]){0,12}") {
            if let Err(failure) = Amount::parse(&text) {
                prop_assert!(failure.message.contains(CAP_HEADER));
            }
        }
    }
}
