//! Requests, response events and the [`Service`] trait, in the terms of the newest revision. A
//! server implements [`Service`] once; [`crate::modern`] and [`crate::legacy`] adapt it to each
//! client's revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};

use crate::client_lists::ClientLists;
use crate::fault::Fault;
use crate::object::{Object, Raw};
use crate::session_state::SessionState;

/// The metadata field of params and results.
pub const META: &str = "_meta";
/// In `_meta`: the revision of a request.
pub const PROTOCOL_VERSION: &str = "io.modelcontextprotocol/protocolVersion";
/// In `_meta`: the client's name and version.
pub const CLIENT_INFO: &str = "io.modelcontextprotocol/clientInfo";
/// In `_meta`: the client's capabilities.
pub const CLIENT_CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";
/// In `_meta`: the minimum log level that the client wants.
pub const LOG_LEVEL: &str = "io.modelcontextprotocol/logLevel";
/// In `_meta`: the server's name and version.
pub const SERVER_INFO: &str = "io.modelcontextprotocol/serverInfo";
/// In `_meta`: which `subscriptions/listen` a notification belongs to.
pub const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";
/// The extension that lets a server return a task for long-running work.
pub const TASKS: &str = "io.modelcontextprotocol/tasks";
/// The result field that holds the result's type.
pub const RESULT_TYPE: &str = "resultType";
/// The result type of a request that needs client input to continue.
pub const INPUT_REQUIRED: &str = "input_required";

/// The log levels, in ascending severity.
const LEVELS: [&str; 8] = [
    "debug",
    "info",
    "notice",
    "warning",
    "error",
    "critical",
    "alert",
    "emergency",
];

/// Validates a log level; an unknown one is `InvalidParams`.
pub fn level(requested: &serde_json::value::RawValue) -> Result<Raw, Fault> {
    let text: Option<String> = serde_json::from_str(requested.get()).ok();
    if text.is_some_and(|text| LEVELS.contains(&text.as_str())) {
        Ok(requested.to_owned())
    } else {
        let levels = LEVELS.join(", ");
        Err(Fault::params(format!(
            "the log level must be one of {levels}"
        )))
    }
}

/// One request.
#[derive(Clone, Debug, Default)]
pub struct Ask {
    /// The method, such as `tools/call`.
    pub method: String,
    /// The parameters, without the `_meta` fields that were moved to `client`.
    pub params: Object,
    /// The client that sent the request.
    pub client: Client,
    /// The `Mcp-Param-*` headers, which mirror arguments. Values are as received; names are lower
    /// case.
    pub mirrored: Vec<(String, String)>,
}

/// A client's identity and capabilities.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// Its capabilities: `elicitation`, `sampling`, `roots`, `extensions`.
    pub capabilities: Object,
    /// Name and version, if sent.
    pub info: Option<Raw>,
    /// The minimum log level to send to the client.
    pub log_level: Option<Raw>,
    /// Identifies the client to stateful servers. The part before the last `/` is the caller,
    /// and is empty for an anonymous one.
    pub session: String,
    /// Whether the client uses a legacy revision, so it accepts requests at any time.
    pub is_legacy: bool,
    /// Whether the client has no standalone stream, so server requests must travel in the
    /// responses to its calls.
    pub lacks_standalone_stream: bool,
    /// Whether the request must run in the upstream session that the client had before a restart.
    /// If that is gone, the request fails with [`Fault::session_lost`].
    pub must_continue: bool,
    /// The upstream sessions in which the client has left state, as digests of user and session id.
    /// In any other session the request fails with [`Fault::session_lost`]. `None` if the client
    /// has no session that could be ended.
    pub upstream_sessions: Option<BTreeMap<String, String>>,
    /// Whether the client's session has ended. The request then only releases its upstream session.
    pub has_ended: bool,
    /// The state of a legacy client's session, in the process that the client talks to.
    pub state: Option<Arc<SessionState>>,
    /// What `/mcp` remembers about the client's lists, in the same process.
    pub lists: Option<Arc<ClientLists>>,
    /// The client's HTTP headers that are forwarded to the server.
    pub headers: Vec<(http::HeaderName, http::HeaderValue)>,
}

impl Client {
    /// The mesh acting for its callers. It declares only elicitation: few callers support
    /// sampling or roots, and a server may have a fallback without them.
    #[must_use]
    pub fn with_elicitation() -> Self {
        let mut askable = Self::default();
        askable.capabilities.set("elicitation", &Object::default());
        askable
    }

    /// Whether to forward a log message of this level. A legacy client that set no level gets all.
    pub(crate) fn wants_log(&self, level: Option<&str>) -> bool {
        let Some(requested) = &self.log_level else {
            return self.is_legacy;
        };
        let urgency = |name: &str| LEVELS.iter().position(|level| *level == name);
        let requested: Option<String> = serde_json::from_str(requested.get()).ok();
        level.and_then(urgency) >= requested.as_deref().and_then(urgency)
    }
}

/// One event of a response.
#[derive(Clone, Debug)]
pub enum Event {
    /// Marks the response as a stream. Optional, and always first.
    Opened,
    /// A notification about the request or a subscription.
    Notification {
        /// Such as `notifications/progress`.
        method: String,
        /// The notification's parameters.
        params: Object,
    },
    /// The final result or error.
    End(Result<Object, Fault>),
}

/// A response: notifications, then the final event. Dropping it cancels the request.
pub type Events = BoxStream<'static, Event>;

/// An MCP request handler.
pub trait Service: Send + Sync {
    /// Answers one request.
    fn answer(&self, ask: Ask) -> Events;

    /// Frees the state of a [`Client::session`] that has ended and has no requests in flight.
    /// `servers` lists the upstream servers that responded in that session.
    fn release(&self, _session: &str, _servers: &[String]) {}
}

impl Ask {
    /// Returns the request's `_meta`.
    #[must_use]
    pub fn meta(&self) -> Object {
        self.params.object(META)
    }

    /// Returns the target: a tool name, prompt name, resource URI or task id.
    #[must_use]
    pub fn name(&self) -> Option<String> {
        self.params.text(name_member(&self.method)?)
    }
}

/// Returns the name of the parameter that holds a method's target.
#[must_use]
pub fn name_member(method: &str) -> Option<&'static str> {
    match method {
        "tools/call" | "prompts/get" => Some("name"),
        "resources/read" => Some("uri"),
        "tasks/get" | "tasks/update" | "tasks/cancel" => Some("taskId"),
        _ => None,
    }
}

/// Builds a response from a ready result.
pub fn once(outcome: Result<Object, Fault>) -> Events {
    stream::iter([Event::End(outcome)]).boxed()
}

/// Builds a response without notifications from a future.
pub fn later<F>(future: F) -> Events
where
    F: Future<Output = Result<Object, Fault>> + Send + 'static,
{
    stream::once(async move { Event::End(future.await) }).boxed()
}
