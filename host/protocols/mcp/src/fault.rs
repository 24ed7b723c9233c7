//! MCP errors and their codes. Source: MCP 2026-07-28, "Error Codes".

use http::StatusCode;
use kgents_types::Failure;
use serde::{Deserialize, Serialize};

use crate::object::Raw;

/// The body is not JSON.
pub const PARSE: i64 = -32700;
/// The JSON is not a valid request.
pub const INVALID_REQUEST: i64 = -32600;
/// No such method.
pub const METHOD_NOT_FOUND: i64 = -32601;
/// Invalid arguments, or an unknown resource.
pub const INVALID_PARAMS: i64 = -32602;
/// An internal error.
pub const INTERNAL: i64 = -32603;
/// The resource does not exist. Used up to revision 2025-11-25.
pub const RESOURCE_NOT_FOUND: i64 = -32002;
/// Headers do not match the body.
pub const HEADER_MISMATCH: i64 = -32020;
/// The client lacks a required capability.
pub const MISSING_CAPABILITY: i64 = -32021;
/// The protocol version is not supported.
pub const UNSUPPORTED_VERSION: i64 = -32022;
/// The upstream server has lost a client's session. This code is specific to kgents.
pub const SESSION_LOST: i64 = -32044;

/// The `error` object of a JSON-RPC response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    /// One of the codes above, or the server's own.
    pub code: i64,
    /// One sentence.
    pub message: String,
    /// Additional details.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Raw>,
    /// Overrides the HTTP status that the code implies.
    #[serde(skip)]
    pub status: Option<StatusCode>,
    /// Whether the client's request provably did not reach the server.
    #[serde(skip)]
    pub is_undelivered: bool,
    /// The failure that the mesh's transport reported, with its cause, hint and detail.
    #[serde(skip)]
    pub source: Option<Box<Failure>>,
}

impl Fault {
    /// A fault without data.
    pub fn new(code: i64, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            data: None,
            status: None,
            is_undelivered: false,
            source: None,
        }
    }

    /// Wraps the failure of a server that did not respond.
    #[must_use]
    pub fn unreachable(failure: Failure) -> Self {
        Self::new(INTERNAL, "")
            .status(StatusCode::BAD_GATEWAY)
            .because(failure)
    }

    /// Sets the failure that the exchange gets for this fault, and takes its message.
    #[must_use]
    pub fn because(mut self, failure: Failure) -> Self {
        self.message.clone_from(&failure.message);
        self.source = Some(Box::new(failure));
        self
    }

    /// Marks a failure of the handshake, before the client's request was sent.
    #[must_use]
    pub(crate) const fn undelivered(mut self) -> Self {
        self.is_undelivered = true;
        self
    }

    /// Adds data.
    #[must_use]
    pub fn data<T: Serialize>(mut self, data: &T) -> Self {
        self.data = serde_json::value::to_raw_value(data).ok();
        self
    }

    /// Sets the HTTP status.
    #[must_use]
    pub const fn status(mut self, status: StatusCode) -> Self {
        self.status = Some(status);
        self
    }

    /// Creates the error for a request that never reached the server, which had not started or
    /// had exited. It is safe to retry after reconnecting.
    pub fn unsent(message: impl Into<String>) -> Self {
        Self::new(INTERNAL, message).status(StatusCode::MISDIRECTED_REQUEST)
    }

    /// Creates the error for a server's HTTP status 429, with its `Retry-After`.
    #[must_use]
    pub fn rate_limited(retry_after_seconds: Option<u32>) -> Self {
        let fault = Self::new(INTERNAL, "the agent is limiting its rate (HTTP 429)");
        let fault = fault.status(StatusCode::TOO_MANY_REQUESTS);
        match retry_after_seconds {
            Some(seconds) => fault.data(&seconds),
            None => fault,
        }
    }

    /// Whether nothing of the request was sent.
    #[must_use]
    pub fn is_unsent(&self) -> bool {
        self.status == Some(StatusCode::MISDIRECTED_REQUEST)
    }

    /// Whether the error was generated locally because the server did not respond.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        self.is_unsent() || self.status == Some(StatusCode::BAD_GATEWAY)
    }

    /// Whether the caller's credentials are missing, invalid or expired.
    #[must_use]
    pub fn is_unauthenticated(&self) -> bool {
        self.status == Some(StatusCode::UNAUTHORIZED)
    }

    /// Creates the error that tells a client to start a new session.
    #[must_use]
    pub fn session_lost() -> Self {
        let message = "the server's session is lost, with its state; start a new one";
        Self::new(SESSION_LOST, message).status(StatusCode::NOT_FOUND)
    }

    /// Creates an `InvalidParams` error.
    pub fn params(message: impl Into<String>) -> Self {
        Self::new(INVALID_PARAMS, message)
    }

    /// Creates a `MethodNotFound` error.
    #[must_use]
    pub fn method(name: &str) -> Self {
        let name: String = name.chars().take(64).collect();
        Self::new(METHOD_NOT_FOUND, format!("unknown method `{name}`"))
    }

    /// Returns the HTTP status for this error under the modern revision.
    #[must_use]
    pub fn http_status(&self) -> StatusCode {
        self.status.unwrap_or(match self.code {
            PARSE | INVALID_REQUEST | HEADER_MISMATCH | MISSING_CAPABILITY
            | UNSUPPORTED_VERSION => StatusCode::BAD_REQUEST,
            METHOD_NOT_FOUND => StatusCode::NOT_FOUND,
            _ => StatusCode::OK,
        })
    }
}
