//! One account of the ledger.

use super::hierarchy::Role;
use super::today::{self, Today};
use super::users::Usage;
use super::{Error, ModelRows, Terms, Window};
use kgents_ports::Reservation;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One account's balance in its current window. A transfer changes the limit of every later
/// window too, like a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The length of a window.
    pub window: Window,
    /// Number of the current window.
    window_number: u64,
    /// The window from which [`Self::rewind`] moved the usage. Reaching it again resets nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rewound_from: Option<u64>,
    /// The tokens granted per window; `None` if the account has no budget and holds only transfers.
    pub(super) granted: Option<u64>,
    /// Tokens per window transferred to this account.
    pub(super) moved_in: u64,
    /// Tokens per window transferred from this account.
    moved_out: u64,
    /// Used in this window.
    pub spent: u64,
    /// Reserved for calls in flight.
    pub reserved: u64,
    /// Used in this window, by caller.
    pub consumers: BTreeMap<String, u64>,
    /// Used today, unless its window is a day.
    #[serde(default, skip_serializing_if = "Today::is_unused")]
    today: Today,
    /// The model calls of this window.
    #[serde(default, skip_serializing_if = "ModelRows::is_empty")]
    pub models: ModelRows,
    /// The optional parts of its budget.
    #[serde(default)]
    pub terms: Terms,
    /// Money used in this window, in millionths.
    #[serde(default)]
    pub cost_spent: u64,
    /// Money reserved, in millionths.
    #[serde(default)]
    pub cost_reserved: u64,
    /// The parts of `reserved` and `cost_reserved` that are held by descendants.
    #[serde(default)]
    pub(super) below: (u64, u64),
    /// The parts of `reserved` and `cost_reserved` that agents hold for a user of this account.
    #[serde(default)]
    pub(super) delegated: (u64, u64),
    /// Allocations to descendants. They raise this account's limit, because their usage counts
    /// here.
    #[serde(default)]
    pub(super) moved_below: u64,
    /// The users with a default budget in this window. Copied on write.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) users: Arc<BTreeMap<SmolStr, Usage>>,
}

impl Account {
    /// An empty account in window 0. The first entry advances it to the current window.
    pub(super) fn new(window: Window) -> Self {
        Self {
            window,
            window_number: 0,
            rewound_from: None,
            granted: None,
            moved_in: 0,
            moved_out: 0,
            spent: 0,
            reserved: 0,
            consumers: BTreeMap::new(),
            today: Today::default(),
            models: ModelRows::default(),
            terms: Terms::default(),
            cost_spent: 0,
            cost_reserved: 0,
            below: (0, 0),
            delegated: (0, 0),
            moved_below: 0,
            users: Arc::default(),
        }
    }

    /// An account in the same window, with this usage and no budget.
    pub(super) fn part(&self, usage: Usage) -> Self {
        let mut part = Self::new(self.window);
        part.window_number = self.window_number;
        part.rewound_from = self.rewound_from;
        part.terms.time_zone.clone_from(&self.terms.time_zone);
        (part.spent, part.cost_spent) = usage.spent;
        (part.reserved, part.cost_reserved) = usage.reserved;
        part
    }

    /// Its limit in each window.
    pub fn allocated(&self) -> u64 {
        let granted = self.granted.unwrap_or(0);
        granted
            .saturating_add(self.moved_in)
            .saturating_add(self.moved_below)
            .saturating_sub(self.moved_out)
    }

    /// The tokens that are neither spent nor reserved.
    pub fn free(&self) -> u64 {
        self.free_after(self.spent)
    }

    /// Whether spent and reserved tokens exceed the budget, as after a budget cut or an overrun.
    pub fn is_overdrawn(&self) -> bool {
        self.spent.saturating_add(self.reserved) > self.allocated()
    }

    /// The number of the window that `now_ms` falls into.
    pub(super) fn window_at(&self, now_ms: u64) -> u64 {
        self.window.number(self.terms.time_zone.as_deref(), now_ms)
    }

    fn day_at(&self, now_ms: u64) -> u64 {
        Window::Day.number(self.terms.time_zone.as_deref(), now_ms)
    }

    /// The tokens used today by each caller, whatever its window.
    pub fn consumers_today(&self) -> &BTreeMap<String, u64> {
        match self.window {
            Window::Day => &self.consumers,
            _ => &self.today.consumers,
        }
    }

    /// Milliseconds until it resets; `None` if it never does.
    pub fn remaining_ms(&self, now_ms: u64) -> Option<u64> {
        self.window
            .remaining_ms(self.terms.time_zone.as_deref(), now_ms)
    }

    /// Whether the account has a configured budget.
    pub(super) const fn is_granted(&self) -> bool {
        self.granted.is_some()
    }

    /// Whether the account has a configured budget or has received a transfer.
    pub const fn is_funded(&self) -> bool {
        self.granted.is_some() || self.moved_in > 0
    }

    /// The money that is free at `now_ms`, in millionths; `None` without a limit.
    pub(super) fn cost_free_at(&self, now_ms: u64) -> Option<u64> {
        Some(
            self.cost_unspent_at(now_ms)?
                .saturating_sub(self.cost_reserved),
        )
    }

    /// The money that is free or only reserved at `now_ms`.
    pub(super) fn cost_unspent_at(&self, now_ms: u64) -> Option<u64> {
        let limit = self.terms.cost_micros?;
        let spent = if self.resets_at(now_ms) {
            0
        } else {
            self.cost_spent
        };
        Some(limit.saturating_sub(spent))
    }

    /// The tokens that are free at `now_ms`.
    pub(super) fn free_at(&self, now_ms: u64) -> u64 {
        self.free_after(self.spent_at(now_ms))
    }

    fn free_after(&self, spent: u64) -> u64 {
        self.allocated()
            .saturating_sub(spent)
            .saturating_sub(self.reserved)
    }

    /// The tokens spent in the window that contains `now_ms`, without advancing the window.
    pub(super) fn spent_at(&self, now_ms: u64) -> u64 {
        if self.resets_at(now_ms) {
            0
        } else {
            self.spent
        }
    }

    pub(super) const fn grant(&mut self, tokens: Option<u64>) {
        self.granted = tokens;
    }

    /// Sets the window and the terms. Usage carries over into a changed window, so the change never
    /// frees tokens.
    pub(super) fn set_window(&mut self, window: Window, terms: Terms, now_ms: u64) {
        let is_other = (self.window, &self.terms.time_zone) != (window, &terms.time_zone);
        if self.window == Window::Day && window != Window::Day {
            self.today.number = self.window_number;
            self.today.consumers = self.consumers.clone();
        }
        self.window = window;
        self.terms = terms;
        if is_other {
            self.window_number = self.window_at(now_ms);
        }
    }

    /// Advances to the window that contains `now_ms`. It never moves backwards.
    pub(super) fn roll(&mut self, now_ms: u64) {
        if self.window != Window::Day {
            self.today.roll(self.day_at(now_ms));
        }
        let number = self.window_at(now_ms);
        if number > self.window_number {
            self.window_number = number;
            if self.rewound_from.take() != Some(number) {
                self.spent = 0;
                self.cost_spent = 0;
                self.consumers.clear();
                self.models = ModelRows::default();
                Arc::make_mut(&mut self.users).retain(|_, usage| {
                    usage.spent = (0, 0);
                    usage.reserved != (0, 0)
                });
            }
        }
    }

    /// Carries the usage of a future window into the one that contains `now_ms`.
    pub(super) fn rewind(&mut self, now_ms: u64) {
        self.today.number = self.today.number.min(self.day_at(now_ms));
        let number = self.window_at(now_ms);
        if number < self.window_number {
            self.rewound_from.get_or_insert(self.window_number);
            self.window_number = number;
        }
    }

    /// Whether [`Self::roll`] would reset the usage.
    pub(super) fn resets_at(&self, now_ms: u64) -> bool {
        let number = self.window_at(now_ms);
        number > self.window_number && self.rewound_from != Some(number)
    }

    /// Fails unless `tokens` are free at `now_ms`.
    pub(super) fn check(&self, name: &str, tokens: u64, now_ms: u64) -> Result<(), Error> {
        let available = self.free_at(now_ms);
        if available >= tokens {
            return Ok(());
        }
        Err(Error::Insufficient {
            account: name.to_owned(),
            asked: tokens,
            available,
        })
    }

    /// Adds or subtracts a reservation of tokens and money, its own or a descendant's.
    pub(super) fn hold(&mut self, change: fn(u64, u64) -> u64, tokens: u64, cost: u64, role: Role) {
        let tokens = if role.counts_tokens() { tokens } else { 0 };
        self.reserved = change(self.reserved, tokens);
        self.cost_reserved = change(self.cost_reserved, cost);
        if role != Role::Own {
            self.below = (change(self.below.0, tokens), change(self.below.1, cost));
        }
    }

    /// Like [`Self::hold`], for a reservation that an agent has made for a user of this account.
    pub(super) fn hold_delegated(&mut self, change: fn(u64, u64) -> u64, held: &Reservation) {
        let (tokens, cost) = self.delegated;
        self.delegated = (change(tokens, held.tokens), change(cost, held.cost_micros));
        self.hold(change, held.tokens, held.cost_micros, Role::Own);
    }

    pub(super) fn charge(&mut self, consumer: &str, tokens: u64, consumers_max: usize) {
        self.spent = self.spent.saturating_add(tokens);
        today::add(&mut self.consumers, consumer, tokens, consumers_max);
        if self.window != Window::Day {
            today::add(&mut self.today.consumers, consumer, tokens, consumers_max);
        }
    }

    /// Reverses a charge in the current window.
    pub(super) fn refund(&mut self, consumer: &str, tokens: u64) {
        self.spent = self.spent.saturating_sub(tokens);
        today::subtract(&mut self.consumers, consumer, tokens);
        today::subtract(&mut self.today.consumers, consumer, tokens);
    }

    /// Corrects a charge from `charged_ms`. One from an earlier day leaves today's usage as it is.
    pub(super) fn amend(&mut self, charged_ms: u64, change: impl Fn(&mut Self)) {
        let is_earlier = self.day_at(charged_ms) < self.today.number;
        let kept = is_earlier.then(|| std::mem::take(&mut self.today));
        change(self);
        if let Some(today) = kept {
            self.today = today;
        }
    }

    /// The number of the current window.
    pub(super) const fn window_number(&self) -> u64 {
        self.window_number
    }

    pub(super) const fn add_moved_in(&mut self, tokens: u64) {
        self.moved_in = self.moved_in.saturating_add(tokens);
    }

    pub(super) const fn undo_moved_in(&mut self, tokens: u64) {
        self.moved_in = self.moved_in.saturating_sub(tokens);
    }

    pub(super) const fn add_moved_out(&mut self, tokens: u64) {
        self.moved_out = self.moved_out.saturating_add(tokens);
    }

    pub(super) const fn undo_moved_out(&mut self, tokens: u64) {
        self.moved_out = self.moved_out.saturating_sub(tokens);
    }

    /// Raises the usage and the transfers to those of the same account in a later ledger, in the same
    /// window.
    pub(super) fn catch_up(&mut self, later: Self) {
        self.moved_in = self.moved_in.max(later.moved_in);
        self.moved_out = self.moved_out.max(later.moved_out);
        if (later.spent, later.cost_spent) > (self.spent, self.cost_spent) {
            self.spent = later.spent;
            self.consumers = later.consumers;
            self.today = later.today;
            self.models = later.models;
        }
        self.cost_spent = self.cost_spent.max(later.cost_spent);
        for (user, Usage { spent, .. }) in later.users.iter() {
            let usage = Arc::make_mut(&mut self.users)
                .entry(user.clone())
                .or_default();
            usage.spent = (usage.spent.0.max(spent.0), usage.spent.1.max(spent.1));
        }
    }

    /// Whether the account holds no state and can be dropped.
    pub(super) fn is_empty(&self) -> bool {
        self.granted.is_none()
            && self.moved_in == 0
            && self.moved_out == 0
            && self.spent == 0
            && self.reserved == 0
            && self.cost_spent == 0
    }
}
