//! HTTP handling shared by the mesh's listener and the gateway: bearer tokens, the public URL,
//! body limits, response headers, and errors for an unavailable nucleus.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use kgents_types::{Call, Failure, FailureKind, InferenceApi, Payload, ReplyHead};

use crate::decode::{decode, decode_routed};
use crate::exchange_wire::WireError;
use crate::head::RequestHead;
use crate::headers::{add_of_reply, media_type};
pub use crate::path::names_right_path;
use crate::path::{Refusal, Route, accepts, is_model_path};
use crate::reply::{Encoded, ReplyBinding, ReplyShape};
use crate::{content_encoding, openai};

/// The liveness probe; needs no authentication.
pub const HEALTH_PATH: &str = "/healthz";
/// The readiness probe; needs no authentication.
pub const READY_PATH: &str = "/readyz";
/// The path prefix to which agents post push notifications.
pub const NOTIFICATIONS_PATH: &str = "/v1/notifications/";
const PLAIN: &str = "text/plain; charset=utf-8";
/// The idle time after which a stream gets a heartbeat. Proxies commonly close a connection that
/// is idle for 30 to 60 seconds.
pub const HEARTBEAT_AFTER: Duration = Duration::from_secs(15);
/// How long a caller may take to send a body.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The body size limit for unauthenticated callers: enough to decode the request for the refusal,
/// but too little to exhaust memory.
pub const UNAUTHENTICATED_BYTES_MAX: usize = 64 * 1024;
/// How much of an oversized body is read and discarded before the connection is closed. Closing
/// with unread bytes resets the connection, and the caller would lose the response.
pub const DRAIN_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long an oversized body is drained.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the request's bearer token. Another scheme yields an empty token, which never verifies.
#[must_use]
pub fn bearer(headers: &HeaderMap) -> Option<String> {
    bearer_in(headers, AUTHORIZATION)
}

/// Returns the token of a request to `path`. Model clients may send it as Anthropic's `x-api-key`
/// or Azure's `api-key`. `Authorization` takes precedence, unless only the other header has the form
/// of a credential of the mesh: some clients also send the token of their vendor's login.
#[must_use]
pub fn token(headers: &HeaderMap, path: &str) -> Option<String> {
    let bearer = bearer(headers);
    let is_repeated = headers.get_all(AUTHORIZATION).iter().nth(1).is_some();
    if is_repeated || bearer.as_deref().is_some_and(is_mesh_token) || !is_model_path(path) {
        return bearer;
    }
    let names = ["x-api-key", "api-key"];
    let values = names.iter().flat_map(|name| headers.get_all(*name));
    let keys = values.map(|value| value.to_str().unwrap_or_default().trim());
    let (own, foreign): (Vec<_>, Vec<_>) = keys.partition(|key| is_mesh_token(key));
    // Keys that differ yield an empty token, which never verifies.
    let agreed = |keys: &[&str]| {
        let key = keys.first()?;
        let is_agreed = keys.iter().all(|other| other == key);
        Some(if is_agreed { *key } else { "" }.to_owned())
    };
    agreed(&own).or(bearer).or_else(|| agreed(&foreign))
}

/// Whether a token has the form of an API key of the mesh, or of a JWT.
fn is_mesh_token(token: &str) -> bool {
    token.starts_with("kgk_") || token.starts_with("eyJ")
}

/// Like [`bearer`], for another header with the syntax of `Authorization`.
#[must_use]
pub fn bearer_in(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?.to_str().unwrap_or_default();
    if values.next().is_some() {
        // Reject duplicates: a proxy may have checked the other one.
        return Some(String::new());
    }
    let (scheme, token) = value.split_at_checked("bearer ".len()).unwrap_or_default();
    let is_bearer = scheme.eq_ignore_ascii_case("bearer ");
    Some(if is_bearer {
        token.trim().to_owned()
    } else {
        String::new()
    })
}

/// Returns the base URL for cards: the configured public URL, or else one built from the caller's
/// `Host`, or else `fallback`.
#[must_use]
pub fn base_url(public_url: Option<&str>, host: Option<&str>, fallback: &str) -> String {
    if let Some(url) = public_url {
        return url.trim_end_matches('/').to_owned();
    }
    match host.map(str::parse::<Authority>) {
        Some(Ok(authority)) if !authority.as_str().contains('@') => {
            ["http://", authority.as_str()].concat()
        }
        _ => fallback.to_owned(),
    }
}

/// Returns the body size limit of a path. `body_max` is the configured limit.
#[must_use]
pub fn path_bytes(body_max: usize, path: &str) -> usize {
    if is_model_path(path) {
        crate::exchange_wire::model_bytes_max(body_max)
    } else {
        body_max
    }
}

/// Returns the body size limit for a caller. `body_max` applies to authenticated callers.
#[must_use]
pub fn body_bytes(body_max: usize, is_authenticated: bool) -> usize {
    if is_authenticated {
        body_max
    } else {
        body_max.min(UNAUTHENTICATED_BYTES_MAX)
    }
}

/// Whether a body of this stated length is within the limit for anonymous callers. That of a model
/// call may be compressed.
#[must_use]
pub fn is_small(path: &str, length: Option<u64>) -> bool {
    length.is_some_and(|length| length <= UNAUTHENTICATED_BYTES_MAX as u64) && !is_model_path(path)
}

/// The failure for a request without a token.
#[must_use]
pub fn no_identity() -> Failure {
    Failure::new(FailureKind::Unauthenticated, "missing bearer token")
        .hint("send `Authorization: Bearer $(kgents token)`")
}

/// The failure for a body of more than `max` bytes.
#[must_use]
pub fn too_large(max: usize) -> Failure {
    Failure::new(
        FailureKind::TooLarge,
        format!("the body exceeds {max} bytes"),
    )
    .hint("send a smaller body, or raise `limits.body` in mesh.yaml")
}

/// The failure for a truncated body.
#[must_use]
pub fn body_truncated() -> Failure {
    Failure::new(FailureKind::Malformed, "the body was truncated")
}

/// The failure for a body that took longer than [`BODY_TIMEOUT`].
#[must_use]
pub fn body_timed_out() -> Failure {
    Failure::new(FailureKind::Malformed, "timed out reading the body")
}

/// Decodes a request, and returns the call or failure with the shape of its response. If the
/// endpoint has a body, `read` reads at most `max` bytes, which also limit its decompressed size.
pub async fn read_request<F>(
    head: RequestHead<'_>,
    max: impl FnOnce() -> usize,
    read: impl FnOnce(usize) -> F,
) -> (Result<Call, Failure>, ReplyShape)
where
    F: Future<Output = Result<Bytes, Failure>>,
{
    let route = accepts(head.method, head.path);
    let is_model = is_model_path(head.path);
    // An upload to an API that is not served is read too. Its sender would otherwise see a reset.
    let needs_body = match &route {
        Ok(route) => route.needs_body(),
        Err(it) => head.method == Method::POST && (is_model || names_right_path(&it.failure)),
    };
    let (body, max) = match needs_body.then(max) {
        Some(max) => (read(max).await, max),
        None => (Ok(Bytes::new()), 0),
    };
    let decoded = match (route, body) {
        (route, body) if is_model => {
            model_body(&head, route, body, max).and_then(|body| decode(&head, body))
        }
        (Ok(route), Ok(body)) => decode_routed(&head, route, body),
        (Ok(route), Err(failure)) => Err(Refusal::new(failure, route.reply())),
        (Err(refusal), _) => Err(refusal),
    };
    let (call, reply) = match decoded {
        Ok(decoded) => (Ok(decoded.call), decoded.reply),
        Err(refusal) => (Err(*refusal.failure), refusal.reply),
    };
    (call, reply.negotiated(head.headers))
}

/// Returns the plain body of a request to a model API, or its refusal in the client's format.
fn model_body(
    head: &RequestHead<'_>,
    route: Result<Route<'_>, Refusal>,
    body: Result<Bytes, Failure>,
    max: usize,
) -> Result<Bytes, Refusal> {
    let (reply, body) = match route {
        Ok(route) if route.needs_body() => {
            let plain = |body| content_encoding::decode(head.headers, body, max);
            (route.reply(), body.and_then(plain))
        }
        Ok(route) => (route.reply(), body),
        // Both vendors have paths such as `/v1/files`.
        Err(refusal) if head.headers.contains_key("anthropic-version") => {
            let binding = ReplyBinding::OpenAi(InferenceApi::Messages);
            (ReplyShape::new(binding), Err(*refusal.failure))
        }
        Err(refusal) => (refusal.reply, Err(*refusal.failure)),
    };
    let body = openai::refuse_websocket(head.headers).and(body);
    body.map_err(|failure| Refusal::new(failure, reply))
}

/// An encoded unary result.
#[derive(Clone, Debug, PartialEq)]
pub enum UnaryReply {
    /// An ordinary response.
    Whole(Encoded),
    /// The single event of a stream, because the caller asked for a stream.
    Event(Bytes),
}

impl ReplyShape {
    /// Encodes a unary result in the caller's binding.
    #[must_use]
    pub fn once(&self, result: Result<&Payload, &Failure>) -> UnaryReply {
        if self.stream && result.is_ok() {
            UnaryReply::Event(self.event(result))
        } else {
            UnaryReply::Whole(self.unary(result))
        }
    }
}

/// Builds a plain-text response, for probes.
#[must_use]
pub fn plain(status: StatusCode, text: &str) -> Encoded {
    Encoded {
        status,
        content_type: PLAIN,
        headers: Vec::new(),
        body: Bytes::from(text.to_owned()),
    }
}

/// Builds the headers of a unary response.
#[must_use]
pub fn unary_headers(head: &ReplyHead, encoded: &Encoded) -> HeaderMap {
    let mut headers = headers(head, encoded.content_type);
    headers.extend(encoded.headers.iter().cloned());
    headers
}

/// Builds the headers of a streamed response. They forbid caching and buffering by proxies.
#[must_use]
pub fn stream_headers(head: &ReplyHead, content_type: &'static str) -> HeaderMap {
    let mut headers = headers(head, content_type);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    let buffering = HeaderName::from_static("x-accel-buffering");
    headers.insert(buffering, HeaderValue::from_static("no"));
    headers
}

fn headers(head: &ReplyHead, content_type: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(8);
    headers.insert(CONTENT_TYPE, media_type(content_type));
    if !head.event.is_empty() {
        add_of_reply(head, &mut headers);
    }
    headers
}

/// Why a gateway got no response from its nucleus. `Display` is for the gateway's log, and never
/// includes a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NucleusError {
    /// A variable of the gateway is missing or invalid.
    #[error("the variable `{variable}` {why}")]
    Variable {
        /// Its name.
        variable: &'static str,
        /// What is wrong with it.
        why: Cow<'static, str>,
    },
    /// Connecting failed, so the request was not sent.
    #[error("the nucleus cannot be reached: {0}")]
    Unreachable(String),
    /// The connection closed before a response; the call may have been executed.
    #[error("lost the connection to the nucleus: {0}")]
    Lost(String),
    /// The nucleus rejected the gateway's request.
    #[error("the nucleus returned {0}")]
    Refused(StatusCode),
    /// The response is malformed.
    #[error("invalid response from the nucleus: {0}")]
    BadResponse(WireError),
}

impl NucleusError {
    /// Converts the error to a failure for the caller, without revealing the nucleus's address.
    /// `body_max` is this gateway's body size limit.
    #[must_use]
    pub fn failure(&self, body_max: usize) -> Failure {
        let (message, hint) = match self {
            Self::Variable { .. } => (
                "this gateway is not configured",
                "operator: the gateway's log names the variable",
            ),
            Self::Unreachable(_) => (
                "the mesh behind this gateway cannot be reached",
                "operator: check that the nucleus is running and that `nucleus_url` is its \
                 address",
            ),
            Self::Lost(_) => (
                "this gateway lost its connection to the mesh before the response",
                "check the audit trail to see whether the call was carried out",
            ),
            Self::Refused(StatusCode::PAYLOAD_TOO_LARGE) => return too_large(body_max),
            Self::Refused(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => (
                "the mesh rejected this gateway's token",
                "operator: replace `gateway_token` with a key from `kgents keys create --gateway NAME`",
            ),
            Self::Refused(status) if status.is_server_error() => (
                "the mesh behind this gateway is unavailable",
                "operator: see the nucleus's log",
            ),
            Self::BadResponse(WireError::CutOff) => (
                "the mesh's response was truncated",
                "check the mesh's audit trail to see whether the call was carried out",
            ),
            Self::Refused(_) | Self::BadResponse(_) => (
                "this gateway cannot parse the mesh's response",
                "operator: the gateway and the nucleus must be the same version",
            ),
        };
        Failure::new(FailureKind::Unavailable, message).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::reply::EVENT_STREAM;

    fn token(value: &[u8]) -> Option<String> {
        let mut headers = HeaderMap::new();
        let value = HeaderValue::from_bytes(value).unwrap();
        headers.insert(AUTHORIZATION, value);
        bearer(&headers)
    }

    #[test]
    fn only_the_bearer_scheme_yields_a_token() {
        assert_eq!(bearer(&HeaderMap::new()), None);
        for (value, expected) in [
            ("Bearer abc", "abc"),
            ("bearer  abc ", "abc"),
            ("Basic abc", ""),
            ("abc", ""),
            ("", ""),
        ] {
            assert_eq!(
                token(value.as_bytes()).as_deref(),
                Some(expected),
                "{value}"
            );
        }
    }

    #[test]
    fn duplicate_authorization_headers_yield_an_invalid_token() {
        let mut headers = HeaderMap::new();
        headers.append(AUTHORIZATION, HeaderValue::from_static("Bearer a"));
        headers.append(AUTHORIZATION, HeaderValue::from_static("Bearer b"));
        assert_eq!(bearer(&headers).as_deref(), Some(""));
    }

    #[test]
    fn the_base_url_is_the_public_url_or_else_the_host_header() {
        let check = |public, host, expected: &str| {
            assert_eq!(base_url(public, host, "http://here"), expected, "{host:?}");
        };
        check(
            Some("https://m.example/"),
            Some("evil"),
            "https://m.example",
        );
        check(None, Some("m.example:80"), "http://m.example:80");
        check(None, Some("user@m.example"), "http://here");
        check(None, Some("a b"), "http://here");
        check(None, None, "http://here");
    }

    #[test]
    fn an_unauthenticated_caller_has_a_lower_body_limit() {
        assert_eq!(body_bytes(1 << 20, true), 1 << 20);
        assert_eq!(body_bytes(1 << 20, false), UNAUTHENTICATED_BYTES_MAX);
        assert_eq!(body_bytes(1024, false), 1024);
    }

    #[test]
    fn a_stream_is_neither_cached_nor_buffered() {
        let none = ReplyHead::default();
        let headers = stream_headers(&none, EVENT_STREAM);
        assert_eq!(headers.get("cache-control").unwrap(), "no-cache");
        assert_eq!(headers.get("x-accel-buffering").unwrap(), "no");
        assert_eq!(headers.get("content-type").unwrap(), EVENT_STREAM);
        assert_eq!(headers.len(), 3);
        let head = ReplyHead {
            event: "evt-1".into(),
            ..none
        };
        assert!(stream_headers(&head, EVENT_STREAM).contains_key("kgents-event"));
        let refused = ReplyShape::rpc_without_id().unary(Err(&no_identity()));
        let headers = unary_headers(&ReplyHead::default(), &refused);
        assert!(headers.contains_key("www-authenticate"));
        assert!(!headers.contains_key("kgents-event"));
    }

    #[test]
    fn failures_do_not_reveal_the_nucleus_address() {
        let faults = [
            NucleusError::Variable {
                variable: "nucleus_url",
                why: "secret-place".into(),
            },
            NucleusError::Unreachable("secret-place".into()),
            NucleusError::Refused(StatusCode::UNAUTHORIZED),
            NucleusError::Refused(StatusCode::SERVICE_UNAVAILABLE),
            NucleusError::Refused(StatusCode::NOT_FOUND),
            NucleusError::BadResponse(WireError::CutOff),
            NucleusError::BadResponse(WireError::NotALine),
        ];
        for fault in faults {
            let failure = fault.failure(7);
            assert_eq!(failure.kind, FailureKind::Unavailable, "{fault}");
            let hint = failure.hint.unwrap_or_default();
            assert!(!format!("{} {hint}", failure.message).contains("secret"));
            assert!(!hint.is_empty(), "{fault}");
        }
        let failure = NucleusError::Refused(StatusCode::PAYLOAD_TOO_LARGE).failure(7);
        assert_eq!(failure, too_large(7));
    }

    proptest! {
        /// A request with any `Authorization` header is never treated as anonymous.
        #[test]
        fn an_authorization_header_never_panics_or_counts_as_anonymous(
            value in prop::collection::vec(any::<u8>().prop_filter("fit for a header", |b| *b == b'\t' || (*b >= 32 && *b != 127)), 0..60),
        ) {
            prop_assert!(token(&value).is_some());
        }

        #[test]
        fn every_host_header_yields_a_valid_url(host in "[\\PC]{0,30}") {
            let url = base_url(None, Some(&host), "http://here");
            let read = url.parse::<http::Uri>();
            prop_assert!(read.is_ok_and(|uri| uri.authority().is_some()), "{}", url);
        }
    }
}
