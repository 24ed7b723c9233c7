//! Accounts with parents. A reservation or charge counts against the account and every ancestor.

use super::{Account, Error, Ledger};
use serde::{Deserialize, Serialize};

/// The most accounts from one up to its root. It also bounds a cycle.
pub const DEPTH_MAX: usize = 8;

/// The optional parts of a budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The account whose limit binds this one too.
    pub parent: Option<String>,
    /// The IANA zone of its windows; UTC if absent.
    pub time_zone: Option<String>,
    /// Money in each window, in millionths.
    pub cost_micros: Option<u64>,
    /// Whether its limits are only reported.
    pub warn_only: bool,
}

/// The amounts that an account can reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Available {
    /// Tokens.
    pub tokens: u64,
    /// Money in millionths; `None` without a limit.
    pub cost_micros: Option<u64>,
}

impl Ledger {
    /// The amounts that are free in the account and all its ancestors.
    pub fn available(&self, name: &str, now_ms: u64) -> Available {
        let accounts = || self.enforced(name).map(|(_, account)| account);
        Available {
            tokens: accounts()
                .map(|account| account.free_at(now_ms))
                .min()
                .unwrap_or(u64::MAX),
            cost_micros: accounts()
                .filter_map(|account| account.cost_free_at(now_ms))
                .min(),
        }
    }

    /// Whether a limit that binds the account is exceeded, as after a cut.
    pub(super) fn is_overdrawn(&self, name: &str, now_ms: u64) -> bool {
        self.enforced(name).any(|(name, _)| {
            self.account(name, now_ms)
                .is_some_and(|account| account.is_overdrawn())
        })
    }

    /// The names from `name` up to its root.
    fn chain<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        std::iter::successors(Some(name), |name| {
            self.accounts.get(*name)?.terms.parent.as_deref()
        })
        .take(DEPTH_MAX)
    }

    pub(super) fn enforced<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Account)> {
        self.chain(name).filter_map(|name| {
            Some((
                name,
                self.accounts
                    .get(name)
                    .filter(|account| !account.terms.warn_only)?,
            ))
        })
    }

    /// Fails unless the tokens and money are available. A missing parent covers nothing.
    pub(super) fn check(
        &self,
        name: &str,
        (tokens, cost): (u64, u64),
        now_ms: u64,
    ) -> Result<(), Error> {
        for name in self.chain(name) {
            let account = self.known(name)?;
            if account.terms.warn_only {
                continue;
            }
            account.check(name, tokens, now_ms)?;
            if account.cost_free_at(now_ms).is_some_and(|free| free < cost) {
                return Err(Error::CostLimit {
                    account: name.to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Changes an account, with `true`, and then its ancestors.
    pub(super) fn upwards(&mut self, name: &str, at_ms: u64, change: impl Fn(&mut Account, bool)) {
        let own = self.entry(name, at_ms);
        change(own, true);
        let parent = own.terms.parent.clone();
        self.ancestors(parent, at_ms, |account| change(account, false));
    }

    fn ancestors(&mut self, mut parent: Option<String>, at_ms: u64, change: impl Fn(&mut Account)) {
        for _ in 1..DEPTH_MAX {
            let Some(account) = parent.and_then(|name| self.accounts.get_mut(&name)) else {
                return;
            };
            account.roll(at_ms);
            change(account);
            parent = account.terms.parent.clone();
        }
    }

    /// Moves open reservations to the ancestors that the accounts have now.
    pub(super) fn recount_reservations(&mut self, now_ms: u64) {
        let mut held = Vec::new();
        for account in self.accounts.values_mut() {
            account.hold(u64::saturating_sub, account.below, false);
            held.push((
                account.terms.parent.clone(),
                (account.reserved, account.cost_reserved),
            ));
        }
        for (parent, amounts) in held {
            self.ancestors(parent, now_ms, |account| {
                account.hold(u64::saturating_add, amounts, false)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Budget, Entry, Window};
    use kgents_exchange::ports::Reservation;

    fn budget(account: &str, tokens: u64, parent: Option<&str>) -> Budget {
        Budget {
            account: account.into(),
            tokens,
            window: Window::Day,
            terms: Terms {
                parent: parent.map(Into::into),
                ..Terms::default()
            },
        }
    }

    fn held(account: &str, tokens: u64, cost_micros: u64) -> Reservation {
        Reservation {
            account: account.into(),
            consumer: account.into(),
            tokens,
            cost_micros,
        }
    }

    #[test]
    fn siblings_share_their_ancestors_limits() {
        let mut tenant = budget("tenant", 100, None);
        tenant.terms.cost_micros = Some(10);
        let mut ledger = Ledger::default();
        ledger.configure(
            &[
                tenant,
                budget("team", 500, Some("tenant")),
                budget("a", 80, Some("team")),
                budget("b", 80, Some("team")),
            ],
            0,
        );
        ledger.apply(Entry::Reserve(held("a", 70, 6)), 0).unwrap();
        assert_eq!(
            ledger.available("b", 0),
            Available {
                tokens: 30,
                cost_micros: Some(4)
            }
        );
        assert_eq!(
            ledger
                .apply(Entry::Reserve(held("b", 31, 0)), 0)
                .unwrap_err()
                .to_string(),
            "`tenant` has 30 tokens available, but 31 were requested"
        );
        assert_eq!(
            ledger
                .apply(Entry::Reserve(held("b", 1, 5)), 0)
                .unwrap_err()
                .code(),
            "cost-limit"
        );
        ledger
            .apply(
                Entry::Settle {
                    reserved: held("a", 70, 6),
                    used: 20,
                },
                0,
            )
            .unwrap();
        assert_eq!(
            ledger.available("b", 0),
            Available {
                tokens: 80,
                cost_micros: Some(10)
            }
        );
        assert_eq!(ledger.top_consumers(5, 0), [("a".to_owned(), 20)]);
    }

    #[test]
    fn an_open_reservation_moves_with_its_account() {
        let mut ledger = Ledger::default();
        let all = |parent| {
            [
                budget("x", 100, None),
                budget("y", 100, None),
                budget("a", 100, Some(parent)),
            ]
        };
        let reserved =
            |ledger: &Ledger| ["x", "y"].map(|name| ledger.account(name, 0).unwrap().reserved);
        ledger.configure(&all("x"), 0);
        ledger.apply(Entry::Reserve(held("a", 40, 0)), 0).unwrap();
        ledger.configure(&all("y"), 0);
        assert_eq!(reserved(&ledger), [0, 40]);
        ledger
            .apply(
                Entry::Settle {
                    reserved: held("a", 40, 0),
                    used: 1,
                },
                0,
            )
            .unwrap();
        assert_eq!(reserved(&ledger), [0, 0]);
        ledger.configure(&all("gone"), 0);
        assert_eq!(
            ledger
                .apply(Entry::Reserve(held("a", 1, 0)), 0)
                .unwrap_err()
                .code(),
            "no-account"
        );
    }

    #[test]
    fn a_warn_only_budget_counts_everything_and_refuses_nothing() {
        let (mut ledger, mut soft) = (Ledger::default(), budget("a", 10, None));
        soft.terms.warn_only = true;
        ledger.configure(&[soft], 0);
        ledger.apply(Entry::Reserve(held("a", 40, 0)), 0).unwrap();
        ledger
            .apply(
                Entry::Settle {
                    reserved: held("a", 40, 0),
                    used: 50,
                },
                0,
            )
            .unwrap();
        assert_eq!(ledger.account("a", 0).unwrap().spent, 50);
    }
}
