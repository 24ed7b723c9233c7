//! What a standby and its leader send each other.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use kgents_audit::{AgentAuditEvent, Intent};
use kgents_codecs::Interface;
use kgents_directory::Directory;
use kgents_mcp::legacy::Awaited;
use kgents_peer::items::AgentItem;
use kgents_ports::delegation::{AccountRecord, CallRecord};
use kgents_ports::ownership::TaskOwner;
use kgents_ports::principal::Principal;
use kgents_ports::successor::Subscription;
use kgents_ports::{Effects, Reservation, Route};
use kgents_replication::Cursor;
use kgents_types::Failure;
use kgents_types::audit::RoutingMethod;
use kgents_types::resources::Credentials;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The header with [`crate::Key::id`].
pub const KEY_ID: &str = "kgents-standby-key";
/// The size limit of a request.
pub const BODY_BYTES_MAX: usize = 64 << 20;
/// The size limit of an [`Entry`].
pub const ENTRY_BYTES_MAX: usize = BODY_BYTES_MAX / 4;

/// The keys of the view's items, and their prefixes. A change of one in the first group makes calls
/// stale, and a change in the second does not. A standby that does not know a key forwards all calls.
pub const AGENT: &str = "decides/agent/";
pub const POLICIES: &str = "decides/policies/";
pub const REFLEX: &str = "decides/reflex/";
pub const LIMITS: &str = "decides/limits";
pub const REVOKED: &str = "decides/revoked";
/// Absent while the settings are the defaults and no card enforces delegation.
pub const DELEGATION: &str = "decides/delegation";
/// The digests of the replaced deciders; absent while all are the built-in ones.
pub const DECIDERS: &str = "decides/deciders";
pub const PODS: &str = "reaches/pods/";
pub const SIDECARS: &str = "reaches/sidecars/";
pub const SVID: &str = "reaches/svid";
/// Absent while no request is stopped.
pub const STOPPED: &str = "reaches/stopped";

/// A request. The response to `Sync` is an `Update`, then the digest of the leader's settings and its
/// `LogLevel`, which earlier releases neither send nor read. The other responses are a `Result` in JSON.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Waits for changes of the view, for up to a second.
    Sync { standby: String, cursor: Cursor },
    /// Answers with one [`Verdict`] for each entry, once their records are durable.
    Append {
        standby: String,
        batch: u64,
        /// Each is an [`Entry`]. One that cannot be read fails alone.
        entries: Vec<Box<serde_json::value::RawValue>>,
        /// Each is a [`ChainChange`]. They apply after the entries, whatever the verdicts are.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        chains: Vec<Box<serde_json::value::RawValue>>,
    },
    /// Answers with the `Principal` of a token, at a time or now.
    Identify {
        token: Option<String>,
        at_ms: Option<u64>,
    },
    /// Answers with the `TaskOwner`s of an id.
    Owners { caller: String, task: String },
    /// Answers with an empty `Reservation` and a `Balance`.
    Balance(Principal),
    /// Answers with a [`Routed`], or with none if the leader must serve the call.
    Route(Question),
    /// Answers with the JSON of an admin page, or with none if there is no such page.
    AdminPage(String),
    /// The same, if the caller may read the page. Leaders of 0.1.0 do not answer.
    AdminPageFor(Principal, String),
    /// Only for a leader that can hand over.
    Handover(HandoverRequest),
}

/// A request about a change of the leader.
#[derive(Serialize, Deserialize)]
pub enum HandoverRequest {
    /// The sender can lead next.
    Candidate,
    /// The sender is stopping, and still copies the TLS connections from these addresses.
    Stopping(Vec<SocketAddr>),
    /// Answers with a `LeaderResponse`.
    Approvals(kgents_approvals::LeaderRequest),
    /// Starts push notifications.
    Subscribe(Box<Subscription>),
    /// Answers with the messages of MCP clients that have arrived.
    Messages(Vec<Awaited>),
    /// Answers with each of these API keys' ids that is no longer valid, and its `Failure`.
    CheckKeys(Vec<String>),
    /// The sender cannot use these settings. Answers with those that the leader cannot use either.
    SharedFaults(std::collections::BTreeSet<String>),
}

/// A step of one call.
#[derive(Serialize, Deserialize)]
pub struct Entry {
    /// Set until a record of the call is accepted.
    pub basis: Option<Basis>,
    pub notes: Vec<Note>,
    pub record: Option<Record>,
}

/// The view version and caller that authorized the call.
#[derive(Clone, Serialize, Deserialize)]
pub struct Basis {
    pub cursor: Cursor,
    pub token: Option<String>,
    pub principal: Principal,
    /// Whether the standby can read [`Verdict::ForLeader`], which those of 0.1.0 cannot.
    #[serde(default)]
    pub can_forward: bool,
}

/// A change of the leader's memory that other replicas must see before the call has ended.
#[derive(Serialize, Deserialize)]
pub enum Note {
    Owner(TaskOwner),
    /// The owners so far must be durable before the answer.
    StoreOwners,
    /// The agent of a conversation, from a standby of a release that has no record for it.
    Conversation {
        caller: String,
        context: String,
        agent: Option<String>,
    },
}

/// A change of the calls that a standby has handed to agents.
#[derive(Clone, Serialize, Deserialize)]
pub enum ChainChange {
    /// A call is in flight. It is repeated when its task changes.
    Open {
        call: Box<CallRecord>,
        user_token: Option<String>,
    },
    /// Like `Open`, from a former leader. A leader that would ignore the caps cannot read this form.
    OpenCapped {
        call: Box<CallRecord>,
        user_token: Option<String>,
        caps: Vec<AccountRecord>,
    },
    /// The call of this event has ended, so only its task can keep its chain.
    Returned(String),
    TaskEnded {
        agent: String,
        task: String,
        /// Set if it was cancelled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cancelled_ms: Option<u64>,
    },
    /// A user has asked for their task with this token.
    TaskRenewed {
        agent: String,
        task: String,
        user: Principal,
        token: String,
    },
    /// All calls in flight have been announced.
    Complete,
}

#[derive(Serialize, Deserialize)]
pub enum Record {
    /// The leader finds the reservation's account by the caller.
    Intent(Intent, Option<(Principal, Reservation)>),
    /// From a former leader, which has found the account itself.
    Reserved(Intent, Reservation),
    Outcome(Box<AgentAuditEvent>, Effects),
}

impl Record {
    pub fn event(&self) -> &str {
        match self {
            Self::Intent(intent, _) | Self::Reserved(intent, _) => &intent.event,
            Self::Outcome(event, _) => &event.metadata.name,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Verdict {
    Accepted,
    /// The basis no longer holds. Nothing was changed.
    Stale,
    /// Only the leader can serve the call. Nothing was changed.
    ForLeader,
    /// The budget does not cover the reservation, or the record is lost.
    Failed(Failure),
}

/// A `RouteRequest`.
#[derive(Serialize, Deserialize)]
pub struct Question {
    pub principal: Principal,
    pub text: String,
    pub context: Option<String>,
    /// The names of a reflex and of its agent.
    pub rule: Option<(String, String)>,
    pub event: String,
    pub without: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
}

/// A `Route`.
#[derive(Serialize, Deserialize)]
pub struct Routed {
    agent: Option<String>,
    method: RoutingMethod,
    confidence: f32,
    is_pinned: bool,
    fallback: bool,
    reason: String,
    alternatives: Vec<(String, f32)>,
    instead_of: Option<String>,
    denied: Option<String>,
    #[serde(default)]
    ambiguous: Vec<String>,
    /// Always false. A standby of an earlier release requires the field.
    ends_conversation: bool,
    encoder: Option<String>,
    degraded: Option<String>,
}

impl Routed {
    pub fn of(route: Route) -> Self {
        Self {
            agent: route.agent.map(|agent| agent.name.clone()),
            method: route.method,
            confidence: route.confidence,
            is_pinned: route.is_pinned,
            fallback: route.fallback,
            reason: route.reason,
            alternatives: route.alternatives,
            instead_of: route.instead_of,
            denied: route.denied,
            ambiguous: route.ambiguous,
            ends_conversation: false,
            encoder: route.encoder.as_deref().map(str::to_owned),
            degraded: route.degraded.map(str::to_owned),
        }
    }

    /// `None` if the directory lacks the agent.
    pub fn route(self, directory: &Directory) -> Option<Route> {
        let agent = match self.agent {
            Some(name) => Some(directory.agent(&name)?.clone()),
            None => None,
        };
        Some(Route {
            agent,
            method: self.method,
            confidence: self.confidence,
            is_pinned: self.is_pinned,
            fallback: self.fallback,
            reason: self.reason,
            alternatives: self.alternatives,
            instead_of: self.instead_of,
            denied: self.denied,
            ambiguous: self.ambiguous,
            encoder: self.encoder.map(Into::into),
            degraded: self.degraded.map(constant),
        })
    }
}

/// Interns a text that is a constant at the leader, so there are only a few.
fn constant(text: String) -> &'static str {
    static KNOWN: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut known = KNOWN.lock();
    known.get(text.as_str()).copied().unwrap_or_else(|| {
        let text: &'static str = text.leak();
        known.insert(text);
        text
    })
}

/// An agent, with what a sidecar is not told.
#[derive(Serialize, Deserialize)]
pub struct WholeAgent {
    pub item: AgentItem,
    pub interfaces: Vec<Interface>,
    pub credentials: Vec<Credentials>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
    /// Whether its calls need state that only the leader has.
    pub is_for_leader: bool,
}

/// The nucleus's X.509-SVID, in DER.
#[derive(Serialize, Deserialize)]
pub struct Svid {
    pub chain: Vec<Vec<u8>>,
    pub key: Vec<u8>,
    pub bundle: Vec<Vec<u8>>,
    #[serde(default)]
    pub accepts_pod_ids: bool,
    /// The key with which it seals a delivery's chain. Leaders of earlier releases send none.
    #[serde(default)]
    pub seal_key: Option<Vec<u8>>,
}
