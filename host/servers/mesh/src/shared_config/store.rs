//! The rows of the stored configuration. Earlier releases ignore them, and an export leaves them out.

use anyhow::Context as _;
use kgents_config::snapshot::Snapshot;
use kgents_engine::checksummed::Digest;
use kgents_storage_api::Table;
use kgents_storage_backend::postgres::Database;
use serde::{Deserialize, Serialize};

const TABLE: Table = Table("configuration/1");
const HEAD: &str = "head";
const FILES: &str = "files";
/// Standbys read the head every second, so it stays below 20 kB.
const HISTORY_MAX: usize = 256;

/// Describes the stored files.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Head {
    /// The digest of the row with the files; empty while nothing is stored.
    version: String,
    /// The epoch of the last leader that stored the configuration.
    pub epoch: i64,
    /// The data folder of the last leader that held back no edits, and the digest of its mesh folder.
    pub author: (String, String),
    /// The identity of the leader's mesh folder, unless that folder has stale files.
    pub source: Option<String>,
    /// When a replica first saw the files, and when one started with mesh.yaml. Unix milliseconds.
    pub files_ms: u64,
    pub settings_ms: u64,
    /// Whether several replicas have run at once, so that a folder can have missed a change.
    pub has_had_standbys: bool,
    /// The digests of earlier configurations and of leaders' folders, oldest first.
    pub history: Vec<String>,
}

impl Head {
    pub fn remember(&mut self, digest: String) {
        if !self.history.contains(&digest) {
            self.history.push(digest);
        }
        self.history
            .drain(..self.history.len().saturating_sub(HISTORY_MAX));
    }
}

/// The stored configuration, as last read or written.
#[derive(Default)]
pub struct Stored {
    pub head: Head,
    /// While nothing is stored, the last valid state of the replica's own folder.
    pub files: Snapshot,
}

impl Stored {
    pub const fn exists(&self) -> bool {
        !self.head.version.is_empty()
    }

    /// Reads the head, and the files if they have changed. Returns whether they have.
    pub fn fetch(&mut self, database: &Database) -> anyhow::Result<bool> {
        let tables = database.tables();
        let unreadable = "cannot read the stored configuration";
        let head = tables.get(TABLE, HEAD)?;
        let head = head.map(|head| serde_json::from_slice(&head)).transpose();
        let mut head: Head = head.context(unreadable)?.unwrap_or_default();
        let has_changed = head.version != self.head.version;
        if has_changed && let Some(files) = tables.get(TABLE, FILES)? {
            self.files = postcard::from_bytes(&files).context(unreadable)?;
            // The leader may have written between the two reads.
            head.version = Digest::of(&files).to_string();
        }
        self.head = head;
        Ok(has_changed)
    }

    /// Writes what has changed, atomically. The database refuses a deposed leader.
    pub fn save(&mut self, database: &Database, mut next: Self) -> anyhow::Result<()> {
        let mut changes = Vec::new();
        if next.files != self.files || !self.exists() {
            let files = postcard::to_vec(&next.files)?;
            next.head.version = Digest::of(&files).to_string();
            next.head.remember(next.files.digest());
            changes.push(TABLE.put(FILES, files));
        }
        if next.head != self.head {
            changes.push(TABLE.put(HEAD, serde_json::to_vec(&next.head)?));
            database.tables().commit(&changes)?;
        }
        *self = next;
        Ok(())
    }
}
