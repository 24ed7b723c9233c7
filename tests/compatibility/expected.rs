//! The format of a release's `stored.json`. A release omits what its data does not have.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expected {
    pub operator: String,
    pub agent_address: Option<SocketAddr>,
    /// The addresses of stored clusters and model providers.
    #[serde(default)]
    pub peer_addresses: Vec<SocketAddr>,
    pub task: Option<Task>,
    /// Fields of b-gent's balance, for an account whose window never ends.
    pub account: Option<Value>,
    pub token_key_id: String,
    pub audit: Audit,
    /// The path of an archive from `kgents backup`, with the same state as the data folder.
    pub backup: Option<String>,
    pub dump: Option<Dump>,
    /// The path of a JSON object with the API keys `kept` and `revoked`.
    pub api_keys: Option<String>,
    pub pinned: Option<PinnedServer>,
    /// Fields of an approval whose call has run.
    pub used_approval: Option<Value>,
    pub denied_by_reflex: Option<Denial>,
    /// The path of a signed compliance report.
    pub report: Option<String>,
    pub sidecar: Option<StoredSidecar>,
    pub proposal: Option<OpenProposal>,
    pub erasure: Option<OpenErasure>,
    pub user: Option<User>,
    pub safeguards: Option<Safeguards>,
    /// The file of each replaced decider, in the mesh folder.
    #[serde(default)]
    pub replaced_deciders: BTreeMap<String, String>,
    /// Fields that `/v1/stats` must return for each query.
    #[serde(default)]
    pub statistics: BTreeMap<String, Value>,
    /// Fields that a GET of each path must return.
    pub resources: BTreeMap<String, Value>,
    /// Fields that each command must print as JSON.
    #[serde(default)]
    pub commands: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
pub struct Task {
    pub id: String,
    pub owner: String,
}

#[derive(Deserialize)]
pub struct Audit {
    pub key: String,
    pub events: usize,
    pub root: String,
    /// The path of a compressed segment, in the data folder.
    pub compressed_segment: Option<String>,
}

/// The paths of a `pg_dump` with the same state as the data folder, and of its state key.
#[derive(Deserialize)]
pub struct Dump {
    pub sql: String,
    pub key: String,
    /// Whether it also has the files of the mesh folder.
    #[serde(default)]
    pub has_configuration: bool,
}

/// An MCP server with `pin: true`.
#[derive(Deserialize)]
pub struct PinnedServer {
    pub server: String,
    pub address: SocketAddr,
    /// Each tool's description is its name. A call of the first needs no approval.
    pub tools: Vec<String>,
}

/// A request that the stored reflex denies, with the reason from the rule's own text.
#[derive(Deserialize)]
pub struct Denial {
    pub agent: String,
    pub header: Option<(String, String)>,
    pub text: Option<String>,
    pub reason: String,
}

/// The sidecar whose data folder is `sidecar/`.
#[derive(Deserialize)]
pub struct StoredSidecar {
    pub id: String,
    /// The number of events in its own trail.
    pub events: usize,
}

/// A proposal that waits for approvals, and the file that its merge writes.
#[derive(Deserialize)]
pub struct OpenProposal {
    pub id: String,
    pub approvals: usize,
    pub file: String,
}

/// An erasure without a receipt, and the legal hold that blocks it.
#[derive(Deserialize)]
pub struct OpenErasure {
    pub subject: String,
    pub request: String,
    pub hold: String,
}

/// A user with grants, a connection and an open task.
#[derive(Deserialize)]
pub struct User {
    pub name: String,
    /// The ids of her grants, by agent.
    pub grants: BTreeMap<String, String>,
    pub connection: Connection,
    pub task: CappedTask,
    pub redaction: Redaction,
}

/// Her login at an MCP server. Its access token has expired at the test's clock.
#[derive(Deserialize)]
pub struct Connection {
    pub server: String,
    pub address: SocketAddr,
    /// Each tool's description is its name.
    pub tools: Vec<String>,
    pub connected_ms: u64,
    pub issuer_address: SocketAddr,
    /// `ID:SECRET` of the OAuth client that the mesh registered.
    pub client: String,
    pub refresh_token: String,
}

/// An open task and the rest of its cap. Its agent's card is `agents/AGENT.json`.
#[derive(Deserialize)]
pub struct CappedTask {
    pub id: String,
    pub agent: String,
    pub address: SocketAddr,
    pub calls_left: u64,
    pub tokens_left: u64,
}

/// A rule that masks a user's model calls, a removed user and a paused agent.
#[derive(Deserialize)]
pub struct Safeguards {
    /// The path of a JSON object with the users' API `keys`, and the `masked` text.
    pub file: String,
    pub user: String,
    pub provider_address: SocketAddr,
    pub model: String,
    /// The text to mask, in parts so that secret scanners pass it.
    pub secret_parts: Vec<String>,
    pub removed_user: String,
    pub paused_agent: String,
}

/// An agent's answer before and after the stored rule.
#[derive(Deserialize)]
pub struct Redaction {
    pub text: String,
    pub redacted: String,
}
