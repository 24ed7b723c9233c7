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

/// The lifetime of an upstream JWT-SVID: longer than any call.
const SVID_TTL: Duration = Duration::from_secs(900);
/// How long a JWT-SVID is reused, since signing one costs more than the rest of a call.
const SVID_REUSE_MS: u64 = 450_000;
/// The cache is cleared when it reaches this size.
const SVIDS_MAX: usize = 10_000;

/// Reads or issues the credentials that agents require.
pub(super) struct CredentialProvider {
    authority: Arc<dyn SvidIssuer>,
    /// Cached tokens by agent, each with its renewal time.
    svids: Mutex<HashMap<String, (HeaderValue, u64)>>,
    tokens: TokenCache,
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
}

impl<'a> Callee<'a> {
    /// An A2A agent.
    pub fn agent(agent: &'a Agent) -> Self {
        Self {
            name: &agent.name,
            credentials: &agent.card.credentials,
            server: None,
        }
    }
}

impl CredentialProvider {
    /// `pool` is used to call authorization servers.
    pub fn new(authority: Arc<dyn SvidIssuer>, pool: Arc<Pool>) -> Self {
        Self {
            authority,
            svids: Mutex::new(HashMap::new()),
            tokens: TokenCache::new(pool),
        }
    }

    /// Adds the callee's credential headers. Files are read each time, since secrets are rotated in
    /// place. Fails with `Unreachable` if a secret is missing or is not a valid header value.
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
            let (header, value) = static_header.map_err(|reason| {
                let message = format!("agent `{name}`: {reason}");
                Failure::new(FailureKind::Unreachable, message)
                    .hint("fix `spec.credentials` in the agent's card")
            })?;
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
        let is_oauth =
            |credentials: &Credentials| matches!(credentials, Credentials::ClientCredentials(_));
        if !callee.credentials.iter().any(is_oauth) {
            return pool.follow(url, outgoing).await;
        }
        let mut retry = outgoing.clone();
        let reply = pool.follow(url.clone(), outgoing).await?;
        if reply.status != StatusCode::UNAUTHORIZED {
            return Ok(reply);
        }
        let refused = retry.headers.get(header::AUTHORIZATION);
        self.forget(callee.name, refused).await;
        if self.add(&mut retry.headers, callee, now_ms).await.is_err() {
            return Ok(reply);
        }
        reply.discard();
        pool.follow(url, retry).await
    }

    /// Evicts the agent's cached OAuth token if it is the one that was `refused`.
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
        let cached = self.svids.lock().get(agent).cloned();
        if let Some((value, renew_ms)) = cached
            && now_ms < renew_ms
            // Renew if the clock was set back.
            && renew_ms <= now_ms.saturating_add(SVID_REUSE_MS)
        {
            return Ok(value);
        }
        let token = self.authority.svid_for(agent, SVID_TTL, now_ms)?;
        let (_, value) = bearer(&token)?;
        let mut svids = self.svids.lock();
        if svids.len() >= SVIDS_MAX {
            svids.clear();
        }
        let renew_ms = now_ms.saturating_add(SVID_REUSE_MS);
        svids.insert(agent.to_owned(), (value.clone(), renew_ms));
        Ok(value)
    }
}

/// The header for a credential that is kept in a file, a variable or the card.
///
/// # Errors
/// A message that contains no secret.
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

/// Defaults `resource` to the MCP server's URL, unless `audience` (Auth0) or a `/.default`
/// scope (Microsoft Entra, which rejects `resource`) identifies the server.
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
    let text = text.map_err(|error| std::io::Error::other(error.message))?;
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
        // The path goes to the log only, not to callers.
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

/// Reads a secret from `file`, or else from the variable `env`.
pub(super) fn secret(file: Option<&str>, env: Option<&str>) -> Result<String, String> {
    match (file, env) {
        (Some(path), _) => read_secret(path),
        (None, Some(name)) => env_secret(name),
        (None, None) => {
            Err("no file or environment variable is configured for its secret".to_owned())
        }
    }
}
