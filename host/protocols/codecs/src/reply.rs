//! Encodes results and errors in the caller's binding.

use std::hash::Hasher;

use bytes::Bytes;
use http::header::{
    ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, RETRY_AFTER, VARY, WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use kgents_types::{Dialect, Failure, FailureKind, Payload};
use serde::{Deserialize, Serialize};

use crate::ai_catalog::CATALOG_TYPE;
use crate::error_body::{bare_rpc_error, rpc_error, status_error};
use crate::translate::{self, Object};

/// Content type of JSON-RPC and REST.
pub const JSON: &str = "application/json";
/// Content type of the HTTP+JSON binding. Source: A2A 1.0.1 §11.1.
pub const A2A_JSON: &str = "application/a2a+json";
/// The `Cache-Control` of cards. Short, because agents change within minutes.
const CARD_CACHE_CONTROL: &str = "max-age=60";
/// Content type of streams in both A2A bindings.
pub const EVENT_STREAM: &str = "text/event-stream";
/// The failure metadata key that becomes a `Retry-After` header, in whole seconds.
pub const RETRY_AFTER_FACT: &str = "retryAfterSeconds";
/// The failure metadata key that becomes an `Allow` header.
pub(crate) const ALLOW_FACT: &str = "allow";

/// How to encode the response to one request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplyShape {
    /// The request's binding.
    pub binding: ReplyBinding,
    /// Whether success is a stream of events.
    #[serde(default)]
    pub stream: bool,
}

/// The wire format of a response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplyBinding {
    /// A2A over JSON-RPC.
    JsonRpc {
        /// The request's id, raw; `null` where it could not be read.
        id: Payload,
    },
    /// A2A over HTTP+JSON.
    HttpJson,
    /// HTTP+JSON for a caller that does not name [`A2A_JSON`], such as any 1.0.0 client. Failures
    /// have the content type [`JSON`], as in the official Python server.
    HttpJsonPlain,
    /// A2A 0.3 over JSON-RPC.
    JsonRpc03 {
        /// The request's id, raw.
        id: Payload,
        /// The type of a successful result.
        object: Object,
    },
    /// A2A 0.3 over HTTP+JSON.
    HttpJson03 {
        /// The type of a successful result.
        object: Object,
    },
    /// The mesh's own `/v1`.
    Rest,
    /// The API of a language model.
    OpenAi(kgents_types::InferenceApi),
    /// An AI Catalog. It differs by caller, so no cache may store it.
    Catalog,
    /// An agent card, or another cacheable document.
    Card {
        /// The request's `If-None-Match` header.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        known: Option<String>,
    },
}

/// An encoded unary response.
#[derive(Clone, Debug, PartialEq)]
pub struct Encoded {
    /// HTTP status.
    pub status: StatusCode,
    /// The content type of the body.
    pub content_type: &'static str,
    /// `WWW-Authenticate` with 401, `Allow` with 405, `Retry-After` where it is
    /// known; empty otherwise.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The whole body.
    pub body: Bytes,
}

impl ReplyShape {
    /// Creates the shape of a unary response.
    #[must_use]
    pub fn new(binding: ReplyBinding) -> Self {
        Self {
            binding,
            stream: false,
        }
    }

    /// JSON-RPC before an id is known.
    pub(crate) fn rpc_without_id() -> Self {
        Self::new(ReplyBinding::JsonRpc {
            id: Payload::trusted(Bytes::from_static(b"null")),
        })
    }

    /// Negotiates the content type of HTTP+JSON from the request's `Content-Type` and `Accept`.
    pub(crate) fn negotiated(mut self, headers: &HeaderMap) -> Self {
        let names = |header| {
            let values = headers.get_all(header).iter();
            let lists = values.filter_map(|value| value.to_str().ok());
            lists.flat_map(|list| list.split(',')).any(is_a2a)
        };
        if self.binding == ReplyBinding::HttpJson && !names(CONTENT_TYPE) && !names(ACCEPT) {
            self.binding = ReplyBinding::HttpJsonPlain;
        }
        self
    }

    /// Encodes a unary response. Also used for a stream that fails before its first event.
    #[must_use]
    pub fn unary(&self, result: Result<&Payload, &Failure>) -> Encoded {
        if let (Ok(payload), ReplyBinding::Card { known }) = (result, &self.binding) {
            return card(payload, known.as_deref());
        }
        match result {
            Ok(payload) if self.binding == ReplyBinding::Catalog => Encoded {
                status: StatusCode::OK,
                content_type: CATALOG_TYPE,
                headers: vec![(CACHE_CONTROL, HeaderValue::from_static("private, no-store"))],
                body: payload.as_bytes().clone(),
            },
            Ok(payload) => Encoded {
                status: StatusCode::OK,
                content_type: self.content_type(),
                headers: Vec::new(),
                body: match self.id() {
                    Some(id) => rpc_success(b"", id, &self.in_request_dialect(payload), b"").into(),
                    None => self.in_request_dialect(payload),
                },
            },
            Err(failure) => self.encode_failure(failure),
        }
    }

    /// One Server-Sent Event.
    #[must_use]
    pub fn event(&self, result: Result<&Payload, &Failure>) -> Bytes {
        if let ReplyBinding::OpenAi(api) = self.binding {
            return crate::openai::event(api, result);
        }
        let mut frame = match (result, self.id()) {
            (Ok(payload), Some(id)) => {
                rpc_success(b"data: ", id, &self.in_request_dialect(payload), b"\n\n")
            }
            (Ok(payload), None) => [
                b"data: ",
                self.in_request_dialect(payload).as_ref(),
                b"\n\n",
            ]
            .concat(),
            (Err(failure), Some(id)) => {
                [b"data: ", rpc_error(id, failure).as_slice(), b"\n\n"].concat()
            }
            // An error event needs its own event name. Otherwise clients that skip unknown fields
            // would read it as an empty StreamResponse.
            (Err(failure), None) => [
                b"event: error\ndata: ",
                self.status_error(failure).as_slice(),
                b"\n\n",
            ]
            .concat(),
        };
        keep_on_one_line(&mut frame);
        Bytes::from(frame)
    }

    /// A comment that keeps an idle stream open; clients skip it.
    #[must_use]
    pub fn heartbeat(&self) -> Bytes {
        Bytes::from_static(b":\n\n")
    }

    /// Returns the content type of a unary response. A stream's is [`EVENT_STREAM`].
    #[must_use]
    pub fn content_type(&self) -> &'static str {
        match self.binding {
            ReplyBinding::HttpJson | ReplyBinding::HttpJsonPlain => A2A_JSON,
            _ => JSON,
        }
    }

    /// The request's id, where the binding is JSON-RPC.
    const fn id(&self) -> Option<&Payload> {
        match &self.binding {
            ReplyBinding::JsonRpc { id } | ReplyBinding::JsonRpc03 { id, .. } => Some(id),
            _ => None,
        }
    }

    /// Returns the payload in the request's dialect.
    fn in_request_dialect(&self, payload: &Payload) -> Bytes {
        let (dialect, object) = match &self.binding {
            ReplyBinding::JsonRpc03 { object, .. } => (Dialect::Json03, *object),
            ReplyBinding::HttpJson03 { object } => (Dialect::Rest03, *object),
            _ => return payload.as_bytes().clone(),
        };
        translate::answer(dialect, object, payload)
    }

    /// Encodes a failure for a binding without a JSON-RPC envelope.
    fn status_error(&self, failure: &Failure) -> Vec<u8> {
        match self.binding {
            ReplyBinding::HttpJson03 { .. } => bare_rpc_error(failure),
            ReplyBinding::OpenAi(api) => crate::openai::error(api, failure),
            _ => status_error(failure),
        }
    }

    fn encode_failure(&self, failure: &Failure) -> Encoded {
        let codes = failure.codes();
        let (status, body) = match self.id() {
            Some(id) => (codes.rpc_status, rpc_error(id, failure)),
            None => (codes.status, self.status_error(failure)),
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let (content_type, body) = if self.reads_events_only() && status == StatusCode::OK {
            (EVENT_STREAM, self.event(Err(failure)))
        } else if self.binding == ReplyBinding::HttpJsonPlain {
            (JSON, Bytes::from(body))
        } else {
            (self.content_type(), Bytes::from(body))
        };
        let mut encoded = Encoded {
            status,
            content_type,
            headers: failure_headers(failure),
            body,
        };
        if let ReplyBinding::OpenAi(_) = self.binding {
            crate::openai::amend_failure_headers(failure, &mut encoded.headers);
            if crate::openai::is_about_websocket(failure) {
                encoded.status = StatusCode::UPGRADE_REQUIRED;
            }
            if let Some(own) = crate::openai::provider_error(failure) {
                (encoded.status, encoded.content_type, encoded.body) = own;
            }
        }
        encoded
    }

    /// Whether the caller parses every response with a success status as events. The official 0.3
    /// clients do so after requesting a stream.
    /// Source: a2a-sdk 0.3.26 for Python, `client/transports/jsonrpc.py`.
    const fn reads_events_only(&self) -> bool {
        self.stream && matches!(self.binding, ReplyBinding::JsonRpc03 { .. })
    }
}

/// Whether a media type is [`A2A_JSON`] and does not have `q=0`. Source: RFC 9110 §12.4.2.
fn is_a2a(media_type: &str) -> bool {
    let mut parts = media_type.split(';').map(str::trim);
    let refuses = |part: &str| matches!(part.trim_end_matches(['0', '.']), "q=" | "Q=");
    parts
        .next()
        .is_some_and(|kind| kind.eq_ignore_ascii_case(A2A_JSON))
        && !parts.any(refuses)
}

/// Encodes a card with an ETag, or a 304 if the caller has it. Shared caches do not store the
/// response to an authenticated request (RFC 9111 §3.5).
fn card(card: &Payload, if_none_match: Option<&str>) -> Encoded {
    // An ETag needs no cryptographic hash.
    let mut hasher = std::hash::DefaultHasher::new();
    hasher.write(card.as_bytes());
    let tag = format!("\"{:016x}\"", hasher.finish());
    let is_same = |other: &str| other == "*" || other.strip_prefix("W/").unwrap_or(other) == tag;
    let is_cached = if_none_match
        .is_some_and(|if_none_match| if_none_match.split(',').map(str::trim).any(is_same));
    let (status, body) = if is_cached {
        (StatusCode::NOT_MODIFIED, Bytes::new())
    } else {
        (StatusCode::OK, card.as_bytes().clone())
    };
    let mut headers = vec![
        (CACHE_CONTROL, HeaderValue::from_static(CARD_CACHE_CONTROL)),
        // See `Address::for_client`.
        (VARY, HeaderValue::from_static("user-agent, a2a-version")),
    ];
    headers.extend(HeaderValue::from_str(&tag).map(|tag| (ETAG, tag)));
    Encoded {
        status,
        content_type: JSON,
        headers,
        body,
    }
}

fn failure_headers(failure: &Failure) -> Vec<(HeaderName, HeaderValue)> {
    let mut headers = Vec::new();
    if failure.kind == FailureKind::Unauthenticated {
        // RFC 6750 §3.
        headers.push((
            WWW_AUTHENTICATE,
            HeaderValue::from_static("Bearer realm=\"kgents\""),
        ));
    }
    for (name, value) in &failure.metadata {
        let header = match name.as_str() {
            RETRY_AFTER_FACT if value.parse::<u32>().is_ok() => RETRY_AFTER,
            ALLOW_FACT if failure.kind == FailureKind::MethodNotAllowed => ALLOW,
            _ => continue,
        };
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.push((header, value));
        }
    }
    headers
}

fn rpc_success(before: &[u8], id: &Payload, result: &[u8], after: &[u8]) -> Vec<u8> {
    [
        before,
        br#"{"jsonrpc":"2.0","id":"#,
        id.as_bytes(),
        br#","result":"#,
        result,
        b"}",
        after,
    ]
    .concat()
}

/// Replaces the line breaks of pretty-printed JSON by spaces, because they would end the `data:`
/// line. The two line feeds that end the frame stay.
fn keep_on_one_line(frame: &mut [u8]) {
    let start = if frame.starts_with(b"event: error\n") {
        b"event: error\n".len()
    } else {
        0
    };
    let end = frame.len().saturating_sub(2);
    for byte in frame.get_mut(start..end).unwrap_or_default() {
        if matches!(byte, b'\n' | b'\r') {
            *byte = b' ';
        }
    }
}
