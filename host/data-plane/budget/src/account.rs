//! One account of the ledger.

use super::hierarchy::Role;
use super::{Error, Terms, Window};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Callers beyond the limit are counted together under this name.
const OTHERS: &str = "(others)";

/// Tokens of one account, in its current window. What was moved here or from
/// here is a share of every window from then on, like a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// How long a window is.
    pub window: Window,
    /// Number of the current window.
    window_number: u64,
    /// What the operator grants in each window; `None` when no budget names the
    /// account, and it is there only for what was moved to it.
    granted: Option<u64>,
    /// What others moved here.
    pub(super) moved_in: u64,
    /// What was moved from here.
    moved_out: u64,
    /// Used in this window.
    pub spent: u64,
    /// Set aside for interactions under way.
    pub reserved: u64,
    /// Used in this window, by caller.
    pub consumers: BTreeMap<String, u64>,
    /// The rest of its budget.
    #[serde(default)]
    pub terms: Terms,
    /// Money used in this window, in millionths.
    #[serde(default)]
    pub cost_spent: u64,
    /// Money set aside, in millionths.
    #[serde(default)]
    pub cost_reserved: u64,
    /// The tokens and money of `reserved` and `cost_reserved` that descendants hold.
    #[serde(default)]
    pub(super) below: (u64, u64),
    /// Allocations to descendants that raise this limit, since their use counts here.
    #[serde(default)]
    pub(super) moved_below: u64,
}

impl Account {
    /// An empty account. Its window is the first there is; the first entry
    /// brings it to the one that entry falls into.
    pub(super) fn new(window: Window) -> Self {
        Self {
            window,
            window_number: 0,
            granted: None,
            moved_in: 0,
            moved_out: 0,
            spent: 0,
            reserved: 0,
            consumers: BTreeMap::new(),
            terms: Terms::default(),
            cost_spent: 0,
            cost_reserved: 0,
            below: (0, 0),
            moved_below: 0,
        }
    }

    /// Its limit in each window.
    pub fn allocated(&self) -> u64 {
        let granted = self.granted.unwrap_or(0);
        granted
            .saturating_add(self.moved_in)
            .saturating_add(self.moved_below)
            .saturating_sub(self.moved_out)
    }

    /// What nobody has used or set aside.
    pub fn free(&self) -> u64 {
        self.free_beside(self.spent)
    }

    /// Whether more is spent and reserved than its budget allows, as after a cut or an overrun.
    pub fn is_overdrawn(&self) -> bool {
        self.spent.saturating_add(self.reserved) > self.allocated()
    }

    /// The number of the window that `now_ms` falls into.
    pub(super) fn window_at(&self, now_ms: u64) -> u64 {
        self.window.number(self.terms.time_zone.as_deref(), now_ms)
    }

    /// Milliseconds until it resets; `None` if it never does.
    pub fn remaining_ms(&self, now_ms: u64) -> Option<u64> {
        self.window
            .remaining_ms(self.terms.time_zone.as_deref(), now_ms)
    }

    /// Whether a budget names it.
    pub(super) const fn is_granted(&self) -> bool {
        self.granted.is_some()
    }

    /// Whether a budget names it, or tokens were moved to it.
    pub const fn is_funded(&self) -> bool {
        self.granted.is_some() || self.moved_in > 0
    }

    /// The money that is free then, in millionths; `None` without a limit.
    pub(super) fn cost_free_at(&self, now_ms: u64) -> Option<u64> {
        let limit = self.terms.cost_micros?;
        let spent = if self.window_at(now_ms) > self.window_number {
            0
        } else {
            self.cost_spent
        };
        Some(
            limit
                .saturating_sub(spent)
                .saturating_sub(self.cost_reserved),
        )
    }

    /// The tokens that are free then.
    pub(super) fn free_at(&self, now_ms: u64) -> u64 {
        self.free_beside(self.spent_at(now_ms))
    }

    fn free_beside(&self, spent: u64) -> u64 {
        self.allocated()
            .saturating_sub(spent)
            .saturating_sub(self.reserved)
    }

    /// What is used of the window that is current then: a question changes
    /// nothing, not even the window.
    fn spent_at(&self, now_ms: u64) -> u64 {
        if self.window_at(now_ms) > self.window_number {
            0
        } else {
            self.spent
        }
    }

    pub(super) const fn grant(&mut self, tokens: Option<u64>) {
        self.granted = tokens;
    }

    /// Counts in windows of another length from now on. What was spent in the
    /// old window counts in the one that is now current: never too generous.
    pub(super) fn count_by(&mut self, window: Window, terms: Terms, now_ms: u64) {
        let is_other = (self.window, &self.terms.time_zone) != (window, &terms.time_zone);
        (self.window, self.terms) = (window, terms);
        if is_other {
            self.window_number = self.window_at(now_ms);
        }
    }

    /// Starts a new window when its time has come. A clock that went back
    /// changes nothing.
    pub(super) fn roll(&mut self, now_ms: u64) {
        let number = self.window_at(now_ms);
        if number > self.window_number {
            self.window_number = number;
            (self.spent, self.cost_spent) = (0, 0);
            self.consumers.clear();
        }
    }

    /// Fails unless this many are free then.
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

    /// Adds or removes a reservation of tokens and money, its own or a descendant's.
    pub(super) fn hold(
        &mut self,
        change: fn(u64, u64) -> u64,
        (tokens, cost): (u64, u64),
        role: Role,
    ) {
        let tokens = if role.counts_tokens() { tokens } else { 0 };
        (self.reserved, self.cost_reserved) = (
            change(self.reserved, tokens),
            change(self.cost_reserved, cost),
        );
        if role != Role::Own {
            self.below = (change(self.below.0, tokens), change(self.below.1, cost));
        }
    }

    pub(super) fn charge(&mut self, consumer: &str, tokens: u64, consumers_max: usize) {
        self.spent = self.spent.saturating_add(tokens);
        let known = self.consumers.contains_key(consumer) || self.consumers.len() < consumers_max;
        let name = if known { consumer } else { OTHERS };
        let used = self.consumers.entry(name.to_owned()).or_default();
        *used = used.saturating_add(tokens);
    }

    /// Takes a charge back, where it is still counted.
    pub(super) fn refund(&mut self, consumer: &str, tokens: u64) {
        self.spent = self.spent.saturating_sub(tokens);
        let known = self.consumers.contains_key(consumer);
        let name = if known { consumer } else { OTHERS };
        if let Some(used) = self.consumers.get_mut(name) {
            *used = used.saturating_sub(tokens);
        }
    }

    /// Number of the current window, to tell whether it is still the same.
    pub(super) const fn window_number(&self) -> u64 {
        self.window_number
    }

    pub(super) const fn take_in(&mut self, tokens: u64) {
        self.moved_in = self.moved_in.saturating_add(tokens);
    }

    pub(super) const fn give_back(&mut self, tokens: u64) {
        self.moved_in = self.moved_in.saturating_sub(tokens);
    }

    pub(super) const fn give_out(&mut self, tokens: u64) {
        self.moved_out = self.moved_out.saturating_add(tokens);
    }

    pub(super) const fn take_back(&mut self, tokens: u64) {
        self.moved_out = self.moved_out.saturating_sub(tokens);
    }

    /// Whether nothing would be lost without it.
    pub(super) fn is_void(&self) -> bool {
        self.granted.is_none()
            && self.moved_in == 0
            && self.moved_out == 0
            && self.spent == 0
            && self.reserved == 0
            && self.cost_spent == 0
    }
}
