//! Keeps the records in memory, and encrypted in the mesh's documents.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kgents_ports::{blocking, stopping};
use kgents_storage_api::{Documents, EncryptedRecords};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::record::{Key, Record};
use crate::http_client::TIMEOUT;

/// How long a stopping leader waits for refreshes: a token request's own timeout, and time to store
/// the response. The issuer has retired the old refresh token, so that response must not be dropped.
const CLOSE_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(3));

pub(super) struct Store {
    documents: Arc<EncryptedRecords>,
    slots: Mutex<HashMap<Key, Slot>>,
    is_closed: AtomicBool,
}

struct Slot {
    record: Arc<Record>,
    notes: Notes,
    writer: Arc<tokio::sync::Mutex<()>>,
}

/// The state of a connection that a restart may forget.
#[derive(Clone, Default)]
pub(super) struct Notes {
    /// Whether the record in memory is newer than the stored one.
    pub is_unsaved: bool,
    /// The last failed refresh, with its time.
    pub failure: Option<(Failure, u64)>,
    /// When a 401 last caused a refresh.
    pub rejected_ms: Option<u64>,
    /// The scopes that the server has missed, for the next login.
    pub missing_scopes: Vec<String>,
}

/// The exclusive right to change one record, and a copy of it.
pub(super) struct Writer<'a> {
    pub record: Record,
    store: &'a Store,
    _guard: OwnedMutexGuard<()>,
}

impl Slot {
    fn of(record: Record) -> Self {
        Self {
            record: Arc::new(record),
            notes: Notes::default(),
            writer: Arc::default(),
        }
    }
}

impl Store {
    pub fn open(root: &Documents) -> io::Result<Self> {
        let documents = EncryptedRecords::open(root, "connections")?;
        let records = documents.read_all::<Record>()?.into_iter();
        let slots = records.map(|record| (record.key.clone(), Slot::of(record)));
        Ok(Self {
            slots: Mutex::new(slots.collect()),
            documents: Arc::new(documents),
            is_closed: AtomicBool::new(false),
        })
    }

    /// The name of a record's document.
    pub fn id(&self, key: &Key) -> String {
        let tag = self.documents.tag(&format!("{} {}", key.server, key.user));
        format!("{:.32}", hex::encode(tag))
    }

    pub fn get(&self, key: &Key) -> Arc<Record> {
        let found = self
            .slots
            .lock()
            .get(key)
            .map(|slot| Arc::clone(&slot.record));
        found.unwrap_or_else(|| Arc::new(Record::empty(key)))
    }

    pub fn records(&self, is_wanted: impl Fn(&Key) -> bool) -> Vec<Arc<Record>> {
        let slots = self.slots.lock();
        let wanted = slots.iter().filter(|(key, _)| is_wanted(key));
        wanted.map(|(_, slot)| Arc::clone(&slot.record)).collect()
    }

    /// Reads or changes the notes of a record.
    pub fn notes<T>(&self, key: &Key, access: impl FnOnce(&mut Notes) -> T) -> T {
        match self.slots.lock().get_mut(key) {
            Some(slot) => access(&mut slot.notes),
            None => access(&mut Notes::default()),
        }
    }

    /// Waits for the record's lock. Fails once this process hands over or stops.
    pub async fn writer(&self, key: &Key) -> Result<Writer<'_>, Failure> {
        let writer = self.lock(key).await;
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(stopping());
        }
        Ok(writer)
    }

    async fn lock(&self, key: &Key) -> Writer<'_> {
        let new = || Slot::of(Record::empty(key));
        let lock = Arc::clone(
            &self
                .slots
                .lock()
                .entry(key.clone())
                .or_insert_with(new)
                .writer,
        );
        let guard = lock.lock_owned().await;
        Writer {
            record: Record::clone(&self.get(key)),
            store: self,
            _guard: guard,
        }
    }

    /// Whether a record has a writer, or one is waiting.
    pub fn is_writing(&self) -> bool {
        let slots = self.slots.lock();
        slots
            .values()
            .any(|slot| Arc::strong_count(&slot.writer) > 1)
    }

    /// Waits for all writers, and stores the records that are only in memory.
    pub async fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        if self.is_writing() {
            tracing::info!("waiting for token refreshes");
        }
        let keys: Vec<_> = self.slots.lock().keys().cloned().collect();
        let waiting = join_all(keys.iter().map(|key| async {
            let writer = self.lock(key).await;
            if self.notes(key, |notes| notes.is_unsaved) && writer.save().await.is_err() {
                tracing::error!(
                    server = key.server,
                    user = key.user,
                    "stopping without storing a refreshed token; its user may have to connect again"
                );
            }
        }));
        if tokio::time::timeout(CLOSE_TIMEOUT, waiting).await.is_err() {
            tracing::warn!("stopping during a token refresh; its user may have to connect again");
        }
    }
}

impl Writer<'_> {
    /// Stores the record, or deletes an empty one. After a failure, the earlier one stays in use.
    pub async fn save(&self) -> Result<(), Failure> {
        let documents = Arc::clone(&self.store.documents);
        let record = self.record.clone();
        let id = self.store.id(&record.key);
        blocking(move || {
            let written = if record.is_empty() {
                documents.remove(&id)
            } else {
                documents.write(&id, &record)
            };
            written.map_err(|error| {
                tracing::error!(%error, "cannot store a connection");
                Failure::new(FailureKind::Unavailable, "cannot store the connection")
                    .hint("try again; the mesh's log has the cause")
            })
        })
        .await?;
        self.publish(false);
        Ok(())
    }

    /// Like [`Self::save`], but uses the record even if it cannot be stored yet.
    pub async fn keep(&self) {
        if self.save().await.is_err() {
            self.publish(true);
        }
    }

    fn publish(&self, is_unsaved: bool) {
        if let Some(slot) = self.store.slots.lock().get_mut(&self.record.key) {
            slot.record = Arc::new(self.record.clone());
            slot.notes.is_unsaved = is_unsaved;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use kgents_storage_api::MemoryStore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn closing_waits_for_a_refresh_as_long_as_its_issuer_may_take() {
        let store = Store::open(&Documents::new(Arc::new(MemoryStore::default()))).unwrap();
        let refresh = store.writer(&Key::default()).await.unwrap();
        let mut closing = pin!(store.close());
        assert!(tokio::time::timeout(TIMEOUT, &mut closing).await.is_err());
        drop(refresh);
        closing.await;
        assert!(store.writer(&Key::default()).await.is_err());
    }
}
