//! A sidecar's requests to the nucleus. Each is a POST of JSON; fields may be added.

use kgents_audit::Record;
use kgents_budget::lease::Report;
use kgents_ports::ownership::TaskOwner;
use kgents_replication::Cursor;
use kgents_replication::signing::Scope;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

const RECORD_BYTES_USUAL: usize = 1024;
/// The most texts of failures in a [`Batch`].
pub const FAILURES_MAX: usize = 128;

/// A nonce, answered by a signed [`Trust`]. The only request in plaintext.
pub const TRUST: &str = kgents_listener::plaintext::TRUST_PATH;
/// An [`SvidRequest`], answered by a [`Chain`]. It needs no client certificate.
pub const SVID: &str = "/v1/sidecar/svid";
/// A [`Status`], long-polled and answered by a signed `kgents_replication::Update`.
pub const SYNC: &str = "/v1/sidecar/sync";
/// The card of the sidecar's agent.
pub const CARD: &str = "/v1/sidecar/card";
/// A [`Stopping`], answered by `true`. A nucleus that does not know [`NotReady`] answers `null`.
pub const STOP: &str = "/v1/sidecar/stop";
/// A [`Batch`], answered by an [`Acknowledgement`].
pub const AUDIT: &str = "/v1/sidecar/audit";
/// A [`LeaseRequest`], answered by a [`LeaseAnswer`].
pub const LEASE: &str = "/v1/sidecar/lease";
/// A list of `PermitRequest`, answered by a [`PermitsAnswer`].
pub const PERMITS: &str = "/v1/sidecar/permits";
/// A text, answered by the bytes of its embedding.
pub const EMBED: &str = "/v1/sidecar/embed";
/// The longest text of [`EMBED`]. Encoders read only the start of a text.
pub const EMBED_BYTES_MAX: usize = 16 * 1024;
/// An [`OwnersRequest`], answered by a list of `TaskOwner`.
pub const OWNERS: &str = "/v1/sidecar/owners";
/// Takes a [`HolderRequest`].
pub const HOLDER: &str = "/v1/sidecar/holder";

/// Returns the signature scope of a [`Trust`].
pub const fn trust_scope(nonce: &str) -> Scope<'_> {
    Scope {
        purpose: "kgents trust v1",
        nonce,
    }
}

/// Returns the signature scope of an update.
pub const fn sync_scope(nonce: &str) -> Scope<'_> {
    Scope {
        purpose: "kgents sync v1",
        nonce,
    }
}

/// The trust bundle with which a sidecar verifies the nucleus. Its postcard format is frozen.
/// The response appends `sidecars.accept_pod_ids`, which earlier releases neither send nor read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The trust domain.
    pub trust_domain: String,
    /// The trusted CAs, in DER.
    pub bundle: Vec<Vec<u8>>,
}

/// Asks for an SVID.
#[derive(Serialize, Deserialize)]
pub struct SvidRequest {
    /// A certificate signing request, in DER.
    pub request: Vec<u8>,
    /// The proof of the sidecar's identity.
    pub proof: Proof,
}

/// How a sidecar proves its identity.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    /// A projected token with the audience `kgents`.
    ServiceAccount(String),
    /// A secret that the sidecar generated. A join token binds it to an agent, once.
    Secret {
        /// The secret.
        secret: String,
        /// The join token; ignored once the secret is known.
        join: Option<String>,
    },
}

/// An SVID and its intermediates, in DER.
pub type Chain = Vec<Vec<u8>>;

/// A sidecar's state, and its request for changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The id of the sidecar and its audit log.
    pub id: String,
    /// Its version.
    pub version: String,
    /// `HOST:PORT` of its mTLS listener; `None` if it takes no calls.
    pub address: Option<String>,
    /// The position of its replica.
    pub cursor: Cursor,
    /// The number of records in its log.
    pub records: u64,
    /// A nonce that the response's signature must cover.
    pub nonce: String,
    /// Whether its calls carry a receipt. Older sidecars send none.
    #[serde(default)]
    pub sends_receipts: bool,
    /// Whether it cannot load a reflex that direct calls to its agent must pass.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_reflexes: bool,
    /// The `sha256:HEX` of each replaced decider that it runs, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deciders: BTreeMap<String, String>,
    /// Why it should get no new work. Older sidecars omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<NotReady>,
}

/// Why a sidecar is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotReady {
    /// It got SIGTERM, or its preStop hook ran.
    Terminating,
    /// Its replica is older than `sidecars.max_age`.
    StaleReplica,
    /// Its last write to the audit log failed.
    AuditLog,
    /// Its SVID has expired.
    ExpiredSvid,
    /// Its agent does not answer.
    Agent,
    /// A reason that this version does not know.
    #[serde(other)]
    Other,
}

impl std::fmt::Display for NotReady {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Terminating => "the sidecar is terminating",
            Self::StaleReplica => "the replica is too old",
            Self::AuditLog => "the audit log cannot be written",
            Self::ExpiredSvid => "the SVID has expired",
            Self::Agent => "the agent does not answer",
            Self::Other => "see the sidecar's log",
        })
    }
}

/// Announces that a sidecar is stopping.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stopping {
    /// Its id.
    pub id: String,
    /// Whether it has shipped its log and returned its lease. If not, it has only stopped accepting
    /// calls.
    pub is_drained: bool,
}

/// Records of a sidecar's log.
#[derive(Debug, Serialize, Deserialize)]
pub struct Batch {
    /// Its id.
    pub id: String,
    /// How many of its records precede these.
    pub from: u64,
    /// The records with their indices. An intent is left out if its outcome is here.
    pub records: Vec<(u64, Record)>,
    /// If set, the nucleus accepts the records only if `from` equals its own position. Older
    /// sidecars omit it, and the nucleus then skips the records that it already has.
    #[serde(default)]
    pub continuity: Option<Continuity>,
    /// The words of its latest failures, by event. The nucleus keeps them in memory only.
    #[serde(default)]
    pub failures: Vec<(String, kgents_ports::FailureText)>,
}

impl Batch {
    /// Its JSON, written with the log's own encoder, which takes a third of the time of `Serialize`.
    ///
    /// # Errors
    /// As [`Record::encode`].
    pub fn encode(&self) -> Result<Vec<u8>, kgents_audit::Error> {
        let Self {
            id,
            from,
            records,
            continuity,
            failures,
        } = self;
        let id = json!(id);
        let continuity = json!(continuity);
        let failures = json!(failures);
        let start = format!(
            r#"{{"id":{id},"from":{from},"continuity":{continuity},"failures":{failures},"records":["#
        );
        let mut bytes = Vec::with_capacity(start.len() + records.len() * RECORD_BYTES_USUAL);
        bytes.extend_from_slice(start.as_bytes());
        for (place, (index, record)) in records.iter().enumerate() {
            bytes.extend_from_slice(if place == 0 { b"[" } else { b",[" });
            bytes.extend_from_slice(itoa::Buffer::new().format(*index).as_bytes());
            bytes.push(b',');
            record.encode(&mut bytes)?;
            bytes.push(b']');
        }
        bytes.extend_from_slice(b"]}");
        Ok(bytes)
    }
}

/// Lets the nucleus detect that it, or the sidecar, was restored from a backup.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Continuity {
    /// The sidecar has discarded the records before this one.
    pub first_kept: u64,
    /// The nucleus's position, if its last record differs from the sidecar's record there. The
    /// nucleus then rewinds to the batch's `from`.
    pub diverged_at: Option<u64>,
    /// Whether the sidecar was disconnected for so long that the nucleus may have forgotten it.
    pub was_dormant: bool,
}

/// How many of a sidecar's records are in the trail.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Acknowledgement {
    /// The response to a batch without [`Continuity`]. Older nuclei always send this.
    Count(u64),
    /// The response to a batch with [`Continuity`].
    Position {
        /// The number of records.
        shipped: u64,
        /// The [`fingerprint`] of the last one, if it is known.
        fingerprint: Option<u32>,
    },
}

/// Detects whether two copies of a log have different records at one index. It is the FNV-1a of the
/// event's name and the record's kind. Fingerprints are stored, so the algorithm is frozen.
pub fn fingerprint(record: &Record) -> u32 {
    let kind = u8::from(matches!(record, Record::Outcome(_)));
    let bytes = record.event().bytes().chain([kind]);
    bytes.fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// Attached to a sidecar's outcome records: the tasks and conversations that began at its agent.
pub type StartedTasks = Vec<TaskOwner>;

/// What the record of a cancellation carries instead: the events of the task's calls. The nucleus
/// ends what the agent has begun for them.
pub type CancelledCalls = Vec<String>;

/// Renews a budget lease.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// The sidecar's id.
    pub id: String,
    /// Its totals.
    pub report: Report,
}

/// The state of a budget lease.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseAnswer {
    /// The ledger's answer.
    pub answer: kgents_budget::lease::Answer,
    /// The account that pays.
    pub account: String,
    /// When a call that the lease does not cover should be tried again.
    pub retry_after_seconds: u64,
    /// `sidecars.allowance`.
    #[serde(default)]
    pub allowance_tokens: Option<u64>,
}

/// The permits of rate limits.
#[derive(Debug, Serialize, Deserialize)]
pub struct PermitsAnswer {
    /// One for each request; `None` where the nucleus has no such limit.
    pub lent: Vec<Option<kgents_ports::resilience::PermitGrant>>,
}

/// Stores the agent that last answered the sidecar's own agent in a conversation.
#[derive(Debug, Serialize, Deserialize)]
pub struct HolderRequest {
    /// The conversation's id.
    pub context: String,
    /// The agent that answered.
    pub holder: kgents_ports::ownership::Holder,
}

/// Asks who owns tasks or conversations.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnersRequest {
    /// As in `TaskOwner`.
    pub caller: String,
    /// One task; `None` for all of the caller's.
    pub task: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_batch_is_the_json_of_its_fields() {
        let intent = json!({ "intent": { "event": "e", "timestamp_ms": 1, "svid": "", "action": "", "target": "" } });
        let continuity = json!({ "first_kept": 2, "diverged_at": null, "was_dormant": true });
        for (records, continuity) in [
            (json!([]), json!(null)),
            (json!([[4, intent], [6, intent]]), continuity),
        ] {
            let failures = json!([["e", { "message": "a\"b", "hint": "", "detail": "c\nd" }]]);
            let fields = json!({
                "id": "a\"b", "from": 4, "records": records, "continuity": continuity, "failures": failures,
            });
            let batch: Batch = serde_json::from_str(&fields.to_string()).unwrap();
            let encoded: serde_json::Value =
                serde_json::from_slice(&batch.encode().unwrap()).unwrap();
            assert_eq!(encoded, fields);
        }
    }
}
