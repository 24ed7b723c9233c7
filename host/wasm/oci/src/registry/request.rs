//! Sends one request: follows redirects, retries after 429, and enforces size limits and
//! timeouts.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use reqwest::{Body, Request, Response, Url};
use serde::Deserialize;

use super::Registry;
use crate::error::{OciError, quoted};

/// Redirect limit per request. A registry may redirect to its storage, and that to a mirror.
const REDIRECTS_MAX: usize = 5;
/// The waits between attempts that get 429 without `Retry-After`, in seconds.
const BACKOFF_S: [u64; 3] = [1, 2, 4];
/// The longest `Retry-After` to wait for. A longer one, such as Docker Hub's hours, is an error.
const RETRY_AFTER_MAX_S: u64 = 60;
/// The unit in which upload progress is counted.
const UPLOAD_CHUNK_BYTES: usize = 64 * 1024;
/// Size limit of an error response.
const ERROR_BODY_BYTES_MAX: u64 = 16 * 1024;
/// A registry's error message is truncated to this length.
const MESSAGE_CHARS: usize = 300;

/// A request that can be sent repeatedly, for retries and redirects.
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) accept: Option<&'static str>,
    pub(super) content_type: Option<&'static str>,
    pub(super) body: Bytes,
}

impl Call {
    pub(super) fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            accept: None,
            content_type: None,
            body: Bytes::new(),
        }
    }
}

impl Registry {
    /// Sends a request, answers one authentication challenge, and follows redirects of GET and HEAD.
    /// The response may have an error status.
    pub(super) async fn send(&self, what: &str, mut call: Call) -> Result<Response, OciError> {
        let mut authorized = false;
        let mut redirects = 0;
        loop {
            // Send credentials only to the registry's origin, never to a redirect target elsewhere.
            let is_registry = self.is_registry_origin(&call.url);
            let authorization = if is_registry {
                self.authorization.lock().await.clone()
            } else {
                None
            };
            let response = self.exchange(what, &call, authorization.as_ref()).await?;
            let status = response.status();
            let is_read = matches!(call.method, Method::GET | Method::HEAD);
            if status == StatusCode::UNAUTHORIZED && is_registry && !authorized {
                authorized = true;
                self.authorize(what, response.headers(), authorization)
                    .await?;
            } else if status.is_redirection() && is_read {
                redirects += 1;
                if redirects > REDIRECTS_MAX {
                    return Err(self.protocol(what, "too many redirects"));
                }
                call.url = self.location(what, &call.url, response.headers())?;
            } else {
                return Ok(response);
            }
        }
    }

    /// Sends a request and retries after 429, honouring `Retry-After` or backing off exponentially.
    pub(super) async fn exchange(
        &self,
        what: &str,
        call: &Call,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, OciError> {
        for backoff_s in BACKOFF_S {
            let response = self.exchange_once(what, call, authorization).await?;
            let retry_after = response.headers().get(header::RETRY_AFTER);
            let wait_s = retry_after
                .and_then(|value| value.to_str().ok()?.parse().ok())
                .unwrap_or(backoff_s);
            if response.status() != StatusCode::TOO_MANY_REQUESTS || wait_s > RETRY_AFTER_MAX_S {
                return Ok(response);
            }
            tokio::time::sleep(std::time::Duration::from_secs(wait_s)).await;
        }
        self.exchange_once(what, call, authorization).await
    }

    async fn exchange_once(
        &self,
        what: &str,
        call: &Call,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, OciError> {
        let sent = Arc::new(AtomicU64::new(0));
        // `Client::request` would turn a user name in the URL into an `Authorization` header.
        let mut request = Request::new(call.method.clone(), call.url.clone());
        let headers = request.headers_mut();
        if let Some(authorization) = authorization {
            headers.insert(header::AUTHORIZATION, authorization.clone());
        }
        if let Some(accept) = call.accept {
            headers.insert(header::ACCEPT, HeaderValue::from_static(accept));
        }
        if let Some(content_type) = call.content_type {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        if matches!(call.method, Method::POST | Method::PUT) {
            // Some registries require `Content-Length` even for an empty body.
            headers.insert(header::CONTENT_LENGTH, call.body.len().into());
            *request.body_mut() = Some(counted_body(call.body.clone(), Arc::clone(&sent)));
        }
        let host = call.url.authority().to_owned();
        let pending_response = self.client.execute(request);
        match self.with_idle_timeout(&sent, pending_response).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) if answers_without_tls(&error) => Err(self.protocol(
                what,
                "the registry uses plain HTTP; pass `--insecure` if you trust the network",
            )),
            Some(Err(error)) => Err(OciError::Unreachable {
                registry: host,
                what: what.to_owned(),
                // The URL may be a presigned one, which is a secret.
                source: error.without_url().into(),
            }),
            None => Err(self.timed_out(host, what)),
        }
    }

    /// Awaits `response`. Returns `None` if no bytes were uploaded during a full idle timeout.
    async fn with_idle_timeout<T>(
        &self,
        sent: &AtomicU64,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let mut response = std::pin::pin!(response);
        let mut before = None;
        loop {
            let waited = tokio::time::timeout(self.timeouts.idle, &mut response).await;
            if let Ok(response) = waited {
                return Some(response);
            }
            let now = sent.load(Ordering::Relaxed);
            if before.replace(now).unwrap_or(0) == now {
                return None;
            }
        }
    }

    /// Reads a response body of at most `bytes_max`, and passes each chunk to `on_chunk`.
    pub(super) async fn read(
        &self,
        what: &str,
        mut response: Response,
        bytes_max: u64,
        mut on_chunk: impl FnMut(&[u8]),
    ) -> Result<Bytes, OciError> {
        let too_large = || OciError::TooLarge {
            what: what.to_owned(),
            bytes_max,
        };
        if response
            .content_length()
            .is_some_and(|bytes| bytes > bytes_max)
        {
            return Err(too_large());
        }
        let mut bytes = Vec::new();
        loop {
            let chunk = tokio::time::timeout(self.timeouts.idle, response.chunk()).await;
            let chunk = chunk.map_err(|_| self.timed_out(self.name.clone(), what))?;
            let chunk = chunk.map_err(|error| OciError::Unreachable {
                registry: self.name.clone(),
                what: what.to_owned(),
                source: error.without_url().into(),
            })?;
            let Some(data) = chunk else {
                return Ok(bytes.into());
            };
            if bytes.len() as u64 + data.len() as u64 > bytes_max {
                return Err(too_large());
            }
            on_chunk(&data);
            bytes.extend_from_slice(&data);
        }
    }

    /// Returns the response if its status is in `expected`, otherwise the matching error.
    pub(super) async fn expect_status(
        &self,
        what: &str,
        response: Response,
        expected: &[StatusCode],
    ) -> Result<Response, OciError> {
        let status = response.status();
        if expected.contains(&status) {
            return Ok(response);
        }
        let registry = self.name.clone();
        let what = what.to_owned();
        if status == StatusCode::NOT_FOUND {
            return Err(OciError::NotFound { registry, what });
        }
        let body = self
            .read(&what, response, ERROR_BODY_BYTES_MAX, |_| {})
            .await;
        let message = body.map(|body| message(&body)).unwrap_or_default();
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Err(self.denied(&what, message));
        }
        Err(OciError::Refused {
            registry,
            what,
            status: status.as_u16(),
            message,
        })
    }

    /// Resolves the `Location` header against `from`. Rejects a downgrade from HTTPS to HTTP.
    pub(super) fn location(
        &self,
        what: &str,
        from: &Url,
        headers: &HeaderMap,
    ) -> Result<Url, OciError> {
        let location = headers.get(header::LOCATION);
        let location = location.and_then(|location| location.to_str().ok());
        let location =
            location.ok_or_else(|| self.protocol(what, "the `Location` header is missing"))?;
        let to = if location.starts_with('/') {
            from.join(location)
        } else {
            Url::parse(location)
        };
        let to = to.ok().filter(is_http);
        let to =
            to.ok_or_else(|| self.protocol(what, "the `Location` header is not a valid URL"))?;
        if from.scheme() == "https" && to.scheme() != "https" {
            return Err(self.protocol(what, "it redirects from https to http"));
        }
        Ok(to)
    }

    fn is_registry_origin(&self, url: &Url) -> bool {
        Url::parse(&self.origin).is_ok_and(|is_registry| is_registry.origin() == url.origin())
    }
}

/// Streams `bytes` and adds each chunk's length to `sent`, to tell a slow upload from a stalled one.
fn counted_body(mut bytes: Bytes, sent: Arc<AtomicU64>) -> Body {
    let chunks = std::iter::from_fn(move || {
        let chunk = bytes.split_to(bytes.len().min(UPLOAD_CHUNK_BYTES));
        sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        (!chunk.is_empty()).then(|| Ok::<_, Infallible>(Frame::data(chunk)))
    });
    Body::wrap(StreamBody::new(futures_util::stream::iter(chunks)))
}

/// Whether the scheme is `http` or `https`. Such a URL always has a host.
pub(super) fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

/// Extracts the message of an error response, prefixed with `: `. Empty for an unknown format.
fn message(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct ErrorResponse {
        #[serde(default)]
        errors: Vec<ErrorEntry>,
        /// Token services use this field instead of `errors`.
        details: Option<String>,
    }
    #[derive(Deserialize)]
    struct ErrorEntry {
        #[serde(default)]
        code: String,
        #[serde(default)]
        message: String,
    }
    let Ok(error_response) = serde_json::from_slice::<ErrorResponse>(body) else {
        return String::new();
    };
    let text = match (error_response.errors.first(), error_response.details) {
        (Some(entry), _) if entry.message.is_empty() => entry.code.clone(),
        (Some(entry), _) => entry.message.clone(),
        (None, details) => details.unwrap_or_default(),
    };
    match quoted(&text, MESSAGE_CHARS) {
        text if text.is_empty() => text,
        text => format!(": {text}"),
    }
}

/// Whether the server answered a TLS handshake with something else, such as plain HTTP.
fn answers_without_tls(error: &(dyn Error + 'static)) -> bool {
    let found = error.downcast_ref::<rustls::Error>();
    // `io::Error::source` skips the wrapped error, so use `get_ref`.
    let cause = match error.downcast_ref::<std::io::Error>() {
        Some(io_error) => io_error
            .get_ref()
            .map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    };
    matches!(found, Some(rustls::Error::InvalidMessage(_)))
        || cause.is_some_and(answers_without_tls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::Login;
    use crate::registry::Access;
    use crate::settings::Timeouts;

    fn registry(reference: &str, plain: bool) -> Registry {
        let reference = reference.parse().unwrap();
        let login = Login::Password {
            name: "ada".to_owned(),
            secret: "secret".to_owned(),
        };
        Registry::new(&reference, Access::Pull, plain, login, Timeouts::default()).unwrap()
    }

    fn resolve_location(from: &str, location: &str) -> Result<String, String> {
        let registry = registry("registry.example/shop", false);
        let headers = HeaderMap::from_iter([(header::LOCATION, location.parse().unwrap())]);
        let to = registry.location("x", &from.parse().unwrap(), &headers);
        to.map(|to| to.to_string())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn location_headers_are_resolved_and_validated() {
        let from = "https://registry.example/v2/shop/blobs/x";
        for (location, to) in [
            ("/v2/y?a=b", "https://registry.example/v2/y?a=b"),
            (
                "https://store.example:8443/y",
                "https://store.example:8443/y",
            ),
            ("//store.example/y", "https://store.example/y"),
        ] {
            assert_eq!(resolve_location(from, location).as_deref(), Ok(to));
        }
        for (location, expected) in [
            ("http://registry.example/y", "from https to http"),
            ("y", "not a valid URL"),
            ("ftp://store.example/y", "not a valid URL"),
        ] {
            let error = resolve_location(from, location).unwrap_err();
            assert!(error.contains(expected), "{location}: {error}");
        }
        let plain = resolve_location("http://localhost:5000/v2/x", "http://store.example/y");
        assert_eq!(plain.as_deref(), Ok("http://store.example/y"));
    }

    #[test]
    fn credentials_are_sent_only_to_the_registry_origin() {
        let registry = registry("registry.example/shop", false);
        for (url, is_registry) in [
            ("https://registry.example/v2/", true),
            ("https://registry.example:443/v2/", true),
            ("http://registry.example/v2/", false),
            ("https://registry.example:8443/v2/", false),
            ("https://store.example/v2/", false),
        ] {
            assert_eq!(
                registry.is_registry_origin(&url.parse().unwrap()),
                is_registry,
                "{url}"
            );
        }
    }

    #[tokio::test]
    async fn a_plain_http_registry_gets_the_insecure_hint() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap();
        tokio::spawn(async move {
            use tokio::io::{AsyncReadExt, AsyncWriteExt};
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 512]).await;
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        });
        let reference = format!("{host}/shop:1");
        let registry = registry(&reference, false);
        let fetched = registry.manifest(&reference.parse().unwrap()).await;
        let error = fetched.err().unwrap();
        assert_eq!(error.code(), "protocol", "{error:?}");
        assert!(error.to_string().contains("`--insecure`"), "{error}");
    }

    #[test]
    fn registry_error_messages_are_extracted_and_truncated() {
        let text = br#"{"errors":[{"code":"DENIED","message":"no\nway","detail":null}]}"#;
        assert_eq!(message(text), ": no way");
        assert_eq!(message(br#"{"errors":[{"code":"DENIED"}]}"#), ": DENIED");
        assert_eq!(message(br#"{"details":"bad password"}"#), ": bad password");
        for nothing in [&b"<html>"[..], b"{}", b"[]", b"", br#"{"errors":1}"#] {
            assert_eq!(message(nothing), "");
        }
        let long = format!(r#"{{"details":"{}"}}"#, "x".repeat(10_000));
        assert!(message(long.as_bytes()).chars().count() < 310);
    }
}
