//! What the exchange needs from the nucleus, as traits: each a capability with
//! one purpose, so that the exchange can be read, and tested, without them.
//!
//! Six carry an interaction, in the order in which it meets them: [`Identity`]
//! (who), [`Evidence`] (where to), [`Policy`] (may they), [`Budget`] (who pays),
//! [`Audit`] (what the trail says) and [`Dial`] (do it). Who serves callers away
//! from the nucleus implements the same six over replicas. [`Random`], [`Probe`]
//! and [`crate::clock::Clock`] are the outside world.

mod policy;

pub use policy::{Action, Ask, Judgement, Policy, Resource};

use crate::activity::Activity;
use crate::ledger::Reservation;
use crate::principal::Principal;
use crate::registry::{Agent, Asked, Directory, Freshness, Newer};
use crate::tasks::{Owned, TaskOwner};
use crate::trace::TraceContext;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use kgents_gateway::call::{Failure, Operation, Payload};
use std::sync::{Arc, OnceLock};

/// Who is calling?
pub trait Identity: Send + Sync {
    /// The principal behind a token, or the anonymous one where the operator
    /// allows it.
    ///
    /// # Errors
    /// `Unauthenticated`; `Unavailable` where that cannot be told yet.
    fn identify(&self, token: Option<&str>, now_ms: u64) -> Result<Principal, Failure>;

    /// The JWKS that verifies the tokens this mesh issues; `None` if it issues none.
    fn key_set(&self) -> Option<Payload> {
        None
    }
}

/// Where could it go? What the router asks for, rung by rung, and the agents
/// themselves. It gathers and decides nothing.
pub trait Evidence: Send + Sync {
    /// The agents at one revision: exact names, search, and the agents. One
    /// interaction looks at one of these from beginning to end.
    fn directory(&self) -> Arc<Directory>;

    /// The vector of a question; takes milliseconds of a core, or waits for an
    /// endpoint. None without an encoder, and when it fails: words alone decide by
    /// then.
    fn question(&self, text: &str) -> Asked;

    /// Whether there is an encoder, so that a question's vector takes its time.
    fn has_encoder(&self) -> bool;

    /// Why the encoder gives no vectors as far as is known, without asking it; none where there
    /// is no encoder.
    fn encoder_failure(&self) -> Option<&'static str>;

    /// Name of the encoder, if there is one.
    fn encoder(&self) -> Option<&str>;

    /// Name of the agent that takes what nobody else takes, if one is set.
    fn fallback(&self) -> Option<&str>;

    /// The agents on which `caller` owns a task of this id.
    ///
    /// # Errors
    /// `Unavailable` when that cannot be read.
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<String>, Failure>;

    /// All tasks of `caller`, by their agents. Blocks for as long as there are tasks.
    ///
    /// # Errors
    /// `Unavailable` when that cannot be read.
    fn owned(&self, caller: &str) -> Result<Owned, Failure>;

    /// Notes whose a task is, for follow-ups. True when that is news, which
    /// the trail still has to carry.
    fn own(&self, owner: &TaskOwner) -> bool;

    /// The agent that answered `caller` last in the conversation `context`, as far
    /// as it is remembered.
    fn holder(&self, caller: &str, context: &str) -> Option<String>;

    /// Notes that `agent` answered `caller` in the conversation `context`.
    fn answered(&self, caller: &str, context: &str, agent: &str);

    /// Notes that a question of `caller` left the conversation `context` for nobody: the
    /// next one is anybody's.
    fn ended(&self, caller: &str, context: &str);
}

/// Who pays for a call, and how much may it cost?
///
/// It quotes and changes nothing: what it quotes is set aside by
/// [`Audit::intend`] and settled by [`Audit::conclude`], so that the ledger and
/// the log cannot tell different stories, and no call waits for two commits.
pub trait Budget: Send + Sync {
    /// What has to be set aside before this caller may call that agent.
    fn quote(&self, who: &Principal, agent: &Agent) -> Reservation;
}

/// What an interaction changes beside the log; applied with its outcome, and
/// again when the log is replayed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effects {
    /// Tokens that were used; settles what the intent had set aside.
    pub used: u64,
    /// A task that began.
    pub task: Option<TaskOwner>,
    /// Conversations that began.
    pub conversations: Vec<TaskOwner>,
}

/// Place of a record in the log.
pub type Place = kgents_audit::Position;

/// Leaves the trail, and applies what rides on it.
pub trait Audit: Send + Sync {
    /// Writes that something is about to be done, with what it reserves.
    ///
    /// # Errors
    /// `BudgetExhausted` when the reservation is not covered, `Unavailable`
    /// when the log cannot take it. Nothing is reserved then.
    fn intend(
        &self,
        intent: kgents_audit::Intent,
        reserve: Option<Reservation>,
    ) -> Result<Place, Failure>;

    /// Writes how it ended, settles what its intent had set aside, and applies
    /// its effects. More than was set aside is charged as far as it is covered.
    ///
    /// # Errors
    /// `Unavailable` when the log cannot take it; the effects hold nevertheless,
    /// since what is done is done.
    fn conclude(
        &self,
        event: kgents_audit::AgentAuditEvent,
        effects: Effects,
    ) -> Result<Place, Failure>;

    /// Resolves when the record cannot be lost any more.
    fn durable(&self, place: Place) -> BoxFuture<'_, Result<(), Failure>>;

    /// Whether the last records could not be written: then nothing is done any
    /// more whose intent is not durable first.
    fn is_failing(&self) -> bool;

    /// The keyed hash of what was sent, `hmac-sha256:` and hexadecimal digits.
    fn input_hash(&self, input: &[u8]) -> String;
}

/// What an agent answers.
pub enum Answer {
    /// Once.
    Once(Payload),
    /// Event by event.
    Events(BoxStream<'static, Result<Payload, Failure>>),
}

/// What travels with an operation.
#[derive(Clone, Copy, Debug)]
pub struct About<'a> {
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
pub trait Dial: Send + Sync {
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
        about: &'a About<'a>,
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

/// Random bytes that need not be secret: span and event ids.
pub trait Random: Send + Sync {
    /// Fills the buffer.
    fn fill(&self, buffer: &mut [u8]);
}

/// Asks whether an agent answers.
pub trait Probe: Send + Sync {
    /// One probe of its interface, within the probe's own budget.
    fn probe<'a>(
        &'a self,
        agent: &'a Agent,
    ) -> BoxFuture<'a, kgents_engine::deciders::health::Outcome>;
}
