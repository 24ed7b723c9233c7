//! Supplies the access tokens of calls, and refreshes each once (singleflight).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_oauth::{Challenge, Error};
use kgents_ports::principal::Principal;
use kgents_types::caller::CallerName;
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{LoginServer, UserTokens};

use super::clients::with_secret;
use super::record::{Grant, Key};
use super::store::{Notes, Writer};
use super::{Connections, detached};
use crate::http_client::failure;

/// How long a failed refresh is remembered, so that waiting calls share one attempt.
const FAILURE_TTL_MS: u64 = 2000;
/// How long a call whose token is still valid waits for a refresh.
const EARLY_REFRESH_WAIT: Duration = Duration::from_secs(1);
/// The shortest time between the refreshes that 401s cause. A server may reject every token.
const REJECTED_INTERVAL_MS: u64 = 5000;
/// The connections that one listing of tools tries.
const LISTING_USERS_MAX: usize = 8;
const NEEDS_LOGIN: &str = "needs your own login";

impl UserTokens for Connections {
    fn check(&self, server: &LoginServer, user: &Principal) -> Result<u64, Failure> {
        let key = self.key(&server.name, user)?;
        let connected_ms = self
            .store
            .get(&key)
            .grant_for(server)
            .map(|grant| grant.connected_ms);
        connected_ms.ok_or_else(|| self.must_connect(&key, NEEDS_LOGIN))
    }

    fn token<'a>(
        self: Arc<Self>,
        server: &'a LoginServer,
        user: &'a Principal,
        rejected: Option<&'a str>,
    ) -> BoxFuture<'a, Result<String, Failure>> {
        Box::pin(async move {
            let key = self.key(&server.name, user)?;
            let record = self.store.get(&key);
            let grant = record.grant_for(server);
            let grant = grant.ok_or_else(|| self.must_connect(&key, NEEDS_LOGIN))?;
            let is_rejected = rejected == Some(&grant.access_token);
            let is_unsaved = self.store.notes(&key, |notes| notes.is_unsaved);
            if !(is_rejected || is_unsaved || grant.is_due(self.clock.now_ms())) {
                return Ok(grant.access_token.clone());
            }
            let this = Arc::clone(&self);
            let rejected = rejected.map(str::to_owned);
            let mut renewing = pin!(detached(this.renew(key.clone(), server.clone(), rejected)));
            // During an outage, the old token serves for as long as it is valid.
            let is_valid = || {
                !is_rejected
                    && !grant.has_expired(self.clock.now_ms())
                    && self.check(server, user).is_ok()
            };
            let renewed = match tokio::time::timeout(EARLY_REFRESH_WAIT, &mut renewing).await {
                Err(_) | Ok(Err(_)) if is_valid() => return Ok(grant.access_token.clone()),
                Err(_) => renewing.await,
                Ok(renewed) => renewed,
            };
            renewed.map_err(|failure| failure.fact(USER_TOKEN, "UNAVAILABLE").undelivered())
        })
    }

    fn refusal(
        &self,
        server: &LoginServer,
        user: &Principal,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Failure {
        let (key, challenge) = match self.key(&server.name, user) {
            Ok(key) => (key, Challenge::of(headers)),
            Err(failure) => return failure,
        };
        let denied =
            |why: &str| Failure::new(FailureKind::Denied, format!("`{}` {why}", server.name));
        match (challenge.is_insufficient_scope, &server.settings.scope) {
            (true, Some(_)) => denied("needs more scopes than the `scope` of its card has"),
            (true, None) => {
                self.store
                    .notes(&key, |notes| notes.missing_scopes = challenge.scopes);
                self.must_connect(&key, "needs further permissions from you")
            }
            _ if status == StatusCode::UNAUTHORIZED => {
                self.must_connect(&key, "has rejected your login")
            }
            _ => denied("does not allow your account this request"),
        }
    }

    fn listing_users(&self, server: &LoginServer) -> Vec<Principal> {
        let mut records = self.store.records(|key| key.server == server.name);
        records.retain(|record| record.grant_for(server).is_some());
        records.sort_by_key(|record| record.grant.as_ref().map(|grant| grant.first_connected_ms));
        let chosen = server.settings.list_as.as_deref();
        let mut eligible = records.iter().filter_map(|record| {
            let user = Principal::parse(&record.key.user, &self.settings.trust_domain).ok()?;
            let is_eligible = match (chosen, &record.grant.as_ref()?.permitted_groups) {
                (Some(name), _) => is_named(&user, name, &self.settings.user_prefixes),
                (None, Some(groups)) => self.is_permitted(&record.key, groups).unwrap_or(false),
                // She uses the server through an agent, and has no permission that she could lose.
                (None, None) => true,
            };
            is_eligible.then_some(user)
        });
        // The newest too, since the oldest accounts may all be closed.
        let newest = eligible.next_back();
        eligible.take(LISTING_USERS_MAX - 1).chain(newest).collect()
    }

    fn check_metadata<'a>(&'a self, server: &'a LoginServer) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.discover(server).await.map(drop) })
    }
}

impl Connections {
    /// Refreshes the user's token, unless another call has done that meanwhile.
    async fn renew(
        self: Arc<Self>,
        key: Key,
        server: LoginServer,
        rejected: Option<String>,
    ) -> Result<String, Failure> {
        let mut writer = self.store.writer(&key).await?;
        let grant = writer.record.grant_for(&server).cloned();
        let grant = grant.ok_or_else(|| self.must_connect(&key, NEEDS_LOGIN))?;
        let notes = self.store.notes(&key, |notes| Notes::clone(notes));
        let now_ms = self.clock.now_ms();
        let is_recent = |at_ms: u64, span_ms| now_ms.abs_diff(at_ms) < span_ms;
        // A 401 alone deletes nothing, since a faulty server would disconnect all its users.
        let is_rejected = rejected.as_ref() == Some(&grant.access_token)
            && grant.refresh_token.is_some()
            && !notes
                .rejected_ms
                .is_some_and(|at_ms| is_recent(at_ms, REJECTED_INTERVAL_MS));
        if !is_rejected && !grant.is_due(now_ms) {
            if notes.is_unsaved {
                writer.keep().await;
            }
            return Ok(grant.access_token);
        }
        if let Some((failure, _)) = notes
            .failure
            .filter(|(_, at_ms)| is_recent(*at_ms, FAILURE_TTL_MS))
        {
            return Err(failure);
        }
        let refreshed = self.refresh(&mut writer, &server, grant).await;
        let now_ms = self.clock.now_ms();
        self.store.notes(&key, |notes| match &refreshed {
            Ok(_) => notes.rejected_ms = is_rejected.then_some(now_ms),
            Err(failure) => notes.failure = Some((failure.clone(), now_ms)),
        });
        refreshed
    }

    async fn refresh(
        &self,
        writer: &mut Writer<'_>,
        server: &LoginServer,
        grant: Grant,
    ) -> Result<String, Failure> {
        let key = writer.record.key.clone();
        let name = &server.name;
        if let Some(token) = &grant.refresh_token {
            // A fence: a deposed leader, or one with a full disk, must not spend the refresh token.
            writer.save().await?;
            let http = self.http(&server.url);
            let now_ms = self.clock.now_ms();
            let request = async {
                with_secret(&grant.client, server)?
                    .refresh(&http, token, &grant.client.scopes)
                    .await
            };
            match request.await {
                Ok(tokens) => {
                    let token = tokens.access_token.clone();
                    writer.record.grant = Some(grant.refreshed(tokens, now_ms));
                    writer.keep().await;
                    return Ok(token);
                }
                Err(error) if error.is_invalid_grant() => {}
                Err(error) if error.is_invalid_client() && grant.client.registered_ms.is_some() => {
                }
                // The grant may still be good, as after a wrong client secret.
                Err(error) => {
                    tracing::warn!(server = name, user = key.user, %error, "cannot refresh a user's token");
                    return Err(match error {
                        Error::Unreachable { .. } | Error::Forbidden(_) => failure(name, &error),
                        _ => self.must_connect(&key, &format!("did not renew your login: {error}")),
                    });
                }
            }
        }
        tracing::info!(
            server = name,
            user = key.user,
            "a connection has expired or was revoked"
        );
        writer.record.grant = None;
        writer.keep().await;
        Err(self.must_connect(&key, "has ended your login"))
    }

    /// The link is in the message, because clients and agents often pass on nothing else.
    fn must_connect(&self, key: &Key, why: &str) -> Failure {
        let with_link = |link: String| {
            let message = format!(
                "`{}` {why}; open {link} in a browser, then repeat the call",
                key.server
            );
            Failure::new(FailureKind::Denied, message)
        };
        self.link(key)
            .map_or_else(|failure| failure, with_link)
            .undelivered()
    }
}

/// Whether `name`, the value of `listAs`, names this user.
fn is_named(user: &Principal, name: &str, prefixes: &[String]) -> bool {
    let (Some(user), Ok(name)) = (user.id(), name.parse::<CallerName>()) else {
        return false;
    };
    let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
    name.matches(user, &prefixes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_as_takes_an_email_address() {
        let id = "spiffe://home/users/oauth.ada_40example.com";
        let user = Principal::parse(id, "home").unwrap();
        for name in [
            "ada@example.com",
            "Ada@Example.com",
            "oauth.ada@example.com",
            "oauth.ada_40example.com",
            id,
        ] {
            assert!(is_named(&user, name, &["oauth.".into()]), "{name}");
        }
        for name in ["ada", "bob@example.com", ""] {
            assert!(!is_named(&user, name, &["oauth.".into()]), "{name}");
        }
        // Without that prefix in the mesh, anyone's key can have the name.
        assert!(!is_named(&user, "ada@example.com", &["sso.".into()]));
    }
}
