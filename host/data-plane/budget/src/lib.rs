//! The budget ledger: tokens are allocated to accounts, reserved before they are spent, and settled
//! on real usage. Pure: time comes in as an argument.
//!
//! Invariants:
//! - A reservation is granted only within every limit that applies to its account.
//! - Usage is recorded in full, also past a limit, once in the account and once in each ancestor.
//! - The operator's accounts are within the mesh's, unless their budget is separate.
//! - An account's owner is stored with it, and never derived from its name.
//!
//! Source: escrow transactions (O'Neil 1986). Reserved tokens cannot be spent by another caller,
//! so the limit holds without keeping a lock during the call.

mod account;
mod delegated;
mod entry;
mod error;
mod forecast;
mod hierarchy;
pub mod lease;
mod models;
mod restored;
mod shares;
mod today;
mod users;
mod window;

pub use account::Account;
pub use entry::Entry;
pub use error::Error;
pub use forecast::{Forecast, used_share};
pub use hierarchy::{DEPTH_MAX, Terms};
pub use kgents_ports::Available;
pub use models::{ModelRows, ModelUsage};
pub use shares::{SHARE_NAME, Share, Shares};
pub use today::OTHERS;
pub use users::{PerUser, USERS_MAX, user_of};
pub use window::{Window, is_time_zone};

use kgents_ports::Reservation;
use kgents_types::caller::display_account;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tracing::debug;

/// The source of all allocations, and the payer for callers without an account.
pub const MESH_ACCOUNT: &str = "mesh";
/// The most callers tracked per window. Further ones count as `(others)`, which bounds memory.
const CONSUMERS_MAX: usize = 10_000;

/// An account's configured limits, from budgets/*.yaml.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The account.
    pub account: String,
    /// Tokens in each window.
    pub tokens: u64,
    /// The length of a window.
    pub window: Window,
    /// Its parent, time zone, cost limit and owner.
    pub terms: Terms,
}

/// All accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    accounts: BTreeMap<String, Account>,
    /// From the configuration; `None` outside Kubernetes.
    #[serde(skip)]
    shares: Option<Shares>,
    /// From the configuration: the account of each user whom a budget names.
    #[serde(skip)]
    payers: BTreeMap<String, String>,
}

impl Ledger {
    /// Applies the configured budgets. Usage, reservations and transfers are kept, and an account
    /// that loses its budget keeps its transfers and owner. A tenant's budget is ignored if the
    /// operator has allocated to an account of that name.
    pub fn configure(&mut self, budgets: &[Budget], now_ms: u64) {
        let is_free = |budget: &&Budget| {
            self.accounts.get(&budget.account).is_none_or(|account| {
                account.terms.owner == budget.terms.owner
                    || account.is_granted()
                    || !account.is_funded()
            })
        };
        let budgets: Vec<&Budget> = budgets.iter().filter(is_free).collect();
        for account in self.accounts.values_mut() {
            account.grant(None);
            account.terms = Terms {
                time_zone: account.terms.time_zone.take(),
                owner: account.terms.owner.take(),
                ..Terms::default()
            };
        }
        self.payers.clear();
        let mut added = BTreeSet::new();
        for budget in budgets {
            if !self.accounts.contains_key(&budget.account) {
                added.insert(budget.account.as_str());
            }
            self.grant(budget, now_ms);
            if let Some(user) = &budget.terms.user {
                self.add_payer(user, &budget.account);
            }
        }
        self.carry_default_usage(&added, now_ms);
        // No window is advanced here, since records of an earlier one may be replayed next.
        self.accounts.retain(|_, account| {
            let mut current = account.clone();
            current.roll(now_ms);
            // A deleted namespace's share is dropped once its last window has ended.
            account.terms.owner.is_none() || !current.is_empty()
        });
        let owners = self
            .accounts
            .values()
            .map(|account| account.terms.owner.clone());
        let mut tenants: BTreeSet<String> = owners.flatten().collect();
        let listed = self.shares.iter().flat_map(|all| all.by_namespace.keys());
        tenants.extend(listed.cloned());
        for namespace in tenants {
            self.open_share(&namespace, now_ms);
        }
        self.recount();
        self.accounts.retain(|_, account| !account.is_empty());
    }

    fn grant(&mut self, budget: &Budget, now_ms: u64) {
        let account = self
            .accounts
            .entry(budget.account.clone())
            .or_insert_with(|| Account::new(budget.window));
        account.set_window(budget.window, budget.terms.clone(), now_ms);
        account.grant(Some(budget.tokens));
    }

    /// One account, as of `now_ms`.
    pub fn account(&self, name: &str, now_ms: u64) -> Option<Account> {
        let stored = self.accounts.get(name).cloned();
        let mut account = stored.or_else(|| self.user_account(name))?;
        account.roll(now_ms);
        Some(account)
    }

    /// Returns the `Retry-After` for a refused reservation. It is one second if only other
    /// reservations block it. Otherwise it is the time until the next window, or a minute if the
    /// budget never resets.
    pub fn retry_after_seconds(&self, name: &str, tokens: u64, now_ms: u64) -> u64 {
        match self.account(name, now_ms) {
            Some(account) if account.allocated().saturating_sub(account.spent) >= tokens => 1,
            account => {
                let remaining_ms = account.and_then(|account| account.remaining_ms(now_ms));
                remaining_ms.map_or(60, |ms| ms.div_ceil(1000))
            }
        }
    }

    /// All accounts by name, as stored, without the default accounts of users.
    pub fn accounts(&self) -> impl Iterator<Item = (&str, &Account)> {
        self.accounts
            .iter()
            .map(|(name, account)| (name.as_str(), account))
    }

    /// Returns the largest consumers of `accounts` in the current windows, largest first. An account
    /// includes the consumers of its descendants.
    pub fn top_consumers(
        &self,
        accounts: &[String],
        limit: usize,
        now_ms: u64,
    ) -> Vec<(String, u64)> {
        let mut used: BTreeMap<String, u64> = BTreeMap::new();
        let accounts: BTreeSet<&String> = accounts.iter().collect();
        for name in &accounts {
            let is_counted = self
                .ancestors(name)
                .any(|ancestor| accounts.contains(&ancestor));
            if let Some(account) = self.account(name, now_ms).filter(|_| !is_counted) {
                for (consumer, tokens) in account.consumers {
                    let sum = used.entry(consumer).or_default();
                    *sum = sum.saturating_add(tokens);
                }
            }
        }
        let mut used: Vec<_> = used.into_iter().filter(|(_, tokens)| *tokens > 0).collect();
        used.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        used.truncate(limit);
        used
    }

    /// Applies a change, and returns it to be recorded. A settlement is never refused.
    ///
    /// # Errors
    /// When the account is missing or has too little left. Nothing changes then, so a replay of
    /// the accepted entries gives the same state.
    pub fn apply(&mut self, entry: Entry, now_ms: u64) -> Result<Entry, Error> {
        self.open_share_of(&entry, now_ms);
        match &entry {
            Entry::Reserve(held) => {
                self.check_reservation(held, now_ms)?;
            }
            Entry::Allocate { account, tokens } => {
                self.check_allocation(account, *tokens, now_ms)?;
            }
            Entry::Charge {
                account, tokens, ..
            } => self.check(account, *tokens, 0, now_ms)?,
            Entry::Settle { .. } | Entry::Spend { .. } | Entry::Refund { .. } => {}
        }
        self.replay(&entry, now_ms);
        Ok(entry)
    }

    fn check_reservation(&self, reservation: &Reservation, now_ms: u64) -> Result<(), Error> {
        let Reservation {
            account,
            tokens,
            cost_micros,
            ..
        } = reservation;
        let mut accounts = reservation.accounts();
        let checked = accounts.try_for_each(|name| self.check(name, *tokens, *cost_micros, now_ms));
        match &checked {
            Ok(()) => debug!(
                account = &*display_account(account),
                tokens, cost_micros, "reserving tokens"
            ),
            Err(error) => {
                debug!(
                    account = &*display_account(account),
                    tokens,
                    cost_micros,
                    code = error.code(),
                    limited_by = &*display_account(error.account()),
                    "refusing a reservation"
                )
            }
        }
        checked
    }

    fn open_share_of(&mut self, entry: &Entry, now_ms: u64) {
        if let Entry::Reserve(reserved) | Entry::Settle { reserved, .. } = entry
            && let Some(namespace) = &reserved.namespace
        {
            self.open_share(namespace, now_ms);
            // The account's budget was deleted during the call. The usage still counts against the
            // share.
            if !self.accounts.contains_key(reserved.account.as_str()) {
                self.entry(&reserved.account, now_ms).terms.owner = Some(namespace.clone());
            }
        }
    }

    /// Applies a recorded entry without checks, since it was accepted at `at_ms`.
    pub fn replay(&mut self, entry: &Entry, at_ms: u64) {
        self.open_share_of(entry, at_ms);
        match entry {
            Entry::Reserve(reserved) => {
                self.update_user_accounts(&reserved.user_accounts, at_ms, |account| {
                    account.hold_delegated(u64::saturating_add, reserved);
                });
                self.update_lineage(&reserved.account, at_ms, |account, role| {
                    account.hold(
                        u64::saturating_add,
                        reserved.tokens,
                        reserved.cost_micros,
                        role,
                    );
                })
            }
            Entry::Settle { reserved, used } => {
                self.update_user_accounts(&reserved.user_accounts, at_ms, |account| {
                    account.hold_delegated(u64::saturating_sub, reserved);
                    account.charge(&reserved.consumer, *used, CONSUMERS_MAX);
                });
                self.update_lineage(&reserved.account, at_ms, |account, role| {
                    account.hold(
                        u64::saturating_sub,
                        reserved.tokens,
                        reserved.cost_micros,
                        role,
                    );
                    if role.counts_tokens() {
                        account.charge(&reserved.consumer, *used, CONSUMERS_MAX);
                    }
                })
            }
            Entry::Spend {
                account,
                micros,
                user_accounts,
            } => {
                let spend = |account: &mut Account| {
                    account.cost_spent = account.cost_spent.saturating_add(*micros);
                };
                self.update_user_accounts(user_accounts, at_ms, spend);
                self.update_lineage(account, at_ms, |account, _| spend(account))
            }
            Entry::Allocate { account, tokens } => {
                // An empty transfer must not create an account.
                if account != MESH_ACCOUNT && *tokens > 0 {
                    self.entry(MESH_ACCOUNT, at_ms).add_moved_out(*tokens);
                    self.entry(account, at_ms).add_moved_in(*tokens);
                    self.recount();
                }
            }
            Entry::Charge {
                account,
                consumer,
                tokens,
            } => self.update_lineage(account, at_ms, |account, role| {
                if role.counts_tokens() {
                    account.charge(consumer, *tokens, CONSUMERS_MAX);
                }
            }),
            Entry::Refund {
                charged,
                charged_ms,
            } => {
                self.amend(&charged.account, *charged_ms, |account| {
                    account.refund(&charged.consumer, charged.tokens)
                });
            }
        }
    }

    /// Counts a model call that was settled at `at_ms` in the rows of the account and its ancestors.
    /// It charges nothing, and needs no entry, since it follows from the call's audit event.
    pub fn count_model_call(&mut self, name: &str, call: &ModelUsage, at_ms: u64) {
        self.update_lineage(name, at_ms, |account, role| {
            if role.counts_tokens() {
                account.models.count(call);
            } else if call.cost_micros > 0 {
                account.models.count(&call.cost_only());
            }
        });
    }

    /// Like [`Self::count_model_call`], in all the accounts of a reservation.
    pub fn count_reserved_call(&mut self, reserved: &Reservation, call: &ModelUsage, at_ms: u64) {
        self.count_model_call(&reserved.account, call, at_ms);
        self.update_user_accounts(&reserved.user_accounts, at_ms, |account| {
            account.models.count(call);
        });
    }

    /// Corrects a charge from `charged_ms`. A charge in an earlier window no longer counts anyway.
    fn amend(&mut self, name: &str, charged_ms: u64, change: impl Fn(&mut Account)) {
        self.update_lineage(name, charged_ms, |account, role| {
            if role.counts_tokens() && account.window_number() <= account.window_at(charged_ms) {
                account.amend(charged_ms, &change);
            }
        });
    }

    /// Reverses an entry from `at_ms` whose audit record was lost.
    pub fn undo(&mut self, entry: &Entry, at_ms: u64) {
        match entry {
            Entry::Allocate { account, tokens } if account != MESH_ACCOUNT => {
                self.entry(account, at_ms).undo_moved_in(*tokens);
                self.entry(MESH_ACCOUNT, at_ms).undo_moved_out(*tokens);
                self.recount();
                self.accounts.retain(|_, account| !account.is_empty());
            }
            Entry::Charge {
                account,
                consumer,
                tokens,
            } => self.amend(account, at_ms, |account| account.refund(consumer, *tokens)),
            Entry::Refund {
                charged,
                charged_ms,
            } => self.amend(&charged.account, *charged_ms, |account| {
                account.charge(&charged.consumer, charged.tokens, CONSUMERS_MAX);
            }),
            Entry::Reserve(reserved) => {
                let reserved = reserved.clone();
                self.replay(&Entry::Settle { reserved, used: 0 }, at_ms);
            }
            Entry::Settle { reserved, used } => {
                self.amend(&reserved.account, at_ms, |account| {
                    account.refund(&reserved.consumer, *used)
                });
                self.replay(&Entry::Reserve(reserved.clone()), at_ms);
            }
            Entry::Allocate { .. } | Entry::Spend { .. } => {}
        }
    }

    /// Moves accounts back to the current window, with their usage, after a wrong clock advanced
    /// them. They would otherwise not reset until that future window ends.
    pub fn rewind(&mut self, now_ms: u64) {
        for account in self.accounts.values_mut() {
            account.rewind(now_ms);
        }
    }

    fn check_allocation(&self, name: &str, tokens: u64, now_ms: u64) -> Result<(), Error> {
        let mesh = self.known(MESH_ACCOUNT)?;
        let window = mesh.window;
        if name == MESH_ACCOUNT {
            return Ok(());
        }
        if user_of(name).is_some() {
            self.known(name)?;
        }
        mesh.check(MESH_ACCOUNT, tokens, now_ms)?;
        match self.accounts.get(name) {
            Some(account) if account.window != window => Err(Error::OtherWindow {
                account: name.to_owned(),
                window: account.window.name(),
            }),
            _ => Ok(()),
        }
    }

    fn known(&self, name: &str) -> Result<&Account, Error> {
        self.accounts.get(name).ok_or_else(|| Error::NoAccount {
            account: name.to_owned(),
        })
    }

    /// Returns the account, creating it with the mesh's window if it is missing.
    fn entry(&mut self, name: &str, at_ms: u64) -> &mut Account {
        let window = self
            .accounts
            .get(MESH_ACCOUNT)
            .map_or_else(Window::default, |mesh| mesh.window);
        let account = self
            .accounts
            .entry(name.to_owned())
            .or_insert_with(|| Account::new(window));
        account.roll(at_ms);
        account
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_ports::Reservation;
    use proptest::prelude::*;

    const DAY_MS: u64 = 86_400_000;

    fn ledger(tokens: u64) -> Ledger {
        let mut ledger = Ledger::default();
        let mesh = Budget {
            terms: Default::default(),
            account: MESH_ACCOUNT.into(),
            tokens,
            window: Window::Day,
        };
        ledger.configure(&[mesh], 0);
        ledger
    }

    #[test]
    fn model_rows_follow_allocations_and_end_with_the_window() {
        let mut ledger = ledger(100);
        let allocation = Entry::Allocate {
            account: "ada".into(),
            tokens: 50,
        };
        ledger.apply(allocation, 0).unwrap();
        let call = ModelUsage {
            caller: "ada".into(),
            calls: 1,
            output_tokens: 7,
            cost_micros: 3,
            ..ModelUsage::default()
        };
        ledger.count_model_call("ada", &call, 0);
        let rows = |name: &str, now_ms: u64| {
            let account = ledger.account(name, now_ms).unwrap();
            account.models.as_slice().to_vec()
        };
        let source = rows(MESH_ACCOUNT, 0).remove(0);
        assert_eq!(
            (source.caller.as_str(), source.tokens(), source.cost_micros),
            ("(allocated)", 0, 3)
        );
        assert_eq!(rows("ada", 0), [call]);
        assert!(rows("ada", DAY_MS).is_empty());
    }

    #[test]
    fn todays_usage_ends_with_the_day_whatever_the_window() {
        let charge = |tokens| Entry::Charge {
            account: MESH_ACCOUNT.into(),
            consumer: "ada".into(),
            tokens,
        };
        for window in [Window::Hour, Window::Day, Window::Month] {
            let mut ledger = ledger(100);
            ledger.apply(charge(1), 0).unwrap();
            let changed = Budget {
                terms: Terms::default(),
                account: MESH_ACCOUNT.into(),
                tokens: 100,
                window,
            };
            ledger.configure(&[changed], 0);
            let today = |ledger: &Ledger, now_ms| {
                let account = ledger.account(MESH_ACCOUNT, now_ms).unwrap();
                account.consumers_today().values().sum::<u64>()
            };
            ledger.apply(charge(2), DAY_MS / 2).unwrap();
            assert_eq!([DAY_MS - 1, DAY_MS].map(|at| today(&ledger, at)), [3, 0]);
            ledger.apply(charge(4), DAY_MS).unwrap();
            ledger.undo(&charge(2), DAY_MS / 2);
            assert_eq!(today(&ledger, DAY_MS), 4, "{window:?}");
        }
    }

    fn reserve(tokens: u64) -> Reservation {
        Reservation {
            cost_micros: 0,
            namespace: None,
            user_accounts: Vec::new(),
            account: MESH_ACCOUNT.into(),
            consumer: "ada".into(),
            tokens,
        }
    }

    #[test]
    fn a_refusal_reports_the_available_tokens() {
        let mut ledger = ledger(100);
        ledger.apply(Entry::Reserve(reserve(60)), 0).unwrap();
        let error = ledger.apply(Entry::Reserve(reserve(60)), 0).unwrap_err();
        assert_eq!(
            error,
            Error::Insufficient {
                account: "mesh".into(),
                asked: 60,
                available: 40
            }
        );
    }

    #[test]
    fn a_settlement_refunds_what_was_not_used() {
        let mut ledger = ledger(100);
        ledger.apply(Entry::Reserve(reserve(60)), 0).unwrap();
        ledger
            .apply(
                Entry::Settle {
                    reserved: reserve(60),
                    used: 10,
                },
                0,
            )
            .unwrap();
        let mesh = ledger.account("mesh", 0).unwrap();
        assert_eq!((mesh.spent, mesh.reserved, mesh.free()), (10, 0, 90));
        assert_eq!(
            ledger.top_consumers(&["mesh".into()], 5, 0),
            [("ada".to_owned(), 10)]
        );
    }

    #[test]
    fn an_allocation_moves_and_never_makes_tokens() {
        let mut ledger = ledger(100);
        let give = Entry::Allocate {
            account: "translation".into(),
            tokens: 30,
        };
        ledger.apply(give, 0).unwrap();
        assert_eq!(ledger.account("mesh", 0).unwrap().allocated(), 70);
        assert_eq!(ledger.account("translation", 0).unwrap().free(), 30);
        let more = Entry::Allocate {
            account: "translation".into(),
            tokens: 71,
        };
        assert_eq!(
            ledger.apply(more, 0).unwrap_err().code(),
            "insufficient-tokens"
        );
    }

    #[test]
    fn a_new_day_resets_usage_but_keeps_reservations() {
        let mut ledger = ledger(100);
        ledger.apply(Entry::Reserve(reserve(60)), 0).unwrap();
        ledger
            .apply(
                Entry::Settle {
                    reserved: reserve(60),
                    used: 50,
                },
                0,
            )
            .unwrap();
        ledger.apply(Entry::Reserve(reserve(20)), 0).unwrap();
        let mesh = ledger.account("mesh", DAY_MS).unwrap();
        assert_eq!((mesh.spent, mesh.reserved, mesh.free()), (0, 20, 80));
        assert!(ledger.top_consumers(&["mesh".into()], 5, DAY_MS).is_empty());
    }

    #[test]
    fn a_budget_cut_below_what_is_spent_leaves_nothing_free() {
        let mut ledger = ledger(100);
        ledger.apply(Entry::Reserve(reserve(80)), 0).unwrap();
        let cut = Budget {
            terms: Default::default(),
            account: "mesh".into(),
            tokens: 50,
            window: Window::Day,
        };
        ledger.configure(&[cut], 0);
        assert_eq!(ledger.account("mesh", 0).unwrap().free(), 0);
    }

    fn budget(account: &str, tokens: u64, window: Window) -> Budget {
        Budget {
            terms: Default::default(),
            account: account.into(),
            tokens,
            window,
        }
    }

    #[test]
    fn tokens_do_not_move_between_windows_of_another_length() {
        let mut ledger = Ledger::default();
        let mesh = budget(MESH_ACCOUNT, 100, Window::Day);
        ledger.configure(&[mesh, budget("hourly", 5, Window::Hour)], 0);
        let give = Entry::Allocate {
            account: "hourly".into(),
            tokens: 1,
        };
        assert_eq!(ledger.apply(give, 0).unwrap_err().code(), "other-window");
    }

    #[test]
    fn undoing_an_allocation_removes_the_account_that_it_created() {
        let mut ledger = ledger(100);
        let before = ledger.clone();
        let give = Entry::Allocate {
            account: "ada".into(),
            tokens: 30,
        };
        let done = ledger.apply(give, 0).unwrap();
        let ada = kgents_ports::principal::Principal::parse("spiffe://x/users/ada", "x").unwrap();
        assert_eq!(ledger.payer(&ada), "ada");
        ledger.undo(&done, 0);
        assert_eq!(ledger.payer(&ada), MESH_ACCOUNT);
        assert_eq!(ledger, before);
    }

    #[test]
    fn a_charge_is_undone_only_in_the_window_it_fell_into() {
        let mut ledger = ledger(100);
        let charge = |tokens| Entry::Charge {
            account: "mesh".into(),
            consumer: "ada".into(),
            tokens,
        };
        let old = ledger.apply(charge(40), 0).unwrap();
        ledger.apply(charge(10), DAY_MS).unwrap();
        ledger.undo(&old, 0);
        assert_eq!(ledger.account("mesh", DAY_MS).unwrap().spent, 10);
        ledger.undo(&charge(10), DAY_MS);
        assert_eq!(ledger.account("mesh", DAY_MS).unwrap().free(), 100);
    }

    #[test]
    fn a_budget_may_change_the_length_of_its_window_either_way() {
        let mut ledger = ledger(100);
        let now = 20_000 * DAY_MS;
        ledger.apply(Entry::Reserve(reserve(10)), now).unwrap();
        for window in [Window::Hour, Window::Day, Window::Hour] {
            ledger.configure(&[budget("mesh", 100, window)], now);
            let charge = Entry::Charge {
                account: "mesh".into(),
                consumer: "ada".into(),
                tokens: 10,
            };
            ledger.apply(charge, now).unwrap();
        }
        let mesh = ledger.account("mesh", now).unwrap();
        assert_eq!((mesh.spent, mesh.reserved), (30, 10));
        let next = ledger.account("mesh", now + DAY_MS / 24).unwrap();
        assert_eq!((next.spent, next.reserved), (0, 10));
    }

    #[test]
    fn setting_the_clock_back_frees_no_tokens() {
        let mut ledger = ledger(100);
        let charge = |tokens| Entry::Charge {
            account: "mesh".into(),
            consumer: "ada".into(),
            tokens,
        };
        ledger.apply(charge(60), 2 * DAY_MS).unwrap();
        ledger.apply(charge(40), DAY_MS).unwrap();
        assert_eq!(
            ledger.apply(charge(1), DAY_MS).unwrap_err().code(),
            "insufficient-tokens"
        );
    }

    #[test]
    fn a_budget_resets_on_time_after_a_wrong_clock_is_corrected() {
        let spent = |ledger: &Ledger, day| ledger.account("mesh", day * DAY_MS).unwrap().spent;
        let mut ledger = ledger(100);
        let charge = Entry::Charge {
            account: "mesh".into(),
            consumer: "ada".into(),
            tokens: 100,
        };
        ledger.apply(charge, 400 * DAY_MS).unwrap();
        ledger.rewind(2 * DAY_MS);
        // If the clock returns to day 400, that date was correct after all.
        assert_eq!([2, 3, 400].map(|day| spent(&ledger, day)), [100, 0, 100]);
    }

    fn entries() -> impl Strategy<Value = Vec<(Entry, u64)>> {
        let account = prop_oneof!["mesh", "a", "b"];
        let entry = (account, 0u64..200, 0u64..300, 0u8..4).prop_map(|(account, n, used, kind)| {
            let reserved = Reservation {
                cost_micros: 0,
                namespace: None,
                user_accounts: Vec::new(),
                account: account.as_str().into(),
                consumer: "ada".into(),
                tokens: n,
            };
            match kind {
                0 => Entry::Reserve(reserved),
                1 => Entry::Settle { reserved, used },
                2 => Entry::Allocate { account, tokens: n },
                _ => Entry::Charge {
                    account,
                    consumer: "bob".into(),
                    tokens: n,
                },
            }
        });
        proptest::collection::vec((entry, 0u64..3), 0..60)
    }

    proptest! {
        #[test]
        fn tokens_are_conserved_whatever_happens(entries in entries()) {
            let mut ledger = ledger(1_000);
            let mut replayed = ledger.clone();
            let mut now = 0;
            let mut open: Vec<Reservation> = Vec::new();
            for (entry, days) in entries {
                now += days * DAY_MS;
                // Settle only reservations that were granted.
                let entry = match entry {
                    Entry::Settle { used, .. } => match open.pop() {
                        Some(reserved) => Entry::Settle { reserved, used },
                        None => continue,
                    },
                    other => other,
                };
                if let Ok(done) = ledger.apply(entry, now) {
                    replayed.replay(&done, now);
                    if let Entry::Reserve(reservation) = done {
                        open.push(reservation);
                    }
                }
                prop_assert_eq!(&replayed, &ledger);
                let total: u64 = ledger.accounts().map(|(_, a)| a.allocated()).sum();
                prop_assert_eq!(total, 1_000);
            }
        }
    }
}
