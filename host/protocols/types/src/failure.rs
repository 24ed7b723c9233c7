//! The error type of a call, independent of the binding. `error_codes` has the wire codes.

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// Determines every code and status.
    pub kind: FailureKind,
    /// One sentence without a period or secrets; user input is in backticks.
    pub message: String,
    /// A suggested fix for the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Key-value pairs, sent as the ErrorInfo's metadata.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metadata: Vec<(String, String)>,
    /// The agent's own error when `kind` is `Agent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_error: Option<Box<AgentError>>,
    /// A model provider's own error, which the caller gets instead of the mesh's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_error: Option<Box<ProviderError>>,
    /// Whether the request provably did not reach the agent. It then costs nothing and is safe to
    /// retry. Only the mesh sets this; no codec reads or writes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undelivered: bool,
    /// The source of the error, for the operator: addresses, a program's last lines, an upstream's
    /// own words. It is never serialized, so it reaches no caller. Set it with [`Self::with_detail`].
    #[serde(skip)]
    pub detail: Option<Box<str>>,
}

/// An error that a model provider returned, passed through to the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderError {
    /// The HTTP status. It is 200 for an error in a successful response or in a stream.
    pub status: u16,
    /// The response body or the event's data, with the provider's key masked.
    pub body: String,
}

/// An error that the agent returned, passed through to the caller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AgentError {
    /// JSON-RPC code; mapped from the HTTP status and reason where the agent
    /// speaks HTTP+JSON.
    pub code: i64,
    /// `error.data` or `details` as received: a JSON array, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Payload>,
}

/// Every way a call can fail. Exhaustive, so that a new kind must be given its codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    // Invalid requests.
    /// Not JSON.
    Malformed,
    /// JSON, but not a JSON-RPC 2.0 request.
    InvalidRequest,
    /// A method or path that does not exist.
    UnknownMethod,
    /// A known method with invalid arguments; the message names the field.
    InvalidParams,
    /// Larger than the listener's limit.
    TooLarge,
    /// A path that exists, with another HTTP method.
    MethodNotAllowed,
    /// An unsupported `Content-Type` header. A2A's `ContentType` is about the parts of a message
    /// instead. Source: RFC 9110 §15.5.16; A2A 1.0.1 §3.3.2.
    MediaType,
    // Defined by A2A.
    /// A2A TaskNotFoundError.
    TaskNotFound,
    /// A2A TaskNotCancelableError.
    TaskNotCancelable,
    /// A2A PushNotificationNotSupportedError.
    PushNotSupported,
    /// A2A UnsupportedOperationError.
    Unsupported,
    /// A2A ContentTypeNotSupportedError.
    ContentType,
    /// A2A InvalidAgentResponseError.
    InvalidAgentResponse,
    /// A2A ExtendedAgentCardNotConfiguredError.
    NoExtendedCard,
    /// A2A ExtensionSupportRequiredError.
    ExtensionRequired,
    /// A2A VersionNotSupportedError.
    VersionNotSupported,
    /// The agent returned an error; see `agent_error`.
    Agent,
    // Defined by the mesh.
    /// No identity, or one that does not verify: 401.
    Unauthenticated,
    /// Denied by policy: 403.
    Denied,
    /// No such agent, or none the caller may see: 404.
    UnknownAgent,
    /// No agent matches the question and no fallback is configured.
    NobodyFound,
    /// The caller's budget is exhausted: 429.
    BudgetExhausted,
    /// Throttled by a rule of the operator, or by the agent: 429.
    RateLimited,
    /// The request's chain is too deep, or repeats itself too often: 422.
    LoopDetected,
    /// The agent cannot be reached: 502.
    Unreachable,
    /// The agent did not answer in time: 504.
    TimedOut,
    /// The mesh is temporarily unavailable (audit disk full, shutting down): 503.
    Unavailable,
    /// An invalid card or resource; the message names the field: 422.
    Refused,
    /// A bug; the log has the detail: 500.
    Internal,
}

impl Failure {
    /// A failure with a message only.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            hint: None,
            metadata: Vec::new(),
            agent_error: None,
            provider_error: None,
            is_undelivered: false,
            detail: None,
        }
    }

    /// Marks that the request did not reach the agent.
    #[must_use]
    pub const fn undelivered(mut self) -> Self {
        self.is_undelivered = true;
        self
    }

    /// Sets the suggested fix.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn fact(mut self, name: &str, value: impl Into<String>) -> Self {
        self.metadata.push((name.to_owned(), value.into()));
        self
    }
}
