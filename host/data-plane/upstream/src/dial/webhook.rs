//! Posts push notifications to URLs that callers supply. To prevent SSRF, webhooks have their
//! own allowlist, checked after DNS resolution, and redirects are not followed.

use super::connect::HttpVersion;
use super::error::Error;
use super::pool::{Outgoing, Pool, PoolLimits, Reply};
use super::{Allow, connect};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use kgents_codecs::reply::{A2A_JSON, JSON};
use kgents_ports::{DeliveryError, WebhookSender};
use kgents_types::push::TOKEN_HEADER;
use kgents_types::{Failure, FailureKind, Payload, PushTarget};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of one delivery.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Idle connections to one origin: notifications are few.
const IDLE_MAX: usize = 4;

/// Posts notifications.
pub struct WebhookClient {
    pool: Pool,
    allow: Arc<Allow>,
}

impl WebhookClient {
    /// A client for the addresses in `allow`, with the connect timeout `connect`.
    ///
    /// # Errors
    /// When TLS cannot be set up at all.
    pub fn new(allow: Allow, connect: Duration) -> io::Result<Self> {
        let allow = Arc::new(allow);
        let connector = connect::connector(Arc::clone(&allow), connect, HttpVersion::Http1)?;
        let limits = PoolLimits {
            idle_max: IDLE_MAX,
            ..PoolLimits::default()
        };
        Ok(Self {
            pool: Pool::new(connector, Arc::clone(&allow), limits),
            allow,
        })
    }

    async fn post(&self, target: &PushTarget, event: &Payload) -> Result<(), DeliveryError> {
        let outgoing = Outgoing {
            method: Method::POST,
            headers: headers(target).map_err(|_| DeliveryError::Refused)?,
            body: event.as_bytes().clone(),
            pod: None,
            ca_file: None,
        };
        let request = self.pool.send_pooled(target.url.clone(), outgoing);
        let reply = match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) if is_forbidden(&error) => return Err(DeliveryError::Forbidden),
            _ => return Err(DeliveryError::Unreachable),
        };
        let status = reply.status;
        // The body is not read: it could be endless.
        Reply::discard(reply);
        match status {
            status if status.is_success() => Ok(()),
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY | StatusCode::TOO_MANY_REQUESTS => {
                Err(DeliveryError::Unreachable)
            }
            status if status.is_server_error() => Err(DeliveryError::Unreachable),
            _ => Err(DeliveryError::Refused),
        }
    }
}

impl WebhookSender for WebhookClient {
    fn admits(&self, url: &str) -> Result<(), Failure> {
        let refused =
            |why: String| Failure::new(FailureKind::InvalidParams, format!("`url`: {why}"));
        if super::has_userinfo(url) {
            return Err(
                refused("must not contain a username or password".to_owned())
                    .hint("put credentials under `authentication`"),
            );
        }
        self.allow.check_url(url).map_err(|denied| {
            refused(denied.to_string())
                .hint("the operator can allow the range under `notifications.allow` in mesh.yaml")
        })
    }

    fn notify<'a>(
        &'a self,
        target: &'a PushTarget,
        event: &'a Payload,
    ) -> BoxFuture<'a, Result<(), DeliveryError>> {
        Box::pin(self.post(target, event))
    }
}

fn headers(target: &PushTarget) -> Result<HeaderMap, http::Error> {
    let mut headers = HeaderMap::new();
    let kind = if target.is_old() { JSON } else { A2A_JSON };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    if let Some(token) = target.token.as_deref().filter(|token| !token.is_empty()) {
        let token = secret(token)?;
        headers.insert(HeaderName::from_static(TOKEN_HEADER), token);
    }
    if let Some(authentication) = &target.authentication {
        let credentials = authentication.credentials.as_deref().unwrap_or_default();
        let value = format!("{} {credentials}", authentication.scheme);
        headers.insert(header::AUTHORIZATION, secret(value.trim_end())?);
    }
    Ok(headers)
}

fn secret(text: &str) -> Result<HeaderValue, http::Error> {
    let mut value = HeaderValue::from_str(text)?;
    value.set_sensitive(true);
    Ok(value)
}

/// Whether the allowlist denied the URL, or the addresses that its host resolves to.
pub(super) fn is_forbidden(error: &Error) -> bool {
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = cause {
        let denied = error.downcast_ref::<io::Error>();
        if denied.is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
            return true;
        }
        cause = error.source();
    }
    matches!(error, Error::Egress(_))
}
