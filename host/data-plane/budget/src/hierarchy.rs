//! Accounts with parents. A reservation or charge counts against the account and every ancestor.
//!
//! The operator's accounts without a parent are within the mesh's, unless they are separate. That is
//! not stored as a parent, so it also holds if a budget is deleted during a call, or parents form a cycle.
//!
//! An allocation moves tokens but no money. For an account that has only an allocation, or is separate,
//! the mesh's account therefore counts only the money spent. The mesh's ancestors count both.

use super::shares::share_account;
use super::{Account, Error, Ledger, MESH_ACCOUNT, PerUser, user_of};
use kgents_ports::Available;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use smol_str::SmolStr;
use std::borrow::Cow;

/// The maximum length of the chain from an account to its root. It also bounds a cycle.
pub const DEPTH_MAX: usize = 8;

/// The optional parts of a budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The parent account, whose limit also applies to this one.
    pub parent: Option<String>,
    /// Whether an account without a parent is outside the limits of the mesh's account.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_separate: bool,
    /// The IANA zone of its windows; UTC if absent.
    pub time_zone: Option<String>,
    /// Money in each window, in millionths.
    pub cost_micros: Option<u64>,
    /// Whether exceeding a limit is only reported, not enforced.
    pub warn_only: bool,
    /// The tenant namespace that owns the account; the operator if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The name in policies of a user who pays from the account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The default budget of each user. It applies only in the mesh's account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_user: Option<PerUser>,
}

/// How an account counts another account's usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The account that incurred the usage.
    Own,
    /// An ancestor that counts the tokens and the money.
    Ancestor,
    /// An ancestor that counts only the money: it has transferred the tokens, or they are a tenant's.
    Source,
}

/// An account, and those that count its usage.
type Lineage = SmallVec<(SmolStr, Role), 4>;

impl Role {
    pub(super) fn counts_tokens(self) -> bool {
        self != Self::Source
    }
}

/// Whether the account's lineage is only itself, as that of the mesh's account usually is.
fn is_alone(name: &str, account: &Account) -> bool {
    let terms = &account.terms;
    let is_root = terms.parent.is_none() && (name == MESH_ACCOUNT || terms.is_separate);
    is_root && terms.owner.is_none() && account.moved_in == 0
}

impl Ledger {
    /// The amounts that are free in the account and all its ancestors.
    pub fn available(&self, name: &str, now_ms: u64) -> Available {
        let enforced = self.enforced(name);
        let with_tokens = enforced.iter().filter(|(_, role)| role.counts_tokens());
        Available {
            tokens: with_tokens
                .map(|(account, _)| account.free_at(now_ms))
                .min()
                .unwrap_or(u64::MAX),
            cost_micros: enforced
                .iter()
                .filter_map(|(account, _)| account.cost_free_at(now_ms))
                .min(),
        }
    }

    /// Like [`Self::available`], if no reservation were open.
    pub fn unspent(&self, name: &str, now_ms: u64) -> Available {
        let enforced = self.enforced(name);
        let with_tokens = enforced.iter().filter(|(_, role)| role.counts_tokens());
        let tokens = with_tokens
            .map(|(account, _)| account.allocated().saturating_sub(account.spent_at(now_ms)));
        let money = enforced
            .iter()
            .filter_map(|(account, _)| account.cost_unspent_at(now_ms));
        Available {
            tokens: tokens.min().unwrap_or(u64::MAX),
            cost_micros: money.min(),
        }
    }

    /// The smallest unspent share of any limit on the account, of tokens or money: 0.0 to 1.0.
    pub fn share_left(&self, name: &str, now_ms: u64) -> f64 {
        let share = |left: u64, limit: u64| left as f64 / limit.max(1) as f64;
        let shares = self.enforced(name).into_iter().flat_map(|(account, role)| {
            let limit = account.allocated();
            let tokens = share(limit.saturating_sub(account.spent_at(now_ms)), limit);
            let money = account
                .cost_unspent_at(now_ms)
                .zip(account.terms.cost_micros);
            let money = money.map(|(left, limit)| share(left, limit));
            role.counts_tokens()
                .then_some(tokens)
                .into_iter()
                .chain(money)
        });
        shares.fold(1.0, f64::min)
    }

    /// Whether any of the `others` counts against an account that also limits this one.
    pub fn shares_a_limit<'a>(
        &self,
        name: &str,
        mut others: impl Iterator<Item = &'a str>,
    ) -> bool {
        let own = self.lineage(name);
        let is_own = |(name, _): &(SmolStr, Role)| own.iter().any(|(own, _)| own == name);
        others.any(|other| self.lineage(other).iter().any(is_own))
    }

    /// Returns the ancestors that also count this account's tokens, nearest first.
    pub fn ancestors(&self, name: &str) -> impl Iterator<Item = String> + use<> {
        let lineage = self.lineage(name).into_iter();
        lineage.filter_map(|(name, role)| (role == Role::Ancestor).then(|| name.into()))
    }

    /// Returns the accounts that count this account's money, itself first.
    pub fn cost_accounts(&self, name: &str) -> impl Iterator<Item = String> + use<> {
        let default_account = user_of(name).map(|_| name.to_owned());
        let lineage = self.lineage(name).into_iter();
        default_account
            .into_iter()
            .chain(lineage.map(|(name, _)| name.into()))
    }

    /// Whether any token limit that applies to the account is exceeded.
    pub(super) fn is_overdrawn(&self, name: &str, now_ms: u64) -> bool {
        self.lineage(name).iter().any(|(name, role)| {
            let account = self.account(name, now_ms).filter(|_| role.counts_tokens());
            account.is_some_and(|account| !account.terms.warn_only && account.is_overdrawn())
        })
    }

    /// Returns the account and every account that counts its usage, without duplicates. A user's
    /// default account is a part of the mesh's, and has its lineage.
    fn lineage(&self, name: &str) -> Lineage {
        let name = user_of(name).map_or(name, |_| MESH_ACCOUNT);
        let mut lineage = Lineage::new();
        if self
            .accounts
            .get(name)
            .is_some_and(|account| is_alone(name, account))
        {
            lineage.push((name.into(), Role::Own));
            return lineage;
        }
        self.push_ancestors(name, Role::Own, &mut lineage);
        let has_allocation = |(name, _): &(SmolStr, Role)| {
            let account = self.accounts.get(name.as_str());
            account.is_some_and(|account| account.moved_in > 0)
        };
        if let Some(namespace) = self.owner(name) {
            let share = share_account(namespace);
            self.push_ancestors(&share, Role::Ancestor, &mut lineage);
            if self
                .accounts
                .get(&share)
                .is_some_and(|share| !share.terms.is_separate)
            {
                // Not the tokens, since a tenant's agent can report any number of those.
                let limits = self
                    .with_parents(MESH_ACCOUNT)
                    .filter(|name| self.has_cost_limit(name));
                for name in limits {
                    if lineage.iter().all(|(known, _)| known != name) {
                        lineage.push((name.into(), Role::Source));
                    }
                }
            }
        } else if lineage
            .last()
            .is_some_and(|(root, _)| self.is_within_mesh(root))
        {
            self.push_ancestors(MESH_ACCOUNT, Role::Ancestor, &mut lineage);
        } else if lineage.iter().any(has_allocation) {
            self.push_ancestors(MESH_ACCOUNT, Role::Source, &mut lineage);
        }
        lineage
    }

    /// Whether the mesh's account counts the usage of an account that has no further parent.
    fn is_within_mesh(&self, root: &str) -> bool {
        let is_outside = |account: &Account| {
            account.terms.is_separate || (!account.is_granted() && account.moved_in > 0)
        };
        self.accounts
            .get(MESH_ACCOUNT)
            .is_some_and(Account::is_granted)
            && !self.accounts.get(root).is_some_and(is_outside)
            && self.with_parents(MESH_ACCOUNT).all(|name| name != root)
    }

    fn has_cost_limit(&self, name: &str) -> bool {
        let account = self.accounts.get(name);
        account.is_some_and(|account| account.terms.cost_micros.is_some())
    }

    /// `first`, and the parents that its budget and theirs name.
    fn with_parents<'a>(&'a self, first: &'a str) -> impl Iterator<Item = &'a str> {
        let parents = std::iter::successors(Some(first), |name| {
            self.accounts.get(*name)?.terms.parent.as_deref()
        });
        parents.take(DEPTH_MAX)
    }

    /// Appends `first` and its ancestors, stopping at a duplicate or at a change of owner.
    fn push_ancestors(&self, first: &str, mut role: Role, lineage: &mut Lineage) {
        for name in self.with_parents(first) {
            let is_foreign =
                self.accounts.contains_key(name) && self.owner(name) != self.owner(first);
            if is_foreign || lineage.iter().any(|(known, _)| known == name) {
                return;
            }
            lineage.push((name.into(), role));
            role = Role::Ancestor;
        }
    }

    fn enforced(&self, name: &str) -> Vec<(Cow<'_, Account>, Role)> {
        let lineage = self.lineage(name).into_iter();
        lineage
            .filter_map(|(name, role)| {
                Some((Cow::Borrowed(self.accounts.get(name.as_str())?), role))
            })
            .chain(self.user_limit(name).map(|it| (Cow::Owned(it), Role::Own)))
            .filter(|(account, _)| !account.terms.warn_only)
            .collect()
    }

    /// Fails unless the tokens and money are available, or if an ancestor is missing.
    pub(super) fn check(
        &self,
        name: &str,
        tokens: u64,
        cost: u64,
        now_ms: u64,
    ) -> Result<(), Error> {
        let check = |account: &Account, name: &str, role: Role| -> Result<(), Error> {
            if account.terms.warn_only {
                return Ok(());
            }
            if role.counts_tokens() {
                account.check(name, tokens, now_ms)?;
            }
            if account.cost_free_at(now_ms).is_some_and(|free| free < cost) {
                return Err(Error::CostLimit {
                    account: name.into(),
                });
            }
            Ok(())
        };
        if let Some(account) = self.user_limit(name) {
            self.check_room(name, now_ms)?;
            check(&account, name, Role::Own)?;
        }
        for (name, role) in self.lineage(name) {
            check(self.known(&name)?, &name, role)?;
        }
        Ok(())
    }

    /// Applies `change` to an account, created if missing, and to all that count its usage.
    pub(super) fn update_lineage(
        &mut self,
        name: &str,
        at_ms: u64,
        change: impl Fn(&mut Account, Role),
    ) {
        let name = user_of(name).map_or(name, |user| {
            self.update_user(user, at_ms, &change);
            MESH_ACCOUNT
        });
        match self.accounts.get_mut(name) {
            Some(account) if is_alone(name, account) => {
                account.roll(at_ms);
                return change(account, Role::Own);
            }
            Some(_) => {}
            None => _ = self.entry(name, at_ms),
        }
        for (name, role) in self.lineage(name) {
            if let Some(account) = self.accounts.get_mut(name.as_str()) {
                account.roll(at_ms);
                change(account, role);
            }
        }
    }

    /// Moves open reservations and allocations to each account's current ancestors.
    pub(super) fn recount(&mut self) {
        let mut to_recount = Vec::new();
        for (name, account) in &mut self.accounts {
            let (tokens, cost) = account.below;
            account.hold(u64::saturating_sub, tokens, cost, Role::Ancestor);
            account.moved_below = 0;
            // A delegated reservation names all its accounts.
            let held = (
                account.reserved.saturating_sub(account.delegated.0),
                account.cost_reserved.saturating_sub(account.delegated.1),
            );
            if held != (0, 0) || account.moved_in > 0 {
                to_recount.push((name.clone(), held, account.moved_in));
            }
        }
        for (name, (tokens, cost), moved) in to_recount {
            let owner = self.owner(&name);
            let pool = owner.map_or_else(|| MESH_ACCOUNT.to_owned(), share_account);
            for (name, role) in self.lineage(&name).into_iter().skip(1) {
                let Some(account) = self.accounts.get_mut(name.as_str()) else {
                    continue;
                };
                account.hold(u64::saturating_add, tokens, cost, role);
                if name == pool && role.counts_tokens() {
                    account.moved_below = account.moved_below.saturating_add(moved);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Budget, Entry, Window};
    use kgents_ports::Reservation;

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
            namespace: None,
            user_accounts: Vec::new(),
        }
    }

    #[test]
    fn the_share_left_is_the_smallest_of_all_limits() {
        let mut ledger = Ledger::default();
        let mut team = budget("team", 1_000, None);
        team.terms.cost_micros = Some(100);
        ledger.configure(&[team, budget("a", 100, Some("team"))], 0);
        let reserved = held("a", 50, 0);
        ledger.apply(Entry::Reserve(reserved.clone()), 0).unwrap();
        assert_eq!(ledger.share_left("a", 0), 1.0);
        ledger
            .apply(Entry::Settle { reserved, used: 25 }, 0)
            .unwrap();
        assert_eq!(ledger.share_left("a", 0), 0.75);
        assert_eq!(ledger.share_left("team", 0), 0.975);
        let account = "a".into();
        let micros = 90;
        ledger
            .apply(
                Entry::Spend {
                    account,
                    micros,
                    user_accounts: Vec::new(),
                },
                0,
            )
            .unwrap();
        assert_eq!(ledger.share_left("a", 0), 0.1);
        assert_eq!(ledger.share_left("unknown", 0), 1.0);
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
        let all = ["tenant", "team", "a"].map(String::from);
        assert_eq!(ledger.top_consumers(&all, 5, 0), [("a".to_owned(), 20)]);
    }

    #[test]
    fn a_budget_is_within_the_mesh_unless_it_is_separate() {
        let mesh = || budget("mesh", 100, None);
        let ada = |parent| budget("ada", 100, parent);
        let team = || budget("team", 100, None);
        let mut monthly = ada(None);
        monthly.window = Window::Month;
        let mut separate = team();
        separate.terms.is_separate = true;
        let link = |n: usize| budget(&n.to_string(), 100, Some(&(n + 1).to_string()));
        let deepest = (1..DEPTH_MAX - 1).map(link);
        let root = budget(&(DEPTH_MAX - 1).to_string(), 100, None);
        for (budgets, is_within) in [
            (vec![mesh(), ada(None)], true),
            (vec![mesh(), monthly], true),
            (vec![mesh(), team(), ada(Some("team"))], true),
            (
                vec![mesh(), budget("team", 100, Some("ada")), ada(Some("team"))],
                true,
            ),
            (
                deepest.chain([mesh(), root, ada(Some("1"))]).collect(),
                true,
            ),
            (vec![mesh(), separate, ada(Some("team"))], false),
            (
                vec![budget("mesh", 100, Some("team")), team(), ada(Some("team"))],
                false,
            ),
            (vec![ada(None)], false),
        ] {
            let mut ledger = Ledger::default();
            ledger.configure(&budgets, 0);
            ledger.apply(Entry::Reserve(held("ada", 40, 0)), 0).unwrap();
            let reserved = ledger.account("mesh", 0).map_or(0, |mesh| mesh.reserved);
            assert_eq!(reserved, if is_within { 40 } else { 0 }, "{budgets:?}");
        }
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
        let mut ledger = Ledger::default();
        let mut soft = budget("a", 10, None);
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

    #[test]
    fn an_allocated_account_stays_under_the_cost_limit_and_counts_its_tokens_once() {
        for parent in [None, Some("mesh")] {
            let mut mesh = budget("mesh", 1000, Some("company"));
            mesh.terms.cost_micros = Some(10);
            let mut ledger = Ledger::default();
            let company = budget("company", 5000, None);
            let team = budget("team", 1, parent);
            let ada = budget("ada", 900, Some("team"));
            ledger.configure(&[company, mesh, team, ada], 0);
            let account = "team".to_owned();
            let tokens = 600;
            let allocation = Entry::Allocate { account, tokens };
            ledger.apply(allocation, 0).unwrap();
            let reserved = held("ada", 600, 6);
            ledger.apply(Entry::Reserve(reserved.clone()), 0).unwrap();
            let refused = ledger.apply(Entry::Reserve(held("ada", 1, 5)), 0);
            assert_eq!(refused.unwrap_err().code(), "cost-limit", "{parent:?}");
            let used = 600;
            ledger.apply(Entry::Settle { reserved, used }, 0).unwrap();
            assert_eq!(ledger.available("mesh", 0).tokens, 400, "{parent:?}");
            assert_eq!(ledger.account("company", 0).unwrap().spent, 600);
        }
    }
}
