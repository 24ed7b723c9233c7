//! Ports for outbound calls: to agents and MCP servers, and to webhooks.

use crate::activity::Activity;
use crate::principal::Principal;
use crate::trace::TraceContext;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use kgents_directory::{Agent, Freshness, Newer};
use kgents_types::{Failure, Operation, Payload, PushTarget};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// What an agent answers.
pub enum Answer {
    /// Once.
    Once(Payload),
    /// Event by event.
    Events(BoxStream<'static, Result<Payload, Failure>>),
}

/// What travels with an operation.
#[derive(Clone, Copy, Debug)]
pub struct CallContext<'a> {
    /// The trace it belongs to.
    pub trace: &'a TraceContext,
    /// The `A2A-Extensions` the caller wants.
    pub extensions: Option<&'a str>,
    /// Takes those that the agent says it used; none where nobody is told.
    pub activated: Option<&'a OnceLock<String>>,
    /// Who asks, for agents of which each caller has a session of its own.
    pub who: Option<&'a Principal>,
    /// When the caller is told that it took too long: nobody waits for an
    /// answer after that. For a stream, for its first event. For a message to an
    /// agent, when that is heard out no more, whoever waits.
    pub deadline: tokio::time::Instant,
    /// Records the keep-alive comments of a stream.
    pub activity: Option<&'a Activity>,
    /// Whether the router chose the agent, not the caller.
    pub is_routed: bool,
    /// The request behind it; none for what the mesh asks by itself.
    pub origin: Option<CallOrigin<'a>>,
}

/// What the next sidecar needs to know of a request.
#[derive(Clone, Copy, Debug)]
pub struct CallOrigin<'a> {
    /// The name of its audit event.
    pub event: &'a str,
    /// The headers that reflexes may read.
    pub headers: &'a [(String, String)],
}

/// The outcome of the last attempt to list an MCP server's tools.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ServerStatus {
    /// The number of tools, once they have been listed.
    pub tools: Option<usize>,
    /// Why the last attempt failed. A timeout is no failure yet: the server may be starting.
    pub error: Option<String>,
    /// For a program: why it could not be started, or its last lines on standard error.
    pub output: Vec<String>,
    /// Tools and other items that were left out of its lists, each with the reason.
    pub left_out: Vec<String>,
}

/// Calls agents.
pub trait Upstream: Send + Sync {
    /// Sends an operation to an agent's registered interface. Dropping what it
    /// returns, or the stream that comes, hangs up.
    ///
    /// # Errors
    /// What the agent answered, `Unreachable`, `TimedOut`,
    /// `InvalidAgentResponse`.
    fn dial<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        about: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>>;

    /// Whether an interface may be called at all, as far as its URL tells: names
    /// are resolved, and judged, when they are called.
    ///
    /// # Errors
    /// `Refused`, naming the address.
    fn admits(&self, url: &str) -> Result<(), Failure>;

    /// Fetches the JSON at exactly this URL, such as a key set.
    fn fetch_card<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Fetches an agent card by its URL or its agent's base URL, unless it is the one known.
    fn fetch_newer<'a>(&'a self, url: &'a str, known: &'a Freshness) -> BoxFuture<'a, Newer>;

    /// Asks a server of the Model Context Protocol what it is, and gives a card for it.
    fn fetch_server<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// What such a server offered when it was last read: `kgents_mcp`'s `Offer`.
    fn offer(&self, agent: &Agent) -> Option<Payload>;

    /// How listing such a server's tools went.
    fn server_status(&self, _agent: &Agent) -> ServerStatus {
        ServerStatus::default()
    }

    /// A number that grows each time that a server is found to offer something else.
    fn offers(&self) -> u64;

    /// Resolves when a server tells that it offers something else; never where it tells nothing.
    fn offer_changed<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, ()>;

    /// Reads what it offers.
    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Forgets such servers, and ends their sessions, but for those that these agents are.
    fn keep_servers(&self, agents: &[Arc<Agent>]);

    /// Ends the sessions with such servers of a client that is gone: `kgents_mcp`'s
    /// `Service::release`.
    fn release(&self, session: &str);

    /// Ends such servers that are processes of the mesh, and waits for that.
    fn close_servers(&self) -> BoxFuture<'_, ()>;
}

/// Issues the JWT-SVID that the mesh presents to an agent whose card asks for one.
pub trait SvidIssuer: Send + Sync {
    /// A token with `agent` as its audience, valid for `ttl` from `now_ms`.
    ///
    /// # Errors
    /// A sentence that says why no token can be issued.
    fn svid_for(&self, agent: &str, ttl: Duration, now_ms: u64) -> Result<String, String>;
}

/// Posts to addresses that callers named.
pub trait WebhookSender: Send + Sync {
    /// Whether a URL may be notified, as far as it tells by itself.
    ///
    /// # Errors
    /// `InvalidParams`, with what is wrong about it.
    fn admits(&self, url: &str) -> Result<(), Failure>;

    /// Posts a `StreamResponse` once.
    ///
    /// # Errors
    /// See [`DeliveryError`].
    fn notify<'a>(
        &'a self,
        target: &'a PushTarget,
        event: &'a Payload,
    ) -> BoxFuture<'a, Result<(), DeliveryError>>;
}

/// Why an event was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryError {
    /// The mesh may not call there: not tried again.
    Forbidden,
    /// Whoever is there does not want it: not tried again.
    Refused,
    /// Nobody is there, or not able now.
    Unreachable,
}

impl DeliveryError {
    /// Its name in metrics and in the log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Forbidden => "forbidden",
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
        }
    }
}
