//! The paths of the federation API, and its messages other than gossip.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kgents_peer::items::AgentItem;
use kgents_ports::delegation::{Amount, Token};
use kgents_replication::gossip::{Entry, Head, Id};
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};

pub(crate) const GREET: &str = "/v1/federation/greet";
pub(crate) const JOIN: &str = "/v1/federation/join";
pub(crate) const GOSSIP: &str = "/v1/federation/gossip";
pub(crate) const CALL: &str = "/v1/federation/call";
pub(crate) const SETTLE: &str = "/v1/federation/settle";
pub(crate) const ADD_CHECKPOINT: &str = "/v1/federation/add-checkpoint";
pub(crate) const CHECKPOINT: &str = "/v1/federation/checkpoint";
pub(crate) const COMMAND: &str = "/v1/federation/command";

/// The size limit of JSON messages that carry at most two entries.
pub(crate) const SMALL_BYTES_MAX: usize = 1 << 20;
const TOKEN_PREFIX: &str = "invite.";

/// The details of a head. They are JSON, so that fields can be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Details {
    pub region: Option<String>,
    /// `HOST:PORT`.
    pub address: String,
    /// Its CAs, in base64url.
    pub bundle: Vec<String>,
    /// The verifier keys of its audit log and of its cosignatures.
    pub log_key: Option<String>,
    pub witness_key: String,
    /// The requests that it has stopped most recently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
    /// The paused agents of the same head's listing. See [`crate::agent_state::pauses`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pauses: String,
}

impl Details {
    /// Parses the details of a head; `None` if they are invalid.
    pub fn of(head: &Head) -> Option<Self> {
        let details: Self = serde_json::from_slice(&head.details).ok()?;
        let has_region = details.region.as_deref().is_none_or(kgents_types::is_label);
        (is_cluster_name(&head.name) && is_address(&details.address) && has_region)
            .then_some(details)
    }

    pub fn certificates(&self) -> Vec<Vec<u8>> {
        self.bundle
            .iter()
            .filter_map(|one| URL_SAFE_NO_PAD.decode(one).ok())
            .collect()
    }
}

/// Whether a cluster of a federation can have this name.
pub fn is_cluster_name(name: &str) -> bool {
    kgents_types::is_label(name) && !name.contains(kgents_directory::CLUSTER_SEPARATOR)
}

/// Whether this is `HOST:PORT`.
pub fn is_address(text: &str) -> bool {
    let authority = text.parse::<http::uri::Authority>();
    !text.contains('@')
        && authority.is_ok_and(|parsed| {
            !parsed.host().is_empty() && parsed.port_u16().is_some_and(|port| port > 0)
        })
}

/// An exported agent. Each cluster embeds its texts with its own encoder.
#[derive(Debug, Serialize, Deserialize)]
pub struct Export {
    /// Its name in its own cluster.
    pub name: String,
    /// Its card, without credentials, program or addresses.
    pub agent: AgentItem,
}

/// Asks for a [`Greeting`]. It needs no TLS, so it works when the CAs are not known.
#[derive(Debug, Serialize, Deserialize)]
pub struct Greet {
    pub(crate) from: Id,
    pub(crate) nonce: String,
}

/// A cluster's head, and a [`GreetingReply`] that its current key has signed with the nonce.
#[derive(Debug, Serialize, Deserialize)]
pub struct Greeting {
    pub(crate) head: Entry,
    pub(crate) signed: Vec<u8>,
    /// The responder's record of the requesting cluster. Earlier releases omit it.
    #[serde(default)]
    pub(crate) requester: Option<Requester>,
}

/// The responder's record of the requesting cluster. The greeting's signature does not cover it,
/// because a head is signed separately and `Unknown` only adds a hint to the status.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Requester {
    Unknown,
    /// Its newest head. A restored cluster continues after that head's sequence number.
    Member(Entry),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GreetingReply {
    pub time_ms: u64,
    /// The eviction of the requesting cluster, if there is one.
    pub eviction: Option<Entry>,
}

/// A request to join the federation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Join {
    pub(crate) secret: [u8; 16],
    pub(crate) head: Entry,
}

/// The contents of an invitation token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub(crate) cluster: Id,
    pub(crate) secret: [u8; 16],
    pub(crate) address: String,
}

impl Invitation {
    /// Encodes the invitation as a token.
    pub fn token(&self) -> String {
        format!(
            "{TOKEN_PREFIX}{}",
            URL_SAFE_NO_PAD.encode(postcard::to_vec(self).unwrap_or_default())
        )
    }

    /// Decodes a token of `kgents federation invite`.
    pub fn read(token: &str) -> Result<Self, Failure> {
        let encoded = token
            .trim_start_matches('\u{feff}')
            .trim()
            .strip_prefix(TOKEN_PREFIX);
        let bytes = encoded.and_then(|encoded| URL_SAFE_NO_PAD.decode(encoded).ok());
        let read = bytes.and_then(|bytes| postcard::from_bytes::<Self>(&bytes).ok());
        read.filter(|read| is_address(&read.address))
            .ok_or_else(|| {
                Failure::new(
                    FailureKind::InvalidParams,
                    "this is not an invitation, or not all of it",
                )
                .hint("get one on a member: kgents federation invite")
            })
    }
}

/// A call from another cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterCall {
    /// The caller's SPIFFE ID. It is left out if `chain` must not be ignored, because releases that
    /// know no chains refuse a call without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// The call's chain. Earlier releases send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) chain: Option<Chain>,
    /// The call.
    pub call: kgents_peer::call::PeerCall,
}

/// A call's place in its request. The request's data class and subject are in the call's headers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Chain {
    pub request: String,
    pub parent: Option<String>,
    pub depth: u32,
    pub is_enforced: bool,
    /// The sender's callers since the request last left the receiver. The last makes this call.
    pub callers: Vec<Caller>,
    /// The sender's ticket for this call. Lists and reads of tasks have none.
    pub ticket: Option<Token>,
    /// The ticket with which the receiver last sent the request.
    pub returned: Option<Token>,
    /// The receiver's share of the request's cap.
    pub cap: Option<Amount>,
    /// The names under which the calls that led to it can be cancelled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
}

/// A caller, with the data class that it has declared itself.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Caller {
    pub svid: String,
    pub data_class: Option<String>,
    /// The `contextId` of the request, if this caller has begun it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<String>,
}

/// A cluster's final usage of its share of a request's cap.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settlement {
    pub ticket: Token,
    pub used: Amount,
}
