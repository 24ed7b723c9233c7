//! Adds the credentials that the operator configured for an agent to upstream requests. The
//! caller's credentials are never forwarded.

use super::oauth::TokenCache;
use super::pool::{Error, Outgoing, Pool, Reply};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use kgents_directory::Agent;
use kgents_exchange::ports::SvidIssuer;
use kgents_types::resources::{ClientCredentials, Credentials};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a token for an upstream lives: longer than a call may take.
const SVID_TTL: Duration = Duration::from_secs(900);
/// A token is used until so much of its life is left, since signing one costs
/// more than the rest of a call.
const SVID_LEFT_MS: u64 = 450_000;
/// Tokens kept; more agents than that get a new one each time.
const SVIDS_MAX: usize = 10_000;

/// Reads, or makes, what an agent wants to see.
pub(super) struct CredentialProvider {
    authority: Arc<dyn SvidIssuer>,
    /// Tokens made, by agent, with the moment from which they are made anew.
    svids: Mutex<HashMap<String, (HeaderValue, u64)>>,
    tokens: TokenCache,
}

/// Who is called, and what the operator configured for it.
#[derive(Clone, Copy)]
pub(super) struct Callee<'a> {
    /// Its name.
    pub name: &'a str,
    /// What it wants to see.
    pub credentials: &'a [Credentials],
    /// Its URL, where it is a server of tools.
    pub server: Option<&'a str>,
}

impl<'a> Callee<'a> {
    /// An agent that is no such server.
    pub fn agent(agent: &'a Agent) -> Self {
        Self {
            name: &agent.name,
            credentials: &agent.card.credentials,
            server: None,
        }
    }
}

impl CredentialProvider {
    /// `pool` is for asking authorization servers.
    pub fn new(authority: Arc<dyn SvidIssuer>, pool: Arc<Pool>) -> Self {
        Self {
            authority,
            svids: Mutex::new(HashMap::new()),
            tokens: TokenCache::new(pool),
        }
    }

    /// Adds the headers that the operator configured for it. Files are read each time,
    /// since secrets are renewed in place.
    ///
    /// # Errors
    /// `Unreachable` when the secret is not there or is no header.
    pub async fn add(
        &self,
        headers: &mut HeaderMap,
        callee: Callee<'_>,
        now_ms: u64,
    ) -> Result<(), Failure> {
        let name = callee.name;
        for credentials in callee.credentials {
            let static_header = match credentials {
                Credentials::ClientCredentials(client) => {
                    let client = with_default_resource(client, callee.server);
                    let token = self.tokens.of(name, &client, now_ms).await;
                    token.map(|token| (header::AUTHORIZATION, token))
                }
                credentials => self.static_header(credentials, name, now_ms),
            };
            let (header, value) = static_header.map_err(|what| {
                let message = format!("agent `{name}`: {what}");
                Failure::new(FailureKind::Unreachable, message)
                    .hint("fix `spec.credentials` in the agent's card")
            })?;
            headers.insert(header, value);
        }
        Ok(())
    }

    /// Asks with those headers. A token may be refused long before it expires, since it was
    /// revoked or its issuer has other keys: then once more with a new one, as who refuses a
    /// caller has done nothing for it.
    ///
    /// # Errors
    /// Those of the pool.
    pub async fn ask(
        &self,
        pool: &Pool,
        (callee, now_ms): (Callee<'_>, u64),
        url: String,
        outgoing: Outgoing,
    ) -> Result<Reply, Error> {
        let is_fetched = |one: &Credentials| matches!(one, Credentials::ClientCredentials(_));
        if !callee.credentials.iter().any(is_fetched) {
            return pool.follow(url, outgoing).await;
        }
        let mut again = outgoing.clone();
        let reply = pool.follow(url.clone(), outgoing).await?;
        if reply.status != StatusCode::UNAUTHORIZED {
            return Ok(reply);
        }
        let refused = again.headers.get(header::AUTHORIZATION);
        self.forget(callee.name, refused).await;
        if self.add(&mut again.headers, callee, now_ms).await.is_err() {
            return Ok(reply);
        }
        reply.discard();
        pool.follow(url, again).await
    }

    /// Has the next call show another token than this `Authorization`, where it was fetched.
    pub async fn forget(&self, agent: &str, refused: Option<&HeaderValue>) {
        self.tokens.forget(agent, refused).await;
    }

    fn static_header(
        &self,
        credentials: &Credentials,
        agent: &str,
        now_ms: u64,
    ) -> Result<(HeaderName, HeaderValue), String> {
        match credentials {
            Credentials::Svid => Ok((header::AUTHORIZATION, self.svid(agent, now_ms)?)),
            stored => stored_header(stored),
        }
    }

    fn svid(&self, agent: &str, now_ms: u64) -> Result<HeaderValue, String> {
        let kept = self.svids.lock().get(agent).cloned();
        if let Some((value, renew_ms)) = kept
            && now_ms < renew_ms
            // A clock that went back would use it for too long.
            && renew_ms <= now_ms.saturating_add(SVID_LEFT_MS)
        {
            return Ok(value);
        }
        let token = self.authority.svid_for(agent, SVID_TTL, now_ms)?;
        let (_, value) = bearer(&token)?;
        let mut svids = self.svids.lock();
        if svids.len() >= SVIDS_MAX {
            svids.clear();
        }
        let renew_ms = now_ms.saturating_add(SVID_LEFT_MS);
        svids.insert(agent.to_owned(), (value.clone(), renew_ms));
        Ok(value)
    }
}

/// The header for a credential that is kept in a file, a variable or the card.
///
/// # Errors
/// Why there is none, as a phrase without secrets.
pub fn stored_header(credentials: &Credentials) -> Result<(HeaderName, HeaderValue), String> {
    match credentials {
        Credentials::BearerFile(path) => bearer(&read_secret(path)?),
        Credentials::BearerEnv(name) => bearer(&env_secret(name)?),
        Credentials::Header(header) => {
            let name = HeaderName::try_from(header.name.as_str())
                .map_err(|_| format!("`{}` is not a valid header name", header.name))?;
            let secret = match &header.value {
                Some(value) => super::variables::from_environment(value)?,
                None => secret(header.file.as_deref(), header.env.as_deref())?,
            };
            Ok((name, sensitive(&secret)?))
        }
        Credentials::Svid | Credentials::ClientCredentials(_) => {
            Err("its credentials need an issued token".to_owned())
        }
    }
}

/// What a token is asked for: that for a server of tools has to name it, unless `audience`
/// (Auth0) or a `/.default` scope (Microsoft Entra, which rejects `resource`) does so.
/// Source: MCP 2026-07-28, "Resource Parameter Implementation".
fn with_default_resource(client: &ClientCredentials, server: Option<&str>) -> ClientCredentials {
    let is_entra = client
        .scope
        .as_ref()
        .is_some_and(|scope| scope.contains("/.default"));
    let server = server.filter(|_| !is_entra && client.audience.is_none());
    let resource = client.resource.clone();
    ClientCredentials {
        resource: resource.or_else(|| server.map(str::to_owned)),
        ..client.clone()
    }
}

/// The secret in a file, without a byte order mark or surrounding white space.
///
/// # Errors
/// When the file cannot be read as text.
pub fn secret_file(path: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    let text = kgents_config_yaml::decode(&bytes);
    let text = text.map_err(|mistake| std::io::Error::other(mistake.message))?;
    Ok(text.trim().to_owned())
}

pub(super) fn bearer(secret: &str) -> Result<(HeaderName, HeaderValue), String> {
    Ok((
        header::AUTHORIZATION,
        sensitive(&format!("Bearer {secret}"))?,
    ))
}

fn sensitive(secret: &str) -> Result<HeaderValue, String> {
    let mut value = HeaderValue::try_from(secret).map_err(|_| {
        "its secret contains characters that are invalid in an HTTP header".to_owned()
    })?;
    value.set_sensitive(true);
    Ok(value)
}

fn read_secret(path: &str) -> Result<String, String> {
    let text = secret_file(path).map_err(|error| {
        // Where secrets lie is for the operator's log, not for callers.
        tracing::error!(path, %error, "failed to read a secret file");
        "cannot read its secret".to_owned()
    })?;
    non_empty(&text)
}

fn env_secret(name: &str) -> Result<String, String> {
    let text = std::env::var(name).map_err(|_| {
        tracing::error!(name, "the environment variable of a secret is not set");
        "the environment variable of its secret is not set".to_owned()
    })?;
    non_empty(&text)
}

fn non_empty(secret: &str) -> Result<String, String> {
    if secret.is_empty() {
        return Err("its secret is empty".to_owned());
    }
    Ok(secret.to_owned())
}

/// A secret from the one of two places that is named.
pub(super) fn secret(file: Option<&str>, env: Option<&str>) -> Result<String, String> {
    match (file, env) {
        (Some(path), _) => read_secret(path),
        (None, Some(name)) => env_secret(name),
        (None, None) => {
            Err("no file or environment variable is configured for its secret".to_owned())
        }
    }
}
