//! Tombstones of erasures, by which a restore finds the same data in a backup.
//!
//! INVARIANT: a tombstone names nobody, and links no event to a subject. Its `key` can be matched
//! only with a copy of the destroyed key, and its `caller` only with the log's input key.

use std::collections::BTreeSet;
use std::io;

use kgents_storage_api::Documents;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::merkle::to_hex;

/// The folder with one document for each erasure.
pub const FOLDER: &str = "erased";
/// An event's `action.diff` if its erasure had neither a key nor a caller.
const NOTHING: &str = "nothing matched\n";

/// One erasure on one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Tombstone {
    /// When it happened, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The name of its request's event, if it has one.
    pub request: String,
    /// The [`id`](crate::subjects::SubjectKey::id) of the subject's key, if it had one.
    pub key: Option<String>,
    /// The input hash of the subject's SPIFFE ID, if the subject is a caller.
    pub caller: Option<String>,
    /// Whether only the caller's question text and feedback were erased.
    pub is_questions_only: bool,
}

/// A tombstone that is not valid JSON, or whose content does not match its name.
#[derive(Debug, thiserror::Error)]
#[error("the tombstone `{name}` is damaged")]
pub struct DamagedTombstone {
    /// The document's name in [`FOLDER`].
    pub name: String,
}

impl Tombstone {
    /// Adds it to a mesh's documents, durably.
    ///
    /// # Errors
    /// If the document cannot be written.
    pub fn write(&self, root: &Documents) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        root.folder(FOLDER).write(&name_of(&json), &json)
    }

    /// Reads a mesh's tombstones. Each damaged one is an error.
    ///
    /// # Errors
    /// If the documents cannot be read.
    pub fn read_all(root: &Documents) -> io::Result<Vec<Result<Self, DamagedTombstone>>> {
        let parse = |(name, json): (String, Vec<u8>)| {
            let tombstone = serde_json::from_slice(&json).ok();
            let is_intact = name == name_of(&json);
            tombstone
                .filter(|_| is_intact)
                .ok_or(DamagedTombstone { name })
        };
        let documents = root.folder(FOLDER).read_all()?;
        Ok(documents.into_iter().map(parse).collect())
    }

    /// Describes tombstones for an event's `action.diff`, in lines of `NAME: VALUE`.
    #[must_use]
    pub fn to_diff(tombstones: &[Self]) -> String {
        let mut lines = BTreeSet::new();
        for tombstone in tombstones {
            lines.extend(tombstone.key.iter().map(|id| format!("key: {id}\n")));
            lines.extend(tombstone.caller.iter().map(|id| format!("caller: {id}\n")));
        }
        if lines.is_empty() {
            return NOTHING.to_owned();
        }
        lines.into_iter().collect()
    }

    /// Reads the output of [`Self::to_diff`], with one tombstone for each line.
    pub fn from_diff(diff: &str, at_ms: u64) -> impl Iterator<Item = Self> {
        let parse = move |line: &str| Self {
            at_ms,
            key: line.strip_prefix("key: ").map(str::to_owned),
            caller: line.strip_prefix("caller: ").map(str::to_owned),
            ..Self::default()
        };
        let tombstones = diff.lines().map(parse);
        tombstones.filter(|tombstone| tombstone.key.is_some() || tombstone.caller.is_some())
    }
}

/// A document is named by its digest, so writers need no lock and damage shows.
fn name_of(json: &[u8]) -> String {
    format!("{}.json", to_hex(digest(&SHA256, json).as_ref()))
}

/// The erased subjects whose data a restored mesh deletes before it serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Erased {
    /// The pseudonyms under the keys that the restore has destroyed.
    pub pseudonyms: BTreeSet<String>,
    /// The input hashes of erased callers.
    pub callers: BTreeSet<String>,
    /// The input hashes of callers whose question text and feedback were erased.
    pub questions: BTreeSet<String>,
}

impl Erased {
    /// Adds the subjects of another restore.
    pub fn extend(&mut self, other: Self) {
        self.pseudonyms.extend(other.pseudonyms);
        self.callers.extend(other.callers);
        self.questions.extend(other.questions);
    }
}
