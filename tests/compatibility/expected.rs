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
    pub account: Value,
    pub token_key_id: String,
    pub audit: Audit,
    pub denied_by_reflex: Option<Denial>,
    /// The path of a signed compliance report.
    pub report: Option<String>,
    pub sidecar: Option<StoredSidecar>,
    pub proposal: Option<OpenProposal>,
    pub erasure: Option<OpenErasure>,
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
}

/// A request that the stored reflex denies, with the reason from the rule's own text.
#[derive(Deserialize)]
pub struct Denial {
    pub agent: String,
    pub header: (String, String),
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
