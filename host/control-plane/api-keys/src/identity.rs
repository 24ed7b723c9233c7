//! Adds API keys and removed users to an identity port.

use std::sync::Arc;

use kgents_ports::Identity;
use kgents_ports::principal::Principal;
use kgents_types::caller::CallerId;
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
    /// Returns the email addresses in a verified token.
    pub addresses: fn(&str) -> Vec<String>,
    /// Returns the one of those addresses that the issuer has not verified.
    pub unverified_address: fn(&str) -> Option<String>,
}

impl<T> KeyIdentity<T> {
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
        (self.addresses)(token)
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
                    let addresses = &self.keys.addresses;
                    let name = principal.name();
                    addresses.note(name, token, now_ms, self.addresses, self.unverified_address);
                }
                self.check_removals(&principal, token)?;
                Ok(principal)
            }
        }
    }

    fn check_user(&self, user: &Principal) -> Result<(), Failure> {
        self.keys.removed_users.check(user.svid(), || u64::MAX)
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
