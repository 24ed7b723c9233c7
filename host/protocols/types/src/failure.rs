//! The error type of a call, independent of the binding. `error_codes` has the wire codes.

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// Why a call did not succeed, before any binding's words for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The closed kind; decides every code and status.
    pub kind: FailureKind,
    /// One sentence, no stop, no secrets, user input in backticks.
    pub message: String,
    /// What the caller can do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Facts as name and value, sent as the ErrorInfo's metadata.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metadata: Vec<(String, String)>,
    /// The agent's own error when `kind` is `Agent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_error: Option<Box<AgentError>>,
}

/// An error that the agent itself answered, passed through.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AgentError {
    /// JSON-RPC code; mapped from the HTTP status and reason where the agent
    /// speaks HTTP+JSON.
    pub code: i64,
    /// `error.data` or `details` as received: a JSON array, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Payload>,
}

/// Every way a call can fail; exhaustive, so that a new one needs an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    // What the bytes were.
    /// Not JSON.
    Malformed,
    /// JSON, but not a JSON-RPC 2.0 request.
    InvalidRequest,
    /// A method or path that does not exist.
    UnknownMethod,
    /// A known method with arguments that do not fit; the message names the field.
    InvalidParams,
    /// Larger than the listener takes.
    TooLarge,
    /// A path that exists, with another HTTP method.
    MethodNotAllowed,
    /// A body whose `Content-Type` is not read here. A2A's own `ContentType` is about the
    /// parts of a message. Source: RFC 9110 §15.5.16; A2A 1.0.1 §3.3.2.
    MediaType,
    // A2A's own.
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
    /// The agent answered an error of its own; see `agent_error`.
    Agent,
    // The mesh's.
    /// No identity, or one that does not verify: 401.
    Unauthenticated,
    /// Policy says no: 403.
    Denied,
    /// No such agent, or none the caller may see: 404.
    UnknownAgent,
    /// No agent fits the question and no fallback is configured.
    NobodyFound,
    /// The budget does not cover it: 429.
    BudgetExhausted,
    /// A rule of the operator holds such requests back for now: 429.
    RateLimited,
    /// The agent cannot be reached: 502.
    Unreachable,
    /// The agent did not answer in time: 504.
    TimedOut,
    /// The mesh cannot do it now (audit disk full, shutting down): 503.
    Unavailable,
    /// A card or resource that is refused (its field is named): 422.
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
        }
    }

    /// Adds what the caller can do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds one fact.
    #[must_use]
    pub fn fact(mut self, name: &str, value: impl Into<String>) -> Self {
        self.metadata.push((name.to_owned(), value.into()));
        self
    }
}
