//! The interface and value format of a route cache that is shared between processes and
//! survives restarts.

use super::entry::{Basis, Decided, Next};
use super::key::Key;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// Key prefix. A new value format gets a new prefix.
pub(super) const PREFIX: &str = "kgents:decisions:v1:";
/// Maximum size of a value in bytes; ample for five alternatives.
pub(super) const VALUE_BYTES_MAX: usize = 8 * 1024;

/// A shared cache. A slow or unavailable one may add latency, but never fails a request.
pub trait Shared: Send + Sync {
    /// Returns the value for a key; `None` on a miss or a timeout. Blocks for a few milliseconds
    /// at most.
    fn get(&self, name: &str) -> Option<Vec<u8>>;

    /// Queues a best-effort write of an expiring value. Does not block.
    fn put(&self, name: String, value: Vec<u8>);

    /// Deletes all decisions, including those that wait to be written. Blocks.
    ///
    /// # Errors
    /// If the store fails.
    fn clear(&self) -> Result<(), SharedError>;

    /// Returns the store's counters.
    fn counts(&self) -> SharedCounts;
}

/// Why a shared store failed. The server's own message is left out, since it may echo the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SharedError {
    /// The server did not answer in time.
    #[error("request timed out")]
    TimedOut,
    /// The server is unreachable, or the connection broke.
    #[error("connection failed")]
    Connection,
    /// The server is part of a Redis Cluster.
    #[error("Redis Cluster is not supported; use a single server")]
    Cluster,
    /// The server answered with an error.
    #[error("request rejected by the server")]
    Rejected,
    /// The thread that writes to the server is gone.
    #[error("the writer thread has ended")]
    WriterEnded,
}

/// Counters of a shared store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharedCounts {
    /// Commands that failed or timed out.
    pub failures: u64,
    /// Writes that were dropped because the queue was full or the store failed.
    pub dropped: u64,
}

/// Returns the shared store's key for a question.
pub(super) fn name(key: &Key) -> String {
    format!("{PREFIX}{}", key.digest())
}

/// A value is corrupt or has an unknown format.
#[derive(Debug, thiserror::Error)]
#[error("invalid route cache entry: {0}")]
pub struct InvalidValue(String);

/// The JSON form of an entry.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Value {
    version: u8,
    /// Digest of the registry that the decision was made for.
    fleet: String,
    agent: SmolStr,
    cluster: SmolStr,
    confidence: f32,
    basis: Basis,
    alternatives: Vec<Next>,
    in_scope: f32,
    by_words_alone: bool,
    #[serde(default)]
    encoder: Option<String>,
}

/// Version of the value format under [`PREFIX`].
const VERSION: u8 = 1;

/// Serializes a decision for the registry with digest `fleet`.
pub fn write(decided: &Decided, fleet: &str) -> Vec<u8> {
    let value = Value {
        version: VERSION,
        fleet: fleet.to_owned(),
        agent: decided.agent.clone(),
        cluster: decided.cluster.clone(),
        confidence: decided.confidence,
        basis: decided.basis,
        alternatives: decided.alternatives.to_vec(),
        in_scope: decided.in_scope,
        by_words_alone: decided.by_words_alone,
        encoder: decided.encoder.as_deref().map(str::to_owned),
    };
    // Serializing strings and numbers cannot fail.
    serde_json::to_vec(&value).unwrap_or_default()
}

/// Parses a decision; `None` if it was made for a registry whose digest is not `fleet`.
///
/// # Errors
/// When the bytes are not a valid entry.
pub fn read(bytes: &[u8], fleet: &str) -> Result<Option<Decided>, InvalidValue> {
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(InvalidValue(format!("too large ({} bytes)", bytes.len())));
    }
    let value: Value =
        serde_json::from_slice(bytes).map_err(|error| InvalidValue(error.to_string()))?;
    if value.version != VERSION {
        return Err(InvalidValue(format!(
            "unsupported version {}",
            value.version
        )));
    }
    if value.fleet != fleet {
        return Ok(None);
    }
    let decided = Decided {
        agent: value.agent,
        cluster: value.cluster,
        confidence: value.confidence,
        basis: value.basis,
        alternatives: value.alternatives.into_iter().collect(),
        in_scope: value.in_scope,
        by_words_alone: value.by_words_alone,
        encoder: value.encoder.map(Into::into),
    };
    let checked = decided.checked();
    checked
        .map(Some)
        .ok_or_else(|| InvalidValue("probability out of range or agent name missing".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decided() -> Decided {
        let next = Next {
            agent: "b".into(),
            cluster: "eu".into(),
            confidence: 0.1,
        };
        Decided {
            agent: "a".into(),
            cluster: "local".into(),
            confidence: 0.912_345,
            basis: Basis::Classifier,
            alternatives: [next].into(),
            in_scope: 0.99,
            by_words_alone: false,
            encoder: Some("an-encoder".into()),
        }
    }

    #[test]
    fn a_decision_round_trips_only_for_the_same_registry() {
        let bytes = write(&decided(), "fleet");
        assert_eq!(read(&bytes, "fleet").unwrap(), Some(decided()));
        assert_eq!(read(&bytes, "other").unwrap(), None);
    }

    #[test]
    fn invalid_values_are_rejected() {
        let good = String::from_utf8(write(&decided(), "fleet")).unwrap();
        let broken = [
            String::new(),
            "nothing".to_owned(),
            good.replace("\"version\":1", "\"version\":2"),
            good.replace("\"version\":1", "\"version\":1,\"more\":1"),
            good.replace("0.99", "1.5"),
            good.replace("0.99", "null"),
            good.replace("\"agent\":\"a\"", "\"agent\":\"\""),
            good.replace("classifier", "oracle"),
            format!("{good}{}", " ".repeat(VALUE_BYTES_MAX)),
        ];
        for text in broken {
            assert!(read(text.as_bytes(), "fleet").is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_value_is_accepted_only_with_probabilities_in_range(
            probabilities in prop::array::uniform3(-0.5_f32..1.5),
        ) {
            let mut written = decided();
            [written.confidence, written.in_scope, written.alternatives[0].confidence] =
                probabilities;
            let is_valid = probabilities.iter().all(|p| (0.0..=1.0).contains(p));
            let read = read(&write(&written, "fleet"), "fleet");
            prop_assert_eq!(read.ok(), is_valid.then_some(Some(written)));
        }
    }
}
