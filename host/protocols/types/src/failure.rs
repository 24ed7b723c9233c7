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
///
/// docs/reference/errors.md is generated from the comments: the meaning, then what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    // Invalid requests.
    /// The request body is not valid JSON, was cut short, or arrived too slowly.
    ///
    /// Send one complete JSON document.
    Malformed,
    /// The body is JSON, but not a JSON-RPC 2.0 request. Batches are not supported.
    ///
    /// Send one object with `jsonrpc`, `id` and `method`.
    InvalidRequest,
    /// The JSON-RPC method or the path does not exist.
    ///
    /// Check the spelling of the method and the path.
    UnknownMethod,
    /// A field of the request is missing, repeated or invalid.
    ///
    /// Correct the field that the message names.
    InvalidParams,
    /// The body is larger than `limits.body`, or the `x-` headers are larger than 16 KiB.
    ///
    /// Send less, or raise `limits.body` in mesh.yaml.
    TooLarge,
    /// The path exists, but not with this HTTP method.
    ///
    /// Use a method from the response's `Allow` header.
    MethodNotAllowed,
    /// The request's `Content-Type` header does not name JSON.
    ///
    /// Send `Content-Type: application/json`.
    ///
    /// Source: RFC 9110 §15.5.16; A2A 1.0.1 §3.3.2.
    MediaType,
    // Defined by A2A.
    /// The task is unknown, has expired, or belongs to another caller.
    ///
    /// Use the identity that started the task. `kgents tasks list` shows your tasks.
    TaskNotFound,
    /// The agent cannot cancel the task, usually because the task has ended.
    ///
    /// Check the task's state with `kgents tasks get ID`.
    TaskNotCancelable,
    /// The agent refused to send push notifications.
    ///
    /// Poll the task, or subscribe to it.
    PushNotSupported,
    /// The agent does not support the operation, such as streaming. Subscribing to a task that has
    /// ended also gives this error.
    ///
    /// Check the capabilities in the agent's card. Read an ended task with `GetTask`.
    Unsupported,
    /// The agent does not accept the media type of a part of the message.
    ///
    /// Use one of the input modes in the agent's card.
    ContentType,
    /// The agent's response is not valid A2A, or its stream ended while the task was still running.
    ///
    /// Read the agent's log. After a stream has ended early, the task may still finish.
    InvalidAgentResponse,
    /// The agent's card announces an extended card, but the agent has none.
    ///
    /// Use the agent's public card.
    NoExtendedCard,
    /// The agent requires an A2A extension that the request does not name.
    ///
    /// List the extension in the `A2A-Extensions` header.
    ExtensionRequired,
    /// The `A2A-Version` header names an unknown version, or one that does not match the request.
    ///
    /// Send `A2A-Version: 1.0` with an A2A 1.0 request.
    VersionNotSupported,
    /// The agent or model provider returned an error. The mesh forwards its code, message and details.
    ///
    /// Read the message, and the agent's log.
    Agent,
    // Defined by the mesh.
    /// The request has no token, or its token is invalid, expired or revoked.
    ///
    /// Send an API key, or the output of `kgents token`, as `Authorization: Bearer TOKEN`.
    Unauthenticated,
    /// No policy permits the request, or a policy or a reflex forbids it. If a policy ends an open
    /// stream, `metadata.policy` names that policy.
    ///
    /// Run `kgents why EVENT` to see the rule, or the grant that is missing.
    Denied,
    /// No agent has this name, or policies hide the agent from the caller.
    ///
    /// Check the name with `kgents agents list`, and the access with `kgents access show --agent
    /// NAME`.
    UnknownAgent,
    /// No agent matches the question, and mesh.yaml has no `fallback`. `metadata.nearest` names the
    /// closest agents, and `metadata.ambiguous` names agents that the router cannot tell apart.
    ///
    /// Run `kgents route --explain` with the question. Add examples with `kgents router teach`.
    NobodyFound,
    /// The caller's budget has too few tokens or too little money left. For tokens, `Retry-After`
    /// says when more may be free; for a model call it is at most 60 seconds.
    ///
    /// Find the budget with `kgents budget list`. Raise it, or wait until it resets.
    BudgetExhausted,
    /// A reflex or a limit on Kubernetes tenants throttled the request, or the agent answered with
    /// 429.
    ///
    /// Retry after the time in `Retry-After` or `metadata.retryAfterSeconds`.
    RateLimited,
    /// Agents called each other too deeply or too often for one request.
    ///
    /// Do not retry. Find the loop with `kgents audit tree EVENT`, or raise the limit under
    /// `delegation` in mesh.yaml.
    LoopDetected,
    /// The mesh could not connect to the agent, or the agent's address is not allowed.
    ///
    /// Run `kgents agents show NAME` for the cause. Add a private address to `upstreams.allow` in
    /// mesh.yaml.
    Unreachable,
    /// The agent did not respond in time.
    ///
    /// Raise the agent's own `timeout`, or `upstreams.timeout` in mesh.yaml.
    TimedOut,
    /// The mesh cannot serve the request now. Causes include a paused agent, a shutdown, a full
    /// disk, a failed decider, and OAuth keys that are not fetched yet.
    ///
    /// Retry later. If the error persists, run `kgents check`.
    Unavailable,
    /// The agent card, registration or other resource is invalid.
    ///
    /// Correct the field that the message names.
    Refused,
    /// kgents has a bug.
    ///
    /// Report it, with the details from the mesh's log.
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
