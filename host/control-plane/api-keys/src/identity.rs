//! Adds API keys and removed users to an identity port.

use std::cell::LazyCell;
use std::sync::Arc;

use kgents_ports::Identity;
use kgents_ports::principal::Principal;
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::login::IssuerAccount;
use kgents_types::{Failure, Payload};

use crate::key::KEY_PREFIX;
use crate::keys::ApiKeys;

/// An identity port that verifies API keys, and passes other tokens on.
pub struct KeyIdentity<T> {
    /// Verifies API keys.
    pub keys: Arc<ApiKeys>,
    /// Verifies all other tokens.
    pub tokens: T,
    /// Returns when a verified token was issued, in milliseconds since the epoch.
    pub issued_ms: fn(&str) -> u64,
    /// Reads the account in a verified token of the issuer.
    pub account: ReadAccount,
}

type ReadAccount = Box<dyn Fn(&str) -> IssuerAccount + Send + Sync>;

impl<T> KeyIdentity<T> {
    /// Refuses the issuer's user if she is removed, or her name is another account's. Notes her name
    /// and her addresses.
    fn admit(&self, user: &Principal, token: &str, now_ms: u64) -> Result<(), Failure> {
        let ApiKeys {
            addresses,
            login_names,
            removed_users,
            ..
        } = &*self.keys;
        let name = user.name();
        let account = LazyCell::new(|| (self.account)(token));
        let is_new_token = !login_names.has_accepted(token);
        if is_new_token {
            login_names.check(name, &account)?;
        }
        let admitted = self.check_removals(user, token);
        // A refused token must leave nothing under a name that can pass to another person.
        if admitted.is_ok() || !account.has_reusable_name {
            let is_removed = |other: &CallerId| removed_users.removed_ms(other.parts()).is_some();
            addresses.note(name, token, now_ms, || &*account, is_removed);
        }
        admitted?;
        if is_new_token {
            login_names.accept(name, &account, token)?;
        }
        Ok(())
    }

    /// An administrator knows a person by her address, and her issuer may name her by a number.
    fn check_removals(&self, principal: &Principal, token: &str) -> Result<(), Failure> {
        let removed = &self.keys.removed_users;
        let issued_ms = || (self.issued_ms)(token);
        removed.check(principal.svid(), issued_ms)?;
        if !principal.has_oauth_token() || removed.is_empty() {
            return Ok(());
        }
        let domain = principal.trust_domain();
        let prefix = self.keys.prefix_of(principal);
        (self.account)(token)
            .addresses
            .iter()
            // An address that is too long for an ID cannot have been removed.
            .filter_map(|address| CallerId::external_user(domain, prefix, address).ok())
            .try_for_each(|user| removed.check(user.as_str(), issued_ms))
    }
}

impl<T: Identity> Identity for KeyIdentity<T> {
    fn identify(&self, token: Option<&str>, now_ms: u64) -> Result<Principal, Failure> {
        match token {
            Some(key) if key.starts_with(KEY_PREFIX) => self.keys.verify(key, now_ms),
            _ => {
                let principal = self.tokens.identify(token, now_ms)?;
                let token = token.unwrap_or_default();
                if principal.has_oauth_token() {
                    self.admit(&principal, token, now_ms)?;
                } else {
                    self.check_removals(&principal, token)?;
                    self.check_agent(&principal)?;
                }
                Ok(self.keys.with_addresses(principal))
            }
        }
    }

    fn check_user(&self, user: &Principal) -> Result<(), Failure> {
        self.keys.removed_users.check(user.svid(), || u64::MAX)
    }

    fn check_agent(&self, caller: &Principal) -> Result<(), Failure> {
        match caller.kind() {
            PrincipalKind::Agent => self.keys.check_agent(caller.svid()),
            _ => Ok(()),
        }
    }

    fn removed_users(&self, since_ms: u64) -> Vec<(String, u64)> {
        self.keys.removed_users.since(since_ms)
    }

    fn check_api_key(&self, id: &str, now_ms: u64) -> Result<(), Failure> {
        self.keys.check(id, now_ms)
    }

    fn key_set(&self) -> Option<Payload> {
        self.tokens.key_set()
    }
}
