//! Ports for outbound calls: to agents and MCP servers, and to webhooks.

use crate::activity::Activity;
use crate::affinity::{Affinity, ReplicaId};
use crate::ownership::TaskOwner;
use crate::principal::Principal;
use crate::trace::TraceContext;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::BoxStream;
use kgents_directory::{Agent, Freshness, RefetchResult};
use kgents_types::{Failure, Operation, Payload, PushTarget};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// An agent's response.
pub enum Answer {
    /// A single result.
    Once(Payload),
    /// A stream of events.
    Events(BoxStream<'static, Result<Payload, Failure>>),
}

/// The metadata of an upstream call.
#[derive(Clone, Copy, Debug)]
pub struct CallContext<'a> {
    /// The trace it belongs to.
    pub trace: &'a TraceContext,
    /// The `A2A-Extensions` the caller wants.
    pub extensions: Option<&'a str>,
    /// Receives the extensions that the agent activated; `None` to ignore them.
    pub activated: Option<&'a OnceLock<String>>,
    /// The caller, for servers that keep one session per caller.
    pub who: Option<&'a Principal>,
    /// The deadline for the response or the first stream event. For a unary message it is later
    /// than the caller's timeout, since the call continues detached.
    pub deadline: tokio::time::Instant,
    /// Records the keep-alive comments of a stream.
    pub activity: Option<&'a Activity>,
    /// Whether the router chose the agent, not the caller.
    pub is_routed: bool,
    /// The inbound request that caused the call; `None` for the mesh's own calls.
    pub origin: Option<CallOrigin<'a>>,
    /// Which of the agent's replicas should get the call.
    pub affinity: Affinity<'a>,
}

/// The details of the inbound request that are passed to the next sidecar.
#[derive(Clone, Copy, Debug)]
pub struct CallOrigin<'a> {
    /// The name of its audit event.
    pub event: &'a str,
    /// The headers that reflexes may read.
    pub headers: &'a [(String, String)],
    /// Receives the further headers of a model call's response; `None` to ignore them.
    pub reply_headers: Option<&'a OnceLock<Vec<(String, String)>>>,
}

/// The outcome of the last attempt to list an MCP server's tools.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ServerStatus {
    /// The number of tools, once they have been listed.
    pub tools: Option<usize>,
    /// Why the last attempt failed. A timeout does not count yet, since the server may be starting.
    pub error: Option<String>,
    /// For a program: why it could not be started, or its last lines on standard error.
    pub output: Vec<String>,
    /// Tools and other items that were left out of its lists, each with the reason.
    pub left_out: Vec<String>,
    /// Whether the server needs a user's own login, and no connection can list its tools.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_login: bool,
}

/// Calls agents.
pub trait Upstream: Send + Sync {
    /// Sends an operation to an agent's registered interface. Dropping the future or the stream
    /// cancels the call.
    ///
    /// # Errors
    /// The agent's own error, `Unreachable`, `TimedOut` or `InvalidAgentResponse`.
    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        call_context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>>;

    /// Checks that the original caller has logged in at `agent`, if the operation needs that.
    /// Returns the value for [`TraceContext::login_ms`].
    ///
    /// # Errors
    /// `Denied`, with the link at which she connects.
    fn check_connection(
        &self,
        _agent: &Agent,
        _operation: &Operation,
        _trace: &TraceContext,
    ) -> Result<Option<u64>, Failure> {
        Ok(None)
    }

    /// The replicas that could get this operation; empty unless there are several.
    fn replicas(&self, _agent: &Agent, _operation: &Operation) -> Vec<ReplicaId> {
        Vec::new()
    }

    /// The owners of a conversation that the agent's sidecars know, and may not have reported yet.
    ///
    /// # Errors
    /// If the agent has sidecars, and none answers.
    fn unreported_owners<'a>(
        &'a self,
        _agent: &'a Agent,
        _context: &'a str,
    ) -> BoxFuture<'a, Result<Vec<TaskOwner>, Failure>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Whether an MCP server keeps state in a session even for clients that have none.
    fn needs_session(&self, _agent: &Agent) -> bool {
        false
    }

    /// Masks the secrets that the agent was sent in a push notification for `user`. The other
    /// methods mask what they return.
    fn mask_secrets(&self, _agent: &Agent, _user: &Principal, event: Payload) -> Payload {
        event
    }

    /// Checks `url` against the egress allowlist. Host names are resolved and checked later, on
    /// connect.
    ///
    /// # Errors
    /// `Refused`, naming the address.
    fn admits(&self, url: &str) -> Result<(), Failure>;

    /// Fetches the JSON at exactly this URL, such as a key set.
    fn fetch_card<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Fetches an agent card by its URL or its agent's base URL, unless it matches `known`.
    fn fetch_newer<'a>(
        &'a self,
        url: &'a str,
        known: &'a Freshness,
    ) -> BoxFuture<'a, RefetchResult>;

    /// Queries an MCP server and builds an agent card for it.
    fn fetch_server<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// The cached tools, prompts and resources of an MCP server: `kgents_mcp`'s `Offer`.
    fn offer(&self, agent: &Agent) -> Option<Payload>;

    /// Whether a server's tools can differ by user, so that this caller gets her own list of them.
    fn has_own_offer(&self, _agent: &Agent, _caller: &Principal) -> bool {
        false
    }

    /// The offer that this caller may see: her own if she has one, else [`Self::offer`]. Her own is
    /// `None` until it has been read with her connection.
    fn offer_for(&self, agent: &Agent, _caller: &Principal) -> Option<Payload> {
        self.offer(agent)
    }

    /// Reads the caller's own offer again if it is old, or `is_outdated`. Waits at most a few seconds.
    fn refresh_own_offer<'a>(
        &'a self,
        _agent: &'a Agent,
        _caller: &'a Principal,
        _is_outdated: bool,
    ) -> BoxFuture<'a, ()> {
        Box::pin(ready(()))
    }

    /// The end of what the agent's program has written to standard error, if the mesh runs one.
    fn program_output(&self, _agent: &Agent) -> Option<String> {
        None
    }

    /// The result of the last attempt to list an MCP server's tools.
    fn server_status(&self, _agent: &Agent) -> ServerStatus {
        ServerStatus::default()
    }

    /// A counter that grows whenever any MCP server's offer changes.
    fn offers(&self) -> u64;

    /// Resolves when the MCP server sends a list-changed notification.
    fn offer_changed<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, ()>;

    /// Fetches an MCP server's tools, prompts and resources.
    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Drops every MCP server that is not in `agents`, and closes its sessions.
    fn keep_servers(&self, agents: &[Arc<Agent>]);

    /// Closes the upstream MCP sessions of a disconnected client. See `kgents_mcp`'s
    /// `Service::release`. `session` has the prefix of [`crate::ownership::session`].
    fn release(&self, session: &str);

    /// Whether this agent is reached through another sidecar, nucleus or cluster, which then holds
    /// its MCP sessions.
    fn is_proxied(&self, _agent: &Agent) -> bool {
        false
    }

    /// Stops the MCP servers that are child processes, and waits for them to exit.
    fn close_servers(&self) -> BoxFuture<'_, ()>;
}

/// Issues the JWT-SVID that the mesh presents to an agent whose card asks for one.
pub trait SvidIssuer: Send + Sync {
    /// A token with `agent` as its audience, valid for `ttl` from `now_ms`. Its `act` claim names
    /// the SPIFFE IDs in `callers`, whose first is the original caller.
    ///
    /// # Errors
    /// If no token can be issued. The message says why.
    fn svid_for(
        &self,
        agent: &str,
        callers: &[String],
        ttl: Duration,
        now_ms: u64,
    ) -> Result<String, Failure>;
}

/// Posts push notifications to callers' webhooks.
pub trait WebhookSender: Send + Sync {
    /// Validates a webhook URL without resolving it.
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

/// Why a push notification was not delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryError {
    /// The egress rules forbid the address. Not retried.
    Forbidden,
    /// The webhook rejected the event. Not retried.
    Refused,
    /// The webhook is unreachable or temporarily failing.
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
