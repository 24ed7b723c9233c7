//! Fetches and caches the OAuth tokens with which the mesh calls an agent (client credentials
//! grant). The egress allowlist also applies to authorization servers. Source: RFC 6749 §4.4.

use super::credentials::{bearer, secret};
use super::json::read_body;
use super::pool::{Outgoing, Pool};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, Method, header};
use kgents_types::resources::ClientCredentials;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;

/// How long a token is used whose server does not say how long it is good.
const UNSAID_MS: u64 = 300_000;
/// Largest answer that is read.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Tokens kept; more agents than that get a new one each time.
const TOKENS_MAX: usize = 10_000;
const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Gets tokens, and uses each for most of its life.
pub(super) struct TokenCache {
    pool: Arc<Pool>,
    /// By agent. Who comes while one is fetched waits for it, and for no other.
    kept: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Option<Token>>>>>,
}

struct Token {
    /// As whom and for what it was asked for.
    client: ClientCredentials,
    value: HeaderValue,
    /// From when on a new one is fetched.
    renew_ms: u64,
}

/// What the server answers; the rest is not needed.
#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    #[serde(default)]
    token_type: String,
    #[serde(default)]
    expires_in: serde_json::Value,
}

impl TokenCache {
    pub fn new(pool: Arc<Pool>) -> Self {
        Self {
            pool,
            kept: Mutex::default(),
        }
    }

    /// The `Authorization` for an agent.
    ///
    /// # Errors
    /// Why there is none, as a phrase without secrets.
    pub async fn of(
        &self,
        agent: &str,
        client: &ClientCredentials,
        now_ms: u64,
    ) -> Result<HeaderValue, String> {
        let place = {
            let mut kept = self.kept.lock();
            if kept.len() >= TOKENS_MAX {
                kept.clear();
            }
            Arc::clone(kept.entry(agent.to_owned()).or_default())
        };
        let mut kept = place.lock().await;
        if let Some(token) = &*kept
            && token.client == *client
            && now_ms < token.renew_ms
        {
            return Ok(token.value.clone());
        }
        let (value, lives_ms) = self.fetch(client).await?;
        *kept = Some(Token {
            client: client.clone(),
            value: value.clone(),
            renew_ms: now_ms.saturating_add(lives_ms / 4 * 3),
        });
        Ok(value)
    }

    /// Forgets an agent's token, unless it is another than the one that was refused by now.
    pub async fn forget(&self, agent: &str, refused: Option<&HeaderValue>) {
        let place = self.kept.lock().get(agent).cloned();
        let Some(place) = place else {
            return;
        };
        let mut kept = place.lock().await;
        if kept.as_ref().map(|token| &token.value) == refused {
            *kept = None;
        }
    }

    /// A new token, and how long it is good.
    async fn fetch(&self, client: &ClientCredentials) -> Result<(HeaderValue, u64), String> {
        let outgoing = Outgoing {
            method: Method::POST,
            headers: HeaderMap::from_iter([
                (header::ACCEPT, JSON),
                (header::CONTENT_TYPE, FORM),
                (header::AUTHORIZATION, basic(client)?),
            ]),
            body: form(client).into(),
        };
        let failed = |why: &dyn std::fmt::Display| {
            // Where it is and what it says is for the operator's log, not for callers.
            tracing::error!(
                url = client.token_url, %why,
                "failed to get a token from the authorization server"
            );
            "cannot get a token from its authorization server".to_owned()
        };
        let asked = self.pool.ask(client.token_url.clone(), outgoing).await;
        let reply = asked.map_err(|error| failed(&error))?;
        let status = reply.status;
        let body = read_body(reply, ANSWER_BYTES_MAX).await;
        let body = body.map_err(|what| failed(&what))?;
        if !status.is_success() {
            let said: String = String::from_utf8_lossy(&body).chars().take(256).collect();
            return Err(failed(&format!("{status}: {said}")));
        }
        let given: TokenResponse = serde_json::from_slice(&body).map_err(|error| failed(&error))?;
        let is_bearer =
            given.token_type.is_empty() || given.token_type.eq_ignore_ascii_case("bearer");
        if !is_bearer {
            return Err(failed(&format!(
                "unsupported token type {}",
                given.token_type
            )));
        }
        // Microsoft Entra's first version writes the number as text.
        let written = given.expires_in.as_str().and_then(|text| text.parse().ok());
        let lives_ms = given
            .expires_in
            .as_u64()
            .or(written)
            .map(|s| s.saturating_mul(1000));
        let (_, value) = bearer(&given.access_token)?;
        Ok((value, lives_ms.unwrap_or(UNSAID_MS)))
    }
}

/// How the mesh shows who it is. Source: RFC 6749 §2.3.1.
fn basic(client: &ClientCredentials) -> Result<HeaderValue, String> {
    let secret = secret(client.secret_file.as_deref(), client.secret_env.as_deref())?;
    let encoded =
        |text: &str| -> String { form_urlencoded::byte_serialize(text.as_bytes()).collect() };
    let pair = format!("{}:{}", encoded(&client.client_id), encoded(&secret));
    let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair)));
    let mut value = value.map_err(|error| error.to_string())?;
    value.set_sensitive(true);
    Ok(value)
}

fn form(client: &ClientCredentials) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    for (name, value) in [
        ("scope", &client.scope),
        ("resource", &client.resource),
        ("audience", &client.audience),
    ] {
        if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
            form.append_pair(name, value);
        }
    }
    form.finish()
}
