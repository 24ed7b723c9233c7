//! Reports each budget account's usage, burn rate and forecast, and raises the alerts about them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kgents_budget::{Account, Forecast, Ledger, MESH_ACCOUNT, Window, user_of};
use kgents_engine::deciders::agents::alerting::Budget;
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_status::{AlertName, Burn, Tokens};
use kgents_types::Failure;
use kgents_types::admin::queries::BudgetQuery;
use kgents_types::caller::{CallerId, PrincipalKind, display_account, user_account};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::monitor::Handles;
use crate::monitor::alerts::Condition;
use crate::monitor::breakdown::Breakdown;

const CONSUMERS_MAX: usize = 5;
/// The most default accounts in a list: about 300 kB.
const USERS_LISTED_MAX: usize = 500;

/// An account in its current window, with its descendants. Amounts are tokens unless they are costs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BudgetView {
    /// Its name.
    pub account: String,
    /// The nearest account that counts its tokens too.
    pub parent: Option<String>,
    /// The tenant namespace that owns it; absent for the operator's.
    #[serde(default)]
    pub owner: Option<String>,
    /// When its window resets.
    pub window: Window,
    /// The time until the reset.
    pub resets_in_ms: Option<u64>,
    /// Whether its limits are only reported, not enforced.
    pub warn_only: bool,
    /// Its limit.
    pub limit: u64,
    /// Its usage.
    pub used: u64,
    /// Reserved by running calls and by leases.
    pub reserved: u64,
    /// Its cost limit.
    pub cost_limit: Option<f64>,
    /// Its cost so far.
    pub cost_used: f64,
    /// The burn rate over the last 15 minutes; absent just after startup.
    pub burn_per_minute: Option<f64>,
    /// Its projected usage at the end of the day, or of its window if that is sooner.
    pub projected: Option<u64>,
    /// The callers with the highest usage.
    pub top_consumers: Vec<(String, u64)>,
    /// Its usage by caller, model and provider; absent without the right to see its consumers.
    #[serde(default)]
    pub breakdown: Option<Breakdown>,
    /// The larger of the used shares of its two limits. At 1 or more, it is used up.
    #[serde(default)]
    pub used_share: f64,
    /// The start of its window, in milliseconds since the epoch; null if it never resets.
    #[serde(default)]
    pub window_start_ms: Option<u64>,
    /// Null if it never resets, and in the first 5 % of a window.
    #[serde(default)]
    pub forecast: Option<Forecast>,
    /// Whether it is a user's default budget, named `users/NAME`. Those have no burn rate.
    #[serde(default)]
    pub is_default: bool,
    /// The user whom its Budget names, by her name in policies.
    #[serde(default)]
    pub user: Option<String>,
    /// The default budget that it gives each user.
    #[serde(default)]
    pub per_user: Option<PerUserView>,
}

/// The limits of each user who has no budget of her own.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PerUserView {
    /// Her limit in tokens.
    pub limit: u64,
    /// Her cost limit.
    pub cost_limit: Option<f64>,
    /// Whether they are only reported, not enforced.
    pub warn_only: bool,
}

/// The accounts whose balance the caller may read.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct BudgetList {
    /// The funded accounts, and then up to 500 default budgets of users: the fullest, or with `after`
    /// the next ones by name.
    pub budgets: Vec<BudgetView>,
    /// The number of further default budgets.
    #[serde(default)]
    pub unlisted_users: usize,
    /// The currency of each cost, such as `USD`.
    #[serde(default)]
    pub currency: String,
    /// What identity providers put before their users' names, as in the accounts `users/PREFIXNAME`.
    #[serde(default)]
    pub user_prefixes: Vec<String>,
}

pub(crate) struct Budgets {
    handles: Arc<Handles>,
    pub burn: Mutex<Burn>,
}

impl Budgets {
    pub fn new(handles: Arc<Handles>) -> Self {
        Self {
            handles,
            burn: Mutex::default(),
        }
    }

    pub async fn run(&self) {
        loop {
            let now_ms = self.handles.context.now_ms();
            let spent: Vec<_> = self
                .accounts(now_ms)
                .into_iter()
                .map(|(name, account)| (name, account.spent))
                .collect();
            self.burn.lock().sample(now_ms, spent);
            let period = Duration::from_millis(Burn::EVERY_MS);
            self.handles.context.clock().sleep(period).await;
        }
    }

    /// The funded accounts, each with its nearest ancestor as the parent.
    fn accounts(&self, now_ms: u64) -> Vec<(String, Account)> {
        self.handles.journal.ledger(|ledger| {
            let funded = ledger.accounts().filter(|(_, account)| account.is_funded());
            let current = |(name, _): (&str, _)| {
                let mut account = ledger.account(name, now_ms)?;
                account.terms.parent = ledger.ancestors(name).next();
                Some((name.to_owned(), account))
            };
            funded.filter_map(current).collect()
        })
    }

    /// The funded accounts, without their breakdowns.
    pub fn views(&self) -> Vec<BudgetView> {
        let now_ms = self.handles.context.now_ms();
        let view = |(name, account)| self.view(name, account, now_ms);
        self.accounts(now_ms).into_iter().map(view).collect()
    }

    /// Today's usage of all accounts without a parent.
    pub fn today(&self) -> Option<Tokens> {
        let now_ms = self.handles.context.now_ms();
        let accounts = self.accounts(now_ms).into_iter();
        let roots = accounts.filter(|(_, account)| account.terms.parent.is_none());
        let each = roots.map(|(name, account)| {
            let consumers = account.consumers_today();
            let used = consumers
                .values()
                .fold(0, |sum: u64, tokens| sum.saturating_add(*tokens));
            let is_daily = account.window == Window::Day;
            let burn = self.burn.lock();
            let left_ms = Window::Day.remaining_ms(account.terms.time_zone.as_deref(), now_ms);
            let burn_per_minute = burn.per_minute(&name);
            Tokens {
                budget: if is_daily { account.allocated() } else { 0 },
                used,
                used_of_other_budgets: if is_daily { 0 } else { used },
                burn_per_minute,
                projected: burn_per_minute.map(|rate| project(used, rate, left_ms.unwrap_or(0))),
                top_consumers: largest(consumers),
                history: burn.history(&name),
            }
        });
        each.reduce(|mut sum, more| {
            sum.add(more);
            sum
        })
    }

    fn view(&self, name: String, account: Account, now_ms: u64) -> BudgetView {
        let is_default = user_of(&name).is_some();
        let burn_per_minute = self.burn.lock().per_minute(&name).filter(|_| !is_default);
        let resets_in_ms = account.remaining_ms(now_ms);
        let left_ms = Window::Day
            .remaining_ms(account.terms.time_zone.as_deref(), now_ms)
            .into_iter()
            .chain(resets_in_ms)
            .min()
            .unwrap_or(0);
        let limit = account.allocated();
        BudgetView {
            account: name,
            used_share: account.used_share(),
            window_start_ms: account.window_start_ms(now_ms),
            forecast: account.forecast(now_ms),
            is_default,
            user: account.terms.user.clone(),
            per_user: account.terms.per_user.map(|limits| PerUserView {
                limit: limits.tokens,
                cost_limit: limits.cost_micros.map(|micros| micros as f64 / 1e6),
                warn_only: limits.warn_only,
            }),
            parent: account.terms.parent,
            owner: account.terms.owner,
            window: account.window,
            resets_in_ms,
            warn_only: account.terms.warn_only,
            limit,
            used: account.spent,
            reserved: account.reserved,
            cost_limit: account.terms.cost_micros.map(|micros| micros as f64 / 1e6),
            cost_used: account.cost_spent as f64 / 1e6,
            burn_per_minute,
            projected: burn_per_minute.map(|rate| project(account.spent, rate, left_ms)),
            top_consumers: largest(&account.consumers),
            breakdown: None,
        }
    }

    /// The accounts whose balance the caller may read.
    pub fn list(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        query: &BudgetQuery,
    ) -> Result<BudgetList, Failure> {
        let now_ms = self.handles.context.now_ms();
        let accounts = self.accounts(now_ms);
        let asks: Vec<_> = accounts
            .iter()
            .map(|(name, _)| PolicyRequest::new(Action::Balance, Resource::Account(name)))
            .collect();
        let decisions = self
            .handles
            .context
            .exchange
            .evaluate_all(principal, &asks)?;
        interaction.set_decision(decisions.iter().find(|decision| decision.allowed).cloned());
        let readable = accounts
            .into_iter()
            .zip(decisions)
            .filter(|(_, decision)| decision.allowed);
        let mut budgets = Vec::new();
        for ((name, mut account), _) in readable {
            let breakdown = if self.may_see_consumers(principal, &name)? {
                Some(Breakdown::of(&account))
            } else {
                account.consumers.clear();
                None
            };
            budgets.push(BudgetView {
                breakdown,
                ..self.view(name, account, now_ms)
            });
        }
        // A user's default budget shows her part of the mesh's account, as its breakdown does.
        let shows_all = budgets
            .iter()
            .any(|view| view.account == MESH_ACCOUNT && view.breakdown.is_some());
        let after = query.after.as_deref();
        let (users, unlisted_users) = self.defaults(principal, shows_all, after, now_ms);
        budgets.extend(users);
        Ok(BudgetList {
            budgets,
            unlisted_users,
            currency: self.handles.currency.clone(),
            user_prefixes: self.handles.context.user_prefixes.to_vec(),
        })
    }

    /// A page of the default budgets and the number of the others, or else only the caller's own.
    fn defaults(
        &self,
        caller: &Principal,
        shows_all: bool,
        after: Option<&str>,
        now_ms: u64,
    ) -> (Vec<BudgetView>, usize) {
        let ledger = self.ledger();
        let own = ledger.payer(caller);
        let mut users = if shows_all {
            ledger.default_users(now_ms)
        } else {
            Vec::from_iter(user_of(&own).map(|user| (user, 0.0)))
        };
        match after {
            // Shares change between two pages, and names do not.
            Some(after) => {
                let after = user_of(after).unwrap_or(after);
                users.retain(|(user, _)| *user > after);
                users.sort_by_key(|(user, _)| *user);
            }
            None => users.sort_by(|a, b| b.1.total_cmp(&a.1)),
        }
        let views = users.iter().take(USERS_LISTED_MAX).filter_map(|(user, _)| {
            let name = user_account(user).to_string();
            let account = ledger.account(&name, now_ms)?;
            Some(BudgetView {
                breakdown: Some(Breakdown::of(&account)),
                ..self.view(name, account, now_ms)
            })
        });
        (
            views.collect(),
            users.len().saturating_sub(USERS_LISTED_MAX),
        )
    }

    /// A copy of the ledger, so that no call waits for a pass over all users.
    fn ledger(&self) -> Ledger {
        self.handles.journal.ledger(Clone::clone)
    }

    /// The alerts about `views` and the users' default budgets. Their subjects are the accounts.
    pub fn alerts(&self, views: &[BudgetView]) -> Result<[Condition; 3], kgents_engine::Error> {
        let ledger = self.ledger();
        let users = ledger.default_users(self.handles.context.now_ms());
        let funded = views.iter().map(|view| Budget {
            used_share: view.used_share,
            projected: view.projected,
            limit: view.limit,
        });
        let defaults = users.iter().map(|(_, share)| Budget {
            used_share: *share,
            projected: None,
            limit: 0,
        });
        let budgets: Vec<_> = funded.chain(defaults).collect();
        let alerts = self.handles.decider.check_budgets(&budgets)?;
        let account = |index: u32| match (index as usize).checked_sub(views.len()) {
            Some(user) => self.default_account(users.get(user)?.0),
            None => Some(views.get(index as usize)?.account.clone()),
        };
        let alerts = [
            (AlertName::BudgetExceeded, alerts.exceeded),
            (AlertName::BudgetNearLimit, alerts.near_limit),
            (AlertName::BudgetProjectedOver, alerts.projected_over),
        ];
        Ok(alerts.map(|(name, alert)| {
            let accounts: Vec<_> = alert.budgets.into_iter().filter_map(account).collect();
            Condition::about(
                name,
                format!("{}: {}", alert.summary, accounts.len()),
                accounts,
            )
        }))
    }

    /// The name of a default budget for people. That of a removed user stops nobody, and has none.
    fn default_account(&self, user: &str) -> Option<String> {
        let id = CallerId::new(
            self.handles.context.trust_domain(),
            PrincipalKind::User,
            user,
        );
        let removed = &self.handles.api_keys.removed_users;
        let is_removed = id.is_ok_and(|id| removed.removed_ms(id.parts()).is_some());
        (!is_removed).then(|| display_account(&user_account(user)).into_owned())
    }

    /// Whether the caller may see the consumers of every account in the status's totals.
    pub fn may_see_all_consumers(&self, principal: &Principal) -> bool {
        let mut roots = self
            .accounts(self.handles.context.now_ms())
            .into_iter()
            .filter(|(_, account)| account.terms.parent.is_none());
        roots.all(|(name, _)| self.may_see_consumers(principal, &name).unwrap_or(false))
    }

    fn may_see_consumers(&self, principal: &Principal, account: &str) -> Result<bool, Failure> {
        self.handles.context.may(
            principal,
            PolicyRequest::new(Action::TopConsumers, Resource::Account(account)),
        )
    }
}

fn project(used: u64, per_minute: f64, left_ms: u64) -> u64 {
    used.saturating_add((per_minute * left_ms as f64 / 60_000.0) as u64)
}

/// The callers with the highest usage, highest first.
fn largest(consumers: &BTreeMap<String, u64>) -> Vec<(String, u64)> {
    let mut used: Vec<_> = consumers
        .iter()
        .filter(|(_, tokens)| **tokens > 0)
        .collect();
    used.sort_by_key(|(_, tokens)| std::cmp::Reverse(**tokens));
    let first = used.into_iter().take(CONSUMERS_MAX);
    first.map(|(name, used)| (name.clone(), *used)).collect()
}
