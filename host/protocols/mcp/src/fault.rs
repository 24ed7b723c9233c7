//! MCP errors and their codes. Source: MCP 2026-07-28, "Error Codes".

use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::object::Raw;

/// The bytes are no JSON.
pub const PARSE: i64 = -32700;
/// JSON, but no request.
pub const INVALID_REQUEST: i64 = -32600;
/// No such method.
pub const METHOD_NOT_FOUND: i64 = -32601;
/// Arguments that do not fit; also a resource that is not there.
pub const INVALID_PARAMS: i64 = -32602;
/// Something went wrong here.
pub const INTERNAL: i64 = -32603;
/// A resource that is not there, up to 2025-11-25.
pub const RESOURCE_NOT_FOUND: i64 = -32002;
/// Headers say something else than the body.
pub const HEADER_MISMATCH: i64 = -32020;
/// The client cannot do what it takes.
pub const MISSING_CAPABILITY: i64 = -32021;
/// The version is not spoken here.
pub const UNSUPPORTED_VERSION: i64 = -32022;

/// The member `error` of an answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    /// One of the codes above, or the server's own.
    pub code: i64,
    /// One sentence.
    pub message: String,
    /// More about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Raw>,
    /// The HTTP status that goes with it where the code alone does not tell.
    #[serde(skip)]
    pub status: Option<StatusCode>,
}

impl Fault {
    /// A fault without data.
    pub fn new(code: i64, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            data: None,
            status: None,
        }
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

    /// The server has not begun, or ended meanwhile, and got nothing of the request: whoever
    /// begins anew may send it again.
    pub fn unsent(message: impl Into<String>) -> Self {
        Self::new(INTERNAL, message).status(StatusCode::MISDIRECTED_REQUEST)
    }

    /// Whether nothing of the request was sent.
    #[must_use]
    pub fn is_unsent(&self) -> bool {
        self.status == Some(StatusCode::MISDIRECTED_REQUEST)
    }

    /// Whether the server has not answered, and this is what is said instead.
    #[must_use]
    pub fn is_unreached(&self) -> bool {
        self.is_unsent() || self.status == Some(StatusCode::BAD_GATEWAY)
    }

    /// Whether the mesh does not know who asks, or not any more.
    #[must_use]
    pub fn is_unauthenticated(&self) -> bool {
        self.status == Some(StatusCode::UNAUTHORIZED)
    }

    /// Arguments that do not fit.
    pub fn params(message: impl Into<String>) -> Self {
        Self::new(INVALID_PARAMS, message)
    }

    /// A method that is not there.
    #[must_use]
    pub fn method(name: &str) -> Self {
        let name: String = name.chars().take(64).collect();
        Self::new(METHOD_NOT_FOUND, format!("unknown method `{name}`"))
    }

    /// The status of an answer with this fault, in the revision since which one belongs to
    /// each code.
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
