//! Fetches and caches the OAuth tokens with which the mesh calls an agent: its own, and one for
//! each user's token. The egress allowlist also applies to authorization servers, and their
//! redirects are not followed.

use super::body::read_body;
use super::pool::{Outgoing, Pool};
use super::secrets::{bearer, read_secret, sensitive, unusable};
use super::token_request::TokenRequest;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use kgents_http_client::source_chain;
use kgents_types::cause::{self, bare_url, mask_secrets};
use kgents_types::{Cause, Failure};
use quick_cache::sync::Cache;
use serde::Deserialize;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The assumed lifetime of a token without `expires_in`.
const DEFAULT_LIFETIME_MS: u64 = 300_000;
/// Largest answer that is read.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// How long a failed exchange is remembered, so that concurrent calls share one attempt.
const FAILURE_MS: u64 = 1000;
/// Other calls wait for a fetch, and one in the background has no deadline of its own.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The error codes for a misconfigured OAuth client, not a refused user. Source: RFC 6749 §5.2.
const CLIENT_ERRORS: [&str; 3] = [
    "invalid_client",
    "unauthorized_client",
    "unsupported_grant_type",
];
/// The capacity of the cache.
const TOKENS_MAX: usize = 10_000;
const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Fetches tokens, and reuses each for three quarters of its lifetime.
pub(super) struct TokenCache {
    pool: Arc<Pool>,
    /// By [`TokenRequest::key`]. The lock coalesces concurrent fetches (singleflight).
    cached: Cache<[u8; 32], Arc<tokio::sync::Mutex<Option<Fetched>>>>,
}

struct Fetched {
    result: Result<HeaderValue, TokenError>,
    /// When to fetch again.
    renew_ms: u64,
}

/// Why there is no token. It contains no secret.
#[derive(Clone)]
pub(super) enum TokenError {
    /// The authorization server refused to exchange a user's token.
    Refused {
        /// Its error code.
        code: String,
        /// The start of its response.
        said: String,
    },
    /// Any other problem.
    Failed(Failure),
}

/// The fields of a token response that the mesh uses.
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
            cached: Cache::new(TOKENS_MAX),
        }
    }

    /// Returns the `Authorization` header for an agent.
    pub async fn of(
        &self,
        agent: &str,
        request: &TokenRequest<'_>,
        now_ms: u64,
    ) -> Result<HeaderValue, TokenError> {
        let empty = || Ok::<_, Infallible>(Arc::default());
        let Ok(slot) = self.cached.get_or_insert_with(&request.key(agent), empty);
        let mut cached = slot.lock().await;
        if let Some(fetched) = &*cached
            && now_ms < fetched.renew_ms
        {
            return fetched.result.clone();
        }
        let start = Instant::now();
        let (result, reuse_ms) = match self.fetch(request).await {
            Ok((value, lifetime_ms)) => (Ok(value), lifetime_ms / 4 * 3),
            Err(error) if request.subject.is_some() => {
                // From the end of the attempt, so that it covers all calls that waited for it.
                (Err(error), FAILURE_MS + start.elapsed().as_millis() as u64)
            }
            Err(error) => return Err(error),
        };
        *cached = Some(Fetched {
            result: result.clone(),
            renew_ms: now_ms.saturating_add(reuse_ms),
        });
        result
    }

    /// Evicts a token, unless it has already been replaced since it was `refused`.
    pub async fn forget(&self, agent: &str, request: &TokenRequest<'_>, refused: &HeaderValue) {
        let Some(slot) = self.cached.get(&request.key(agent)) else {
            return;
        };
        let mut cached = slot.lock().await;
        cached.take_if(|fetched| fetched.result.as_ref().is_ok_and(|value| value == refused));
    }

    /// Fetches a token, and returns it with its lifetime in milliseconds.
    async fn fetch(&self, request: &TokenRequest<'_>) -> Result<(HeaderValue, u64), TokenError> {
        let secret =
            read_secret(request.secret_file, request.secret_env).map_err(TokenError::Failed)?;
        let (form, basic) = request.encode(&secret);
        let mut headers =
            HeaderMap::from_iter([(header::ACCEPT, JSON), (header::CONTENT_TYPE, FORM)]);
        if let Some(basic) = basic {
            headers.insert(
                header::AUTHORIZATION,
                sensitive(&basic).map_err(TokenError::Failed)?,
            );
        }
        let outgoing = Outgoing {
            method: Method::POST,
            headers,
            body: form.into(),
            pod: None,
            ca_file: None,
        };
        let failed = |why: &dyn std::fmt::Display| {
            let failure = unusable("cannot get a token from its authorization server")
                .caused_by(Cause::AuthorizationServer)
                .with_detail(&format!("{} failed: {why}", bare_url(request.url)));
            crate::log_failure(&bare_url(request.url), &failure);
            TokenError::Failed(failure)
        };
        let posted = timeout(FETCH_TIMEOUT, self.post(request.url, outgoing)).await;
        let (status, body) = posted
            .map_err(|_| failed(&"timed out"))?
            .map_err(|problem| failed(&problem))?;
        if !status.is_success() {
            let why = format!("{status}: {}", excerpt(&body, request.subject, &secret));
            let code = error_code(&body, status);
            if request.subject.is_none() || !is_refusal(status, &code) {
                return Err(failed(&why));
            }
            tracing::warn!(url = bare_url(request.url), %why, "the authorization server refused a token exchange");
            return Err(TokenError::Refused { code, said: why });
        }
        let response: TokenResponse =
            serde_json::from_slice(&body).map_err(|error| failed(&error))?;
        let is_bearer =
            response.token_type.is_empty() || response.token_type.eq_ignore_ascii_case("bearer");
        if !is_bearer {
            return Err(failed(&format!(
                "unsupported token type {}",
                response.token_type
            )));
        }
        // Microsoft Entra's first version writes the number as text.
        let from_text = response
            .expires_in
            .as_str()
            .and_then(|text| text.parse().ok());
        let lifetime_ms = response
            .expires_in
            .as_u64()
            .or(from_text)
            .map(|s| s.saturating_mul(1000));
        let (_, value) = bearer(&response.access_token).map_err(TokenError::Failed)?;
        Ok((value, lifetime_ms.unwrap_or(DEFAULT_LIFETIME_MS)))
    }

    async fn post(&self, url: &str, outgoing: Outgoing) -> Result<(StatusCode, Bytes), String> {
        let result = self.pool.send_pooled(url.to_owned(), outgoing).await;
        let reply = result
            .map_err(|error| format!("{} ({})", error.diagnosis().why, source_chain(&error)))?;
        let status = reply.status;
        let body = read_body(reply, ANSWER_BYTES_MAX).await;
        Ok((status, body.map_err(|problem| problem.to_string())?))
    }
}

/// Whether an error concerns the user. RFC 6749 §5.2 says 400, but servers also send 401 or 403.
fn is_refusal(status: StatusCode, code: &str) -> bool {
    matches!(status.as_u16(), 400 | 401 | 403) && !CLIENT_ERRORS.contains(&code)
}

/// The start of an error response, without the secrets that a server may echo.
fn excerpt(body: &[u8], subject: Option<&str>, secret: &str) -> String {
    let encoded: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
    let secrets = [subject.unwrap_or_default(), secret, &encoded];
    let text = mask_secrets(&String::from_utf8_lossy(body), &secrets);
    cause::mask_credentials(&cause::excerpt(text.as_bytes()))
}

/// The `error` field of a response, such as `invalid_grant`, or else its status.
fn error_code(body: &[u8], status: StatusCode) -> String {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let is_word = |code: &&str| {
        (1..=64).contains(&code.len())
            && code
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
    };
    let code = body.get("error").and_then(serde_json::Value::as_str);
    code.filter(is_word).unwrap_or(status.as_str()).to_owned()
}
