//! The default budget of each user who has no account of her own.
//!
//! Her account `users/NAME` is not stored. It is computed from the limit in the terms of the mesh's
//! account, and from four counters in that account. It therefore always has the current limit, and
//! the window of the mesh's account.

use std::collections::BTreeSet;
use std::sync::Arc;

use kgents_ports::principal::{AddressProof, Principal};
use kgents_types::caller::{
    PrincipalKind, USER_ACCOUNT_PREFIX, address_key, address_keys, is_address, is_spiffe_id,
    removal_id, user_account,
};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::hierarchy::Role;
use crate::{Account, CONSUMERS_MAX, Error, Ledger, MESH_ACCOUNT, Terms};

/// The most users with a default budget in one window: about 3 MB of memory. Further ones are refused.
pub const USERS_MAX: usize = 50_000;

/// The limits of each user, in each window of the mesh's account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerUser {
    /// Tokens.
    pub tokens: u64,
    /// Money, in millionths.
    pub cost_micros: Option<u64>,
    /// Whether exceeding a limit is only reported, not enforced.
    pub warn_only: bool,
}

/// One user's tokens and money. The names are short, since each checkpoint repeats them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Usage {
    #[serde(rename = "s")]
    pub spent: (u64, u64),
    #[serde(rename = "r")]
    pub reserved: (u64, u64),
}

/// The user whose default account has this name. No other account has a `/` in its name.
pub fn user_of(account: &str) -> Option<&str> {
    account.strip_prefix(USER_ACCOUNT_PREFIX)
}

impl Account {
    /// A user's usage under the default. Her earlier usage is left out, because `consumers` does not
    /// separate it from that of an agent with the same name.
    fn usage_of(&self, user: &str) -> Usage {
        self.users.get(user).copied().unwrap_or_default()
    }

    fn has_room_for(&self, user: &str, now_ms: u64) -> bool {
        self.users.len() < USERS_MAX || self.users.contains_key(user) || self.resets_at(now_ms)
    }
}

impl Ledger {
    /// Makes `account` pay for the user whom its budget names. An email address is one person,
    /// wherever she logs in.
    pub(super) fn add_payer(&mut self, user: &str, account: &str) {
        let address = is_address(user).then(|| address_key(user));
        for key in [removal_id(user).into_owned()].into_iter().chain(address) {
            self.payers.entry(key).or_insert_with(|| account.to_owned());
        }
    }

    /// The account that pays for a user; `None` for other callers, and if that is the mesh's.
    pub(super) fn user_payer(&self, principal: &Principal) -> Option<SmolStr> {
        let user = (principal.kind() == PrincipalKind::User).then(|| principal.entity())?;
        // Anyone could enter another's unverified address, to spend from her budget.
        let addresses = principal.addresses().iter();
        let mut addresses = addresses.filter(|address| address.proof != AddressProof::Unverified);
        let by_address = addresses.find_map(|address| self.payers.get(&address.key));
        match self.own_account(user).or(by_address.map(String::as_str)) {
            Some(account) => Some(account.into()),
            None => self.per_user().map(|_| user_account(user)),
        }
    }

    /// The account whose budget names a user, or else the operator's account with her name.
    fn own_account<'a>(&'a self, user: &'a str) -> Option<&'a str> {
        let is_named = self.accounts.get(user).is_some_and(|account| {
            account.is_funded() && account.terms.owner.is_none() && user != MESH_ACCOUNT
        });
        let assigned = self.payers.get(&*removal_id(user)).map(String::as_str);
        let by_address = || {
            let is_local = !self.payers.is_empty() && !is_spiffe_id(user);
            let keys = is_local.then(|| address_keys(user))?;
            keys.iter()
                .find_map(|key| self.payers.get(key).map(String::as_str))
        };
        assigned.or_else(by_address).or(is_named.then_some(user))
    }

    /// Starts each of the `added` accounts with what its user has spent under the default, so that a
    /// new budget frees nothing. A shorter window than the mesh's cannot tell its part, and starts unused.
    pub(super) fn carry_default_usage(&mut self, added: &BTreeSet<&str>, now_ms: u64) {
        let mesh = self.per_user().map(|(mesh, _)| mesh);
        let Some(mesh) = mesh.filter(|mesh| !added.is_empty() && !mesh.resets_at(now_ms)) else {
            return;
        };
        let window = mesh.window;
        let users = Arc::clone(&mesh.users);
        for (user, usage) in users.iter() {
            let Some(name) = self.own_account(user).and_then(|name| added.get(name)) else {
                continue;
            };
            let account = self.entry(name, now_ms);
            if !account.window.is_shorter_than(window) {
                let (tokens, cost_micros) = usage.spent;
                account.charge(user, tokens, CONSUMERS_MAX);
                account.cost_spent = account.cost_spent.saturating_add(cost_micros);
            }
        }
    }

    fn per_user(&self) -> Option<(&Account, PerUser)> {
        let mesh = self.accounts.get(MESH_ACCOUNT)?;
        Some((mesh, mesh.terms.per_user?))
    }

    /// The default account with this name, as stored and without its consumers and model calls.
    pub(super) fn user_limit(&self, name: &str) -> Option<Account> {
        let user = user_of(name)?;
        let (mesh, limit) = self.per_user()?;
        let mut account = mesh.part(mesh.usage_of(user));
        account.grant(Some(limit.tokens));
        account.terms = Terms {
            parent: Some(MESH_ACCOUNT.to_owned()),
            cost_micros: limit.cost_micros,
            warn_only: limit.warn_only,
            ..account.terms
        };
        Some(account)
    }

    /// The whole default account with this name, as stored.
    pub(super) fn user_account(&self, name: &str) -> Option<Account> {
        let user = user_of(name)?;
        let mut account = self.user_limit(name)?;
        let mesh = self.accounts.get(MESH_ACCOUNT)?;
        // Otherwise the rows under her name have calls that this account did not pay for.
        if mesh.consumers.get(user) == Some(&account.spent) {
            account.models = mesh.models.of_caller(user).cloned().collect();
        }
        account.consumers.insert(user.to_owned(), account.spent);
        Some(account)
    }

    /// Fails if `name` is the default account of a user for whom there is no room.
    pub(super) fn check_room(&self, name: &str, now_ms: u64) -> Result<(), Error> {
        match user_of(name).zip(self.per_user()) {
            Some((user, (mesh, _))) if !mesh.has_room_for(user, now_ms) => {
                Err(Error::TooManyUsers {
                    account: name.to_owned(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Applies `change` to a user's counters, before the mesh's account gets the same change.
    pub(super) fn update_user(
        &mut self,
        user: &str,
        at_ms: u64,
        change: impl Fn(&mut Account, Role),
    ) {
        let mesh = self.entry(MESH_ACCOUNT, at_ms);
        if !mesh.has_room_for(user, at_ms) {
            return;
        }
        let mut account = mesh.part(mesh.usage_of(user));
        change(&mut account, Role::Own);
        let usage = Usage {
            spent: (account.spent, account.cost_spent),
            reserved: (account.reserved, account.cost_reserved),
        };
        if mesh.users.get(user) != Some(&usage) {
            Arc::make_mut(&mut mesh.users).insert(user.into(), usage);
        }
    }

    /// Each user who has called under the default in this window, with the [`used_share`](crate::used_share)
    /// of her limits.
    pub fn default_users(&self, now_ms: u64) -> Vec<(&str, f64)> {
        let Some((mesh, limit)) = self.per_user().filter(|(mesh, _)| !mesh.resets_at(now_ms))
        else {
            return Vec::new();
        };
        let users = mesh.users.keys().map(SmolStr::as_str);
        users
            .filter(|user| self.own_account(user).is_none())
            .map(|user| {
                let spent = mesh.usage_of(user).spent;
                let limits = (limit.tokens, limit.cost_micros);
                (user, crate::used_share(spent, limits))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
