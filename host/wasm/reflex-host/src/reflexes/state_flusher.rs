//! Writes reflex memory to the store: immediately when changes are rare, otherwise a few times
//! a second, so that a rule that counts requests does not saturate the disk.

use super::memory::{decode, encode};
use kgents_engine::reflexes::Entry;
use kgents_store::store;
use kgents_store::store::Store;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Shortest time between two commits.
const PAUSE: Duration = Duration::from_millis(200);

/// Keeps memories durable, some moments late.
pub(super) struct StateFlusher {
    /// `None` in a sidecar, whose reflexes remember only while it runs.
    store: Option<Arc<Store>>,
    /// By key; none for what is forgotten.
    unsaved: Mutex<HashMap<String, Option<Vec<u8>>>>,
    /// Held while something is on its way to the store.
    saving: Mutex<()>,
    changed: Notify,
}

impl StateFlusher {
    pub fn new(store: Option<Arc<Store>>) -> Self {
        Self {
            store,
            unsaved: Mutex::default(),
            saving: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// What is stored of a reflex, by group. What cannot be read is left out.
    ///
    /// # Errors
    /// When the store fails.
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

    /// A group's memory from now on; none: it is forgotten.
    pub fn keep(&self, reflex: &str, group: &str, entries: Option<&[Entry]>) {
        if self.store.is_none() {
            return;
        }
        let mut unsaved = self.unsaved.lock();
        unsaved.insert(key(reflex, group), entries.map(encode));
        drop(unsaved);
        self.changed.notify_one();
    }

    /// Brings home what changed.
    ///
    /// # Errors
    /// When the store fails; it is tried again with what comes next.
    pub fn save(&self) -> Result<(), store::Error> {
        let _one_at_a_time = self.saving.lock();
        let changes = std::mem::take(&mut *self.unsaved.lock());
        let Some(store) = self.store.as_ref().filter(|_| !changes.is_empty()) else {
            return Ok(());
        };
        store.change_reflex_memory(&changes).inspect_err(|_| {
            let mut unsaved = self.unsaved.lock();
            for (key, value) in changes {
                unsaved.entry(key).or_insert(value);
            }
        })
    }

    /// Forgets all that is kept of a reflex; tells of how many groups that was. Blocks.
    ///
    /// # Errors
    /// When the store fails.
    pub fn forget(&self, reflex: &str) -> Result<usize, store::Error> {
        // What is on its way to the store is there before it is looked for.
        self.save()?;
        let stored = self.rows(reflex)?;
        let groups = stored.len();
        let gone = stored.into_iter().map(|(key, _)| (key, None));
        self.unsaved.lock().extend(gone);
        self.save()?;
        Ok(groups)
    }

    /// The reflexes that have stored a memory without a group, as all request rules do. Blocks.
    ///
    /// # Errors
    /// When the store fails.
    pub fn ungrouped(&self) -> Result<Vec<(String, Vec<Entry>)>, store::Error> {
        self.save()?;
        let rows = self.store.as_ref().map(|store| store.reflex_memory(""));
        let memory = |(key, bytes): (String, Vec<u8>)| {
            Some((key.strip_suffix('\0')?.to_owned(), decode(&bytes)?))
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

    /// Saves whatever changes, for ever.
    pub async fn tend(self: &Arc<Self>) {
        loop {
            self.changed.notified().await;
            let flusher = Arc::clone(self);
            let saving = tokio::task::spawn_blocking(move || flusher.save()).await;
            if let Ok(Err(error)) = saving {
                tracing::warn!(code = error.code(), %error, "cannot store reflex memory; retrying");
                self.changed.notify_one();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Names hold no NUL.
fn key(reflex: &str, group: &str) -> String {
    [reflex, group].join("\0")
}
