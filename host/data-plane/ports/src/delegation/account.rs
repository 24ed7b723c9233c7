//! The cap of one request, and what its calls have reserved and used.

use std::sync::Arc;

use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// The request header in which a caller caps its request, such as `tokens=5000,cost=0.5,calls=20`.
pub const CAP_HEADER: &str = "x-kgents-cap";
/// Any cap from here on means none. Sums and halves of [`Amount::UNLIMITED`] stay above it.
const LIMIT_MAX: u64 = 1 << 53;

/// Calls, tokens and money.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// Calls of agents, tools and models.
    pub calls: u64,
    /// Tokens.
    pub tokens: u64,
    /// Money, in millionths of the currency.
    pub cost_micros: u64,
}

impl Amount {
    /// No cap.
    pub const UNLIMITED: Self = Self {
        calls: u64::MAX,
        tokens: u64::MAX,
        cost_micros: u64::MAX,
    };

    /// Parses the value of [`CAP_HEADER`].
    ///
    /// # Errors
    /// `InvalidParams`, naming the part that is wrong.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        text.split(',').try_fold(Self::UNLIMITED, |cap, part| {
            let one = Self::parse_part(part).ok_or_else(|| {
                let message = format!("`{CAP_HEADER}` has the invalid part `{}`", clip(part, 64));
                Failure::new(FailureKind::InvalidParams, message)
                    .hint("write one or more of `calls=20,tokens=5000,cost=0.5`")
            })?;
            Ok(cap.zip(one, u64::min))
        })
    }

    fn parse_part(part: &str) -> Option<Self> {
        let (name, value) = part.split_once('=')?;
        let (mut cap, value) = (Self::UNLIMITED, value.trim());
        match name.trim() {
            "calls" => cap.calls = value.parse().ok()?,
            "tokens" => cap.tokens = value.parse().ok()?,
            "cost" => {
                let cost = value.parse().ok();
                let cost: f64 = cost.filter(|cost: &f64| cost.is_finite() && *cost >= 0.0)?;
                cap.cost_micros = (cost * 1e6).round() as u64;
            }
            _ => return None,
        }
        Some(cap)
    }

    /// Its money, unless that is unlimited.
    pub fn cost_limit(self) -> Option<u64> {
        (self.cost_micros < LIMIT_MAX).then_some(self.cost_micros)
    }

    /// Combines two amounts part by part.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            calls: combine(self.calls, other.calls),
            tokens: combine(self.tokens, other.tokens),
            cost_micros: combine(self.cost_micros, other.cost_micros),
        }
    }
}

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
    parent: Option<Arc<Account>>,
    state: Mutex<State>,
    /// Gets the total usage when the account is dropped.
    report: Option<oneshot::Sender<Amount>>,
}

#[derive(Debug)]
struct State {
    unspent: Amount,
    reserved: Amount,
    used: Amount,
}

/// A reservation. Dropping it unsettled counts all of it as used.
#[derive(Debug)]
pub struct Reserved {
    account: Arc<Account>,
    amount: Amount,
    used: Amount,
}

impl Account {
    /// An account with this cap. Its calls also count in `parent`.
    pub fn new(cap: Amount, parent: Option<Arc<Self>>) -> Arc<Self> {
        Self::open(cap, parent, None)
    }

    /// An account for a share of another cluster's cap. The receiver gets the total usage once no
    /// call or task can add to it.
    pub fn reporting(cap: Amount) -> (Arc<Self>, oneshot::Receiver<Amount>) {
        let (report, used) = oneshot::channel();
        (Self::open(cap, None, Some(report)), used)
    }

    fn open(
        cap: Amount,
        parent: Option<Arc<Self>>,
        report: Option<oneshot::Sender<Amount>>,
    ) -> Arc<Self> {
        let state = State {
            unspent: cap,
            reserved: Amount::default(),
            used: Amount::default(),
        };
        Arc::new(Self {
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

    /// Reserves `amount`.
    ///
    /// # Errors
    /// `BudgetExhausted` if the cap does not cover it.
    pub fn reserve(self: &Arc<Self>, amount: Amount) -> Result<Reserved, Failure> {
        self.take(amount)?;
        Ok(Reserved {
            account: Arc::clone(self),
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
        self.reserve(free.zip(free, |free, _| match free < LIMIT_MAX {
            true => free / 2,
            false => 0,
        }))
    }

    fn take(&self, amount: Amount) -> Result<(), Failure> {
        let mut state = self.state.lock();
        check(amount, state.left().free)?;
        if let Some(parent) = &self.parent {
            parent.take(amount)?;
        }
        state.reserved = state.reserved.zip(amount, u64::saturating_add);
        Ok(())
    }

    fn settle(&self, reserved: Amount, used: Amount) {
        let mut state = self.state.lock();
        state.reserved = state.reserved.zip(reserved, u64::saturating_sub);
        state.unspent = state.unspent.zip(used, u64::saturating_sub);
        state.used = state.used.zip(used, u64::saturating_add);
        if let Some(parent) = &self.parent {
            parent.settle(reserved, used);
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
        Left {
            free: self.unspent.zip(self.reserved, u64::saturating_sub),
            unspent: self.unspent,
        }
    }
}

fn check(wanted: Amount, free: Amount) -> Result<(), Failure> {
    let (part, what) = if wanted.calls > free.calls {
        ("calls", "no calls left".to_owned())
    } else if wanted.tokens > free.tokens {
        let (free, wanted) = (free.tokens, wanted.tokens);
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
        .hint("raise the header `x-kgents-cap` of the first call, or `delegation.cap` in mesh.yaml")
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
        self.account.settle(self.amount, self.used);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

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
        let (lower, higher) = ("calls=1", "calls=9");
        let (lower, higher) = (
            account(lower, Some(&request)),
            account(higher, Some(&request)),
        );
        let results = [&lower, &lower, &higher, &higher].map(|one| one.reserve(call(0)).is_ok());
        assert_eq!(results, [true, false, true, false]);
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
            let (account, mut open) = (account("tokens=300", None), Vec::new());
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
