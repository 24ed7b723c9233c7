//! Begins, completes and ends a user's connection.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use kgents_oauth::{Callback, Error};
use kgents_ports::Identity;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::LoginServer;

use super::api::{Connection, Disconnected, LoginPage, LoginRedirect};
use super::clients::with_secret;
use super::record::{Attempt, Grant, Key, Record, Target};
use super::{Connections, detached};
use crate::http_client::{TIMEOUT, failure};

/// The tokens are deleted by then, so the user does not wait long for their revocation.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

impl Connections {
    /// Begins a login. An existing connection stays until the login is completed.
    pub async fn begin(
        self: Arc<Self>,
        server: LoginServer,
        user: &Principal,
    ) -> Result<LoginPage, Failure> {
        let key = self.key(&server.name, user)?;
        let client = tokio::time::timeout(TIMEOUT, self.client_for(&server, &key)).await;
        let client = client.map_err(|_| {
            let message = format!("timed out reading the OAuth metadata of `{}`", server.name);
            Failure::new(FailureKind::Unreachable, message).hint("try again shortly")
        })??;
        let begun = client
            .oauth
            .authorize(&client.scopes, &server.settings.parameters);
        let begun = begun.map_err(|error| failure(&server.name, &error))?;
        let page = LoginPage {
            url: begun.url,
            server_url: server.url,
            scopes: client.scopes.clone(),
        };
        detached(async move {
            let mut writer = self.store.writer(&key).await?;
            writer.record.add_attempt(Attempt {
                client,
                state: begun.state,
                verifier: begun.verifier,
                begun_ms: self.clock.now_ms(),
            });
            writer.save().await.map(|()| page)
        })
        .await
    }

    /// Completes a login that this user has begun. `identity` verifies the mesh's own callers.
    pub async fn complete(
        self: Arc<Self>,
        server: Option<LoginServer>,
        user: Principal,
        redirect: LoginRedirect,
        identity: Arc<dyn Identity>,
    ) -> Result<Connection, Failure> {
        let message = format!(
            "this login was not begun by `{}`, or is over",
            user.display_name()
        );
        let unknown = Failure::new(FailureKind::Denied, message).hint("connect from your own page");
        let server = server.ok_or_else(|| unknown.clone())?;
        let key = self.key(&server.name, &user).map_err(|_| unknown.clone())?;
        let is_permitted = self.is_permitted(&key, user.groups())?;
        detached(async move {
            let mut writer = self.store.writer(&key).await?;
            let now_ms = self.clock.now_ms();
            let attempt = writer.record.take_attempt(&server, &redirect.state, now_ms);
            let Attempt { client, verifier, .. } = attempt.ok_or(unknown)?;
            let callback = Callback {
                code: &redirect.code,
                issuer: redirect.iss.as_deref(),
                verifier: &verifier,
            };
            let failed = |error: Error| failure(&server.name, &error);
            let oauth = with_secret(&client, &server).map_err(failed)?;
            let tokens = oauth.redeem(&self.http(&server.url), callback).await.map_err(failed)?;
            // A server could name the mesh's own issuer, and then call the mesh as the user.
            let accepted = identity.identify(Some(&tokens.access_token), now_ms);
            let is_foreign = accepted.is_err_and(|failure| failure.kind == FailureKind::Unauthenticated);
            if !is_foreign && server.settings.issuer.is_none() {
                let error = Error::Invalid("its token would also be valid at the mesh".to_owned());
                return Err(failed(error).hint(
                    "give the server an audience of its own, or accept the risk by setting `issuer`",
                ));
            }
            let mut grant = Grant::new(client, tokens, now_ms);
            if let Some(earlier) = writer.record.grant_for(&server) {
                grant.first_connected_ms = earlier.first_connected_ms;
                grant.permitted_groups.clone_from(&earlier.permitted_groups);
            }
            if is_permitted {
                grant.permitted_groups = Some(user.groups().to_vec());
            }
            writer.record.grant = Some(grant);
            writer.save().await?;
            self.store.notes(&key, |notes| {
                notes.failure = None;
notes.rejected_ms = None;
                notes.missing_scopes.clear();
            });
            self.describe(&server, &user)
        })
        .await
    }

    /// Deletes a user's tokens for the server `name`. `server` is its present card, if it has one.
    pub async fn disconnect(
        self: Arc<Self>,
        name: &str,
        server: Option<LoginServer>,
        user: &Principal,
    ) -> Result<Disconnected, Failure> {
        let key = self.key(name, user)?;
        if self.store.get(&key).grant.is_none() {
            let message = format!("you are not connected to `{name:.64}`");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("`kgents connect` lists your connections"));
        }
        Ok(Disconnected {
            server: name.to_owned(),
            revoked: detached(self.delete(key, server)).await?,
        })
    }

    /// The SPIFFE ID and the server of each connection, finished or begun, of the matching users.
    pub fn of_users(&self, matches: impl Fn(&str) -> bool) -> Vec<(String, String)> {
        let records = self.store.records(|key| matches(&key.user));
        let records = records.iter().filter(|record| !record.is_empty());
        records
            .map(|record| (record.key.user.clone(), record.key.server.clone()))
            .collect()
    }

    /// Deletes all connections of the user with this SPIFFE ID, and returns their number.
    pub async fn erase(
        self: &Arc<Self>,
        svid: &str,
        find: impl Fn(&str) -> Option<LoginServer>,
    ) -> Result<usize, Failure> {
        let mut records = self.store.records(|key| key.user == svid);
        records.retain(|record| !record.is_empty());
        let deletions = records.iter().map(|record| {
            detached(Arc::clone(self).delete(record.key.clone(), find(&record.key.server)))
        });
        Ok(try_join_all(deletions).await?.len())
    }

    /// Returns whether the authorization server has revoked the grant.
    async fn delete(
        self: Arc<Self>,
        key: Key,
        server: Option<LoginServer>,
    ) -> Result<bool, Failure> {
        let mut writer = self.store.writer(&key).await?;
        let deleted = std::mem::replace(&mut writer.record, Record::empty(&key));
        writer.save().await?;
        drop(writer);
        let Some(grant) = deleted.grant else {
            return Ok(false);
        };
        let server = server.filter(|server| Target::of(server) == grant.client.target);
        let token = grant.refresh_token.as_ref().unwrap_or(&grant.access_token);
        let revoking = async {
            let client = with_secret(&grant.client, &server.unwrap_or_default())?;
            client
                .revoke(&self.http(&grant.client.target.url), token)
                .await
        };
        Ok(tokio::time::timeout(REVOKE_TIMEOUT, revoking).await == Ok(Ok(true)))
    }
}
