//! Writes reflex memory to the store: immediately when changes are rare, otherwise a few times
//! a second, so that a rule that counts requests does not saturate the disk.

use super::memory::{decode, encode};
use super::write_buffer::WriteBuffer;
use kgents_engine::reflexes::Entry;
use kgents_records::store;
use kgents_records::store::Store;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Shortest time between two commits.
const COMMIT_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// A write-behind buffer for reflex memory.
pub(super) struct StateFlusher {
    /// `None` in a sidecar, where reflex memory is not persisted.
    store: Option<Arc<Store>>,
    unsaved: WriteBuffer,
    changed: Notify,
}

impl StateFlusher {
    pub fn new(store: Option<Arc<Store>>) -> Self {
        Self {
            store,
            unsaved: WriteBuffer::default(),
            changed: Notify::new(),
        }
    }

    /// Reads a reflex's stored memory by group, skipping unreadable groups.
    pub fn stored(&self, reflex: &str) -> Result<Vec<(String, Vec<Entry>)>, store::Error> {
        let rows = self.rows(reflex)?;
        let entries = |(key, bytes): (String, Vec<u8>)| {
            let group = key.split_once('\0')?.1.to_owned();
            let entries = decode(&bytes);
            if entries.is_none() {
                tracing::warn!(reflex, group, "skipping unreadable reflex memory");
            }
            Some((group, entries?))
        };
        Ok(rows.into_iter().filter_map(entries).collect())
    }

    /// Queues a write of a group's memory, or its deletion if `entries` is `None`.
    pub fn queue_write(&self, reflex: &str, group: &str, entries: Option<&[Entry]>) {
        if self.store.is_none() {
            return;
        }
        self.unsaved
            .queue([(key(reflex, group), entries.map(encode))]);
        self.changed.notify_one();
    }

    /// Commits the pending writes. If the store fails, they stay queued for the next commit.
    pub fn save(&self) -> Result<(), store::Error> {
        let Some(store) = &self.store else {
            return Ok(());
        };
        self.unsaved
            .save(|writes| store.change_reflex_memory(writes))
    }

    /// Deletes a reflex's stored memory, and returns the number of groups. Blocks.
    pub fn forget(&self, reflex: &str) -> Result<usize, store::Error> {
        // Commit pending writes first, so that the lookup finds them.
        self.save()?;
        let stored = self.rows(reflex)?;
        let groups = stored.len();
        let deletions = stored.into_iter().map(|(key, _)| (key, None));
        self.unsaved.queue(deletions);
        self.save()?;
        Ok(groups)
    }

    /// Reads the stored memory of all reflexes: name, group and entries. Blocks.
    pub fn all(&self) -> Result<Vec<(String, String, Vec<Entry>)>, store::Error> {
        self.save()?;
        let rows = self.store.as_ref().map(|store| store.reflex_memory(""));
        let memory = |(key, bytes): (String, Vec<u8>)| {
            let (reflex, group) = key.split_once('\0')?;
            Some((reflex.to_owned(), group.to_owned(), decode(&bytes)?))
        };
        Ok(rows
            .transpose()?
            .into_iter()
            .flatten()
            .filter_map(memory)
            .collect())
    }

    fn rows(&self, reflex: &str) -> Result<Vec<(String, Vec<u8>)>, store::Error> {
        let store = self.store.as_ref();
        store.map_or_else(
            || Ok(Vec::new()),
            |store| store.reflex_memory(&key(reflex, "")),
        )
    }

    /// Commits changes as they arrive. Never returns.
    pub async fn run(self: &Arc<Self>) {
        loop {
            self.changed.notified().await;
            let flusher = Arc::clone(self);
            let saving = tokio::task::spawn_blocking(move || flusher.save()).await;
            if let Ok(Err(error)) = saving {
                tracing::warn!(code = error.code(), %error, "cannot store reflex memory; retrying");
                self.changed.notify_one();
            }
            tokio::time::sleep(COMMIT_INTERVAL_MIN).await;
        }
    }
}

/// Builds a store key. Reflex names contain no NUL.
fn key(reflex: &str, group: &str) -> String {
    [reflex, group].join("\0")
}
