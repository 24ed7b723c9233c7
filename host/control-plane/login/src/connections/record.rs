//! The stored state of one user at one server. Pure. No type with a secret has `Debug`.

use kgents_oauth::{Client, Tokens};
use kgents_upstream::dial::LoginServer;
use serde::{Deserialize, Serialize};

/// The time that a user has for a login.
pub(super) const ATTEMPT_TTL_MS: u64 = 15 * 60 * 1000;
/// The logins that a user can have open at one server, in several tabs.
const ATTEMPTS_MAX: usize = 4;

#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Key {
    /// The server's name.
    pub server: String,
    /// The user's SPIFFE ID.
    pub user: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub key: Key,
    /// The newest first.
    pub attempts: Vec<Attempt>,
    pub grant: Option<Grant>,
}

/// The parts of a card that tokens are bound to. After a change, users connect again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Target {
    pub url: String,
    namespace: Option<String>,
    client_id: Option<String>,
    issuer: Option<String>,
    resource: Option<String>,
    scope: Option<String>,
}

/// The client that a login was made with. Only that client can refresh its tokens.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct BoundClient {
    pub target: Target,
    /// Without a secret that the card names, since the operator may rotate that.
    pub oauth: Client,
    pub scopes: Vec<String>,
    /// When the mesh registered it; `None` for the other kinds of client.
    pub registered_ms: Option<u64>,
}

/// A login that has begun.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub client: BoundClient,
    pub state: String,
    pub verifier: String,
    pub begun_ms: u64,
}

/// A login that has succeeded.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Grant {
    pub client: BoundClient,
    pub connected_ms: u64,
    /// Stays when the user logs in again without disconnecting.
    pub first_connected_ms: u64,
    /// Her groups at the last login at which the policies let her list the server herself.
    pub permitted_groups: Option<Vec<String>>,
    pub access_token: String,
    pub refresh_token: Option<String>,
    issued_ms: u64,
    /// Without one, the token is used until the server rejects it.
    lifetime_ms: Option<u64>,
}

impl Target {
    pub fn of(server: &LoginServer) -> Self {
        Self {
            url: server.url.clone(),
            namespace: server.namespace.clone(),
            client_id: server.settings.client_id.clone(),
            issuer: server.settings.issuer.clone(),
            resource: server.settings.resource.clone(),
            scope: server.settings.scope.clone(),
        }
    }
}

impl Record {
    pub fn empty(key: &Key) -> Self {
        Self {
            key: key.clone(),
            ..Self::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.grant.is_none() && self.attempts.is_empty()
    }

    /// The grant, unless it was for another server of that name.
    pub fn grant_for(&self, server: &LoginServer) -> Option<&Grant> {
        self.grant
            .as_ref()
            .filter(|grant| grant.client.target == Target::of(server))
    }

    pub fn add_attempt(&mut self, attempt: Attempt) {
        self.attempts.insert(0, attempt);
        self.attempts.truncate(ATTEMPTS_MAX);
    }

    /// Removes the attempt with this `state`, and those that can no longer be completed.
    pub fn take_attempt(
        &mut self,
        server: &LoginServer,
        state: &str,
        now_ms: u64,
    ) -> Option<Attempt> {
        self.attempts.retain(|attempt| {
            now_ms.abs_diff(attempt.begun_ms) < ATTEMPT_TTL_MS
                && attempt.client.target == Target::of(server)
        });
        let index = self
            .attempts
            .iter()
            .position(|attempt| attempt.state == state)?;
        Some(self.attempts.remove(index))
    }
}

impl Grant {
    pub fn new(client: BoundClient, tokens: Tokens, now_ms: u64) -> Self {
        Self {
            client,
            connected_ms: now_ms,
            first_connected_ms: now_ms,
            permitted_groups: None,
            access_token: tokens.access_token,
            refresh_token: tokens.refresh_token,
            issued_ms: now_ms,
            lifetime_ms: tokens.lifetime_ms,
        }
    }

    pub fn refreshed(self, mut tokens: Tokens, now_ms: u64) -> Self {
        tokens.refresh_token = tokens.refresh_token.or(self.refresh_token);
        Self {
            connected_ms: self.connected_ms,
            first_connected_ms: self.first_connected_ms,
            permitted_groups: self.permitted_groups,
            ..Self::new(self.client, tokens, now_ms)
        }
    }

    /// Whether three quarters of the access token's lifetime have passed, or all of it if the token
    /// cannot be refreshed.
    pub fn is_due(&self, now_ms: u64) -> bool {
        self.has_lasted(if self.refresh_token.is_some() { 3 } else { 4 }, now_ms)
    }

    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.has_lasted(4, now_ms)
    }

    fn has_lasted(&self, quarters: u64, now_ms: u64) -> bool {
        let age_ms = now_ms.saturating_sub(self.issued_ms);
        self.lifetime_ms
            .is_some_and(|lifetime_ms| age_ms >= lifetime_ms / 4 * quarters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> BoundClient {
        let url = "https://id.example";
        let server = serde_json::json!({"issuer": url, "authorization_endpoint": url, "token_endpoint": url});
        BoundClient {
            target: Target::of(&LoginServer::default()),
            oauth: Client::new(
                serde_json::from_value(server).unwrap(),
                "mesh",
                url.to_owned(),
            ),
            scopes: Vec::new(),
            registered_ms: None,
        }
    }

    fn tokens(refresh_token: Option<&str>, lifetime_ms: Option<u64>) -> Tokens {
        Tokens {
            access_token: "access".to_owned(),
            refresh_token: refresh_token.map(str::to_owned),
            lifetime_ms,
            id_token: None,
        }
    }

    #[test]
    fn a_token_is_due_early_only_if_it_can_be_refreshed() {
        for (refresh_token, lifetime_ms, due_ms) in [
            (Some("r"), Some(100), Some(175)),
            (None, Some(100), Some(200)),
            (Some("r"), None, None),
        ] {
            let grant = Grant::new(client(), tokens(refresh_token, lifetime_ms), 100);
            assert_eq!((0..1000).find(|now_ms| grant.is_due(*now_ms)), due_ms);
        }
    }

    #[test]
    fn a_refresh_without_a_new_refresh_token_keeps_the_old_one() {
        let grant =
            Grant::new(client(), tokens(Some("r"), None), 1).refreshed(tokens(None, None), 2);
        assert_eq!(
            (grant.refresh_token.as_deref(), grant.connected_ms),
            (Some("r"), 1)
        );
    }

    #[test]
    fn each_tabs_attempt_works_once_in_time_and_for_the_same_server() {
        let mut record = Record::default();
        let server = LoginServer::default();
        for state in ["first", "second"] {
            record.add_attempt(Attempt {
                client: client(),
                state: state.to_owned(),
                verifier: String::new(),
                begun_ms: 0,
            });
        }
        let tenants = LoginServer {
            namespace: Some("other".to_owned()),
            ..server.clone()
        };
        assert!(record.clone().take_attempt(&tenants, "first", 0).is_none());
        assert!(
            record
                .clone()
                .take_attempt(&server, "first", ATTEMPT_TTL_MS)
                .is_none()
        );
        let taken = ["first", "first", "second"]
            .map(|state| record.take_attempt(&server, state, 0).is_some());
        assert_eq!(taken, [true, false, true]);
    }
}
