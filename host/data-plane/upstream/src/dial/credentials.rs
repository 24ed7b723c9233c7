//! Adds the credentials that the operator configured for an agent to upstream requests. The
//! caller's credentials are never forwarded.

use super::error::Error;
use super::failures::{exchange_refused, no_user_token};
use super::oauth::{TokenCache, TokenError};
use super::pool::{Outgoing, Pool, Reply};
use super::secrets::{bearer, stored, unusable};
use super::sent_secrets::{SentSecrets, differs_by_caller};
use super::token_request::TokenRequest;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use kgents_directory::Agent;
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_ports::{CallContext, SvidIssuer};
use kgents_types::Failure;
use kgents_types::caller::anonymous_id;
use kgents_types::resources::Credentials;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;

/// The lifetime of an upstream JWT-SVID: longer than any call.
const SVID_TTL: Duration = Duration::from_secs(900);
/// How long a JWT-SVID is reused, since signing one costs more than the rest of a call.
const SVID_REUSE_MS: u64 = 450_000;
/// The capacity of the cache.
const SVIDS_MAX: usize = 10_000;

/// Reads or issues the credentials that agents require.
pub(super) struct CredentialProvider {
    authority: Arc<dyn SvidIssuer>,
    /// Cached tokens by agent and chain of callers, each with its renewal time.
    svids: Cache<(String, Vec<String>), (HeaderValue, u64)>,
    tokens: TokenCache,
    /// The credentials sent to each agent, for masking its responses.
    pub sent: SentSecrets,
}

/// The agent being called, and its configured credentials.
#[derive(Clone, Copy)]
pub(super) struct Callee<'a> {
    /// Its name.
    pub name: &'a str,
    /// The credentials to send.
    pub credentials: &'a [Credentials],
    /// Its URL, if it is an MCP server.
    pub server: Option<&'a str>,
    /// Why it is called.
    pub purpose: Purpose<'a>,
}

/// Why the mesh sends a request.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// To learn what an MCP server offers, which needs no user.
    Listing,
    /// For a call, with its chain of callers.
    Call(Option<&'a Hop>),
}

impl<'a> Callee<'a> {
    /// The A2A agent of a call.
    pub fn agent(agent: &'a Agent, call_context: &'a CallContext<'_>) -> Self {
        Self {
            name: &agent.name,
            credentials: &agent.card.credentials,
            server: None,
            purpose: Purpose::Call(call_context.trace.hop.as_deref()),
        }
    }

    /// Whether the request carries a token of its user.
    pub fn is_per_user(self) -> bool {
        matches!(self.purpose, Purpose::Call(_))
            && self.credentials.iter().any(Credentials::is_per_user)
    }

    const fn hop(self) -> Option<&'a Hop> {
        match self.purpose {
            Purpose::Listing => None,
            Purpose::Call(hop) => hop,
        }
    }

    /// The request for its OAuth token, if it gets one. Fails if that needs a user and there is none.
    fn token_request(self) -> Result<Option<TokenRequest<'a>>, Failure> {
        // A card has at most one credential for `Authorization`.
        for credentials in self.credentials {
            let request = match (credentials, self.purpose) {
                (Credentials::ClientCredentials(client), _) => {
                    TokenRequest::of_client(client, self.server)
                }
                (Credentials::TokenExchange(exchange), Purpose::Call(hop)) => {
                    let token = hop.and_then(|hop| hop.user_token.as_ref());
                    let token = token.ok_or_else(|| no_user_token(self.name))?;
                    TokenRequest::of_exchange(exchange, self.server, Some(&*token.0))
                }
                (Credentials::TokenExchange(exchange), Purpose::Listing)
                    if exchange.list_as_client =>
                {
                    TokenRequest::of_exchange(exchange, self.server, None)
                }
                _ => continue,
            };
            return Ok(Some(request));
        }
        Ok(None)
    }

    /// Whether its requests carry an OAuth token, which is renewed after a 401.
    pub fn uses_oauth(self) -> bool {
        matches!(self.token_request(), Ok(Some(_)))
    }
}

/// The SPIFFE IDs of a call's callers, the original one first.
pub(super) fn caller_ids(hop: &Hop) -> Vec<String> {
    let id = |caller: &Principal| {
        if caller.is_identified() {
            caller.svid().to_owned()
        } else {
            anonymous_id(caller.trust_domain())
        }
    };
    hop.callers.iter().map(id).collect()
}

impl CredentialProvider {
    /// `pool` is used to call authorization servers.
    pub fn new(authority: Arc<dyn SvidIssuer>, pool: Arc<Pool>) -> Self {
        Self {
            authority,
            svids: Cache::new(SVIDS_MAX),
            tokens: TokenCache::new(pool),
            sent: SentSecrets::default(),
        }
    }

    /// Adds the callee's credential headers. Files are read each time, since secrets are rotated in
    /// place. Fails with `Unreachable` if a secret is missing or is not a valid header value,
    /// and with `Denied` if the callee needs a user's token that the mesh cannot get.
    pub async fn add(
        &self,
        headers: &mut HeaderMap,
        callee: Callee<'_>,
        now_ms: u64,
    ) -> Result<(), Failure> {
        let failed = |reason: Failure| Failure {
            message: format!("agent `{}`: {}", callee.name, reason.message),
            ..reason.hint("fix `spec.credentials` in the agent's card")
        };
        let user = callee.hop().and_then(Hop::origin);
        if let Some(request) = callee.token_request()? {
            // Boxed, so that it does not enlarge every call's future.
            let token = Box::pin(self.tokens.of(callee.name, &request, now_ms)).await;
            let token = token.map_err(|error| match error {
                TokenError::Refused { code, said } => {
                    exchange_refused(callee.name, &code).with_detail(&said)
                }
                TokenError::Failed(reason) if callee.is_per_user() => {
                    failed(reason).fact(USER_TOKEN, "UNAVAILABLE")
                }
                TokenError::Failed(reason) => failed(reason),
            })?;
            let entry = self
                .sent
                .entry(callee.name, user.filter(|_| callee.is_per_user()));
            entry.note_header(None, &token);
            headers.insert(header::AUTHORIZATION, token);
        }
        for credentials in callee.credentials {
            let made = match credentials {
                Credentials::ClientCredentials(_)
                | Credentials::TokenExchange(_)
                | Credentials::AuthorizationCode(_) => continue,
                Credentials::Svid => self.svid(callee, now_ms),
                other => stored(other),
            };
            let (header, value) = made.map_err(failed)?;
            let user = user.filter(|_| differs_by_caller(credentials));
            let entry = self.sent.entry(callee.name, user);
            entry.note_header(Some(credentials), &value);
            headers.insert(header, value);
        }
        Ok(())
    }

    /// Sends a request that already has its credentials. After a 401 with an OAuth token, retries
    /// once with a new one, since tokens can be revoked early. A 401 has no effect, so that is safe.
    pub async fn send(
        &self,
        pool: &Pool,
        callee: Callee<'_>,
        now_ms: u64,
        url: String,
        outgoing: Outgoing,
    ) -> Result<Reply, Error> {
        if !callee.uses_oauth() {
            return pool.follow(url, outgoing).await;
        }
        let mut retry = outgoing.clone();
        let reply = pool.follow(url.clone(), outgoing).await?;
        if reply.status != StatusCode::UNAUTHORIZED {
            return Ok(reply);
        }
        tracing::debug!(
            agent = callee.name,
            "the agent refused its OAuth token; retrying with a new one"
        );
        let refused = retry.headers.get(header::AUTHORIZATION);
        self.forget(callee, refused).await;
        if self.add(&mut retry.headers, callee, now_ms).await.is_err() {
            return Ok(reply);
        }
        reply.discard();
        pool.follow(url, retry).await
    }

    /// Evicts the callee's cached OAuth token if it is the one that was `refused`.
    pub async fn forget(&self, callee: Callee<'_>, refused: Option<&HeaderValue>) {
        if let Some((request, refused)) = callee.token_request().ok().flatten().zip(refused) {
            self.tokens.forget(callee.name, &request, refused).await;
        }
    }

    fn svid(&self, callee: Callee<'_>, now_ms: u64) -> Result<(HeaderName, HeaderValue), Failure> {
        let callers = callee.hop().map(caller_ids).unwrap_or_default();
        let key = (callee.name.to_owned(), callers);
        if let Some((value, renew_ms)) = self.svids.get(&key)
            && now_ms < renew_ms
            // Renew if the clock was set back.
            && renew_ms <= now_ms.saturating_add(SVID_REUSE_MS)
        {
            return Ok((header::AUTHORIZATION, value));
        }
        let token = self
            .authority
            .svid_for(callee.name, &key.1, SVID_TTL, now_ms)
            .map_err(|failure| unusable(failure.message))?;
        let (header, value) = bearer(&token)?;
        let renew_ms = now_ms.saturating_add(SVID_REUSE_MS);
        self.svids.insert(key, (value.clone(), renew_ms));
        Ok((header, value))
    }
}
