//! Suspends API keys and grants after a restore that cannot know of later revocations.

use std::collections::BTreeSet;
use std::io;

use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};

const FILE: &str = "suspended.json";

/// Covers the keys from before a restore and all grants, until an administrator resumes them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Suspension {
    /// When the mesh was restored, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The ids of the keys and grants that were resumed or granted since.
    pub resumed: BTreeSet<String>,
}

impl Suspension {
    /// Reads the suspension among a mesh's documents, if there is one.
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn read(root: impl Into<Documents>) -> io::Result<Option<Self>> {
        let parse = |bytes: Vec<u8>| serde_json::from_slice(&bytes);
        let parsed = root.into().read(FILE)?.map(parse).transpose();
        parsed.map_err(|error| io::Error::other(format!("`{FILE}` is damaged: {error}")))
    }

    /// Durably replaces the suspension of a mesh.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, root: impl Into<Documents>) -> io::Result<()> {
        root.into().write(FILE, &serde_json::to_vec(self)?)
    }

    /// Durably resumes the key or grant `id`, or without one all of them.
    pub(crate) fn resume(root: &Documents, id: Option<&str>) -> io::Result<()> {
        let Some(id) = id else {
            return root.remove(FILE).map(drop);
        };
        Self::read(root)?.map_or(Ok(()), |mut suspension| {
            suspension.resumed.insert(id.to_owned());
            suspension.write(root)
        })
    }

    pub(crate) fn covers_key(&self, id: &str, created_ms: u64) -> bool {
        created_ms <= self.since_ms && !self.resumed.contains(id)
    }
}
