//! A key-value store in a local file (redb), or in memory.
//!
//! A `set` returns once it is durable, so it survives `kill -9` and power loss. Concurrent writes
//! share one commit and one fsync (group commit).

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use redb::backends::InMemoryBackend;
use redb::{
    Database, DatabaseError, ReadableDatabase, ReadableTable, StorageError, TableDefinition,
    TableError,
};
use tokio::sync::oneshot;

use super::Keys;
use crate::bindings::fermyon::spin::key_value::Error;
use crate::error::RunError;

/// Size of redb's page cache.
const CACHE_BYTES: usize = 32 << 20;

/// Limit on the writes in one commit.
const GROUP_MAX: usize = 1024;

/// Limit on the value bytes in one commit.
const GROUP_BYTES_MAX: usize = 64 << 20;

/// A database and the thread that writes to it.
pub(super) struct File {
    database: Arc<Database>,
    writes: Sender<Write>,
}

/// A queued write and the channel for its result.
struct Write {
    table: Arc<str>,
    key: String,
    /// `None` removes the key.
    value: Option<Vec<u8>>,
    done: oneshot::Sender<Result<(), Arc<redb::Error>>>,
}

impl File {
    /// Opens or creates the file, or an in-memory database if `path` is `None`. Fails if another
    /// process has the file open.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, RunError> {
        let failed = |detail: String| RunError::Store {
            path: path.unwrap_or(Path::new("memory")).to_owned(),
            detail,
        };
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
        // Without this check, reading a corrupt page panics later.
        builder.set_check_integrity_on_open(true);
        let database = match path {
            Some(path) => {
                if let Some(folder) = path.parent() {
                    std::fs::create_dir_all(folder).map_err(|error| failed(error.to_string()))?;
                }
                builder.create(path)
            }
            None => builder.create_with_backend(InMemoryBackend::new()),
        };
        let database = database.map_err(|error| {
            failed(match error {
                DatabaseError::DatabaseAlreadyOpen => {
                    "another process has it open; only one process can use a store at a time"
                        .to_owned()
                }
                DatabaseError::Storage(StorageError::Corrupted(reason)) => format!(
                    "it is corrupt ({reason}); restore it from a backup, or move it aside to start \
                     with an empty store"
                ),
                error => error.to_string(),
            })
        })?;
        let database = Arc::new(database);
        let (writes, queue) = channel();
        let writer_database = Arc::clone(&database);
        thread::Builder::new()
            .name("kgents-key-value".to_owned())
            .spawn(move || write_all(&writer_database, &queue))
            .map_err(|error| failed(error.to_string()))?;
        Ok(Self { database, writes })
    }
}

/// Commits queued writes in groups, until all senders are dropped.
fn write_all(database: &Database, queue: &Receiver<Write>) {
    while let Ok(first) = queue.recv() {
        let mut bytes = first.value.as_ref().map_or(0, Vec::len);
        let mut group = vec![first];
        while group.len() < GROUP_MAX && bytes < GROUP_BYTES_MAX {
            let Ok(next) = queue.try_recv() else { break };
            bytes += next.value.as_ref().map_or(0, Vec::len);
            group.push(next);
        }
        let result = commit(database, &group).map_err(|error| {
            tracing::error!(%error, "cannot write to a key-value store");
            Arc::new(error)
        });
        for write in group {
            // The caller may have been cancelled.
            let _ = write.done.send(result.clone());
        }
    }
}

fn commit(database: &Database, group: &[Write]) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    for write in group {
        let mut table = transaction.open_table(definition(&write.table))?;
        match &write.value {
            Some(value) => drop(table.insert(write.key.as_str(), value.as_slice())?),
            None => drop(table.remove(write.key.as_str())?),
        }
    }
    // Immediate durability is redb's default: on disk when `commit` returns.
    transaction.commit()?;
    Ok(())
}

fn definition(table: &str) -> TableDefinition<'_, &'static str, &'static [u8]> {
    TableDefinition::new(table)
}

/// The table for one application and store label.
#[derive(Clone)]
pub(crate) struct Local {
    file: Arc<File>,
    table: Arc<str>,
}

impl Local {
    pub(super) fn new(file: Arc<File>, app: &str, label: &str) -> Self {
        // The length prefix distinguishes (`a`, `b/c`) from (`a/b`, `c`).
        let table = format!("{}/{app}/{label}", app.len());
        Self {
            file,
            table: table.into(),
        }
    }

    pub(super) async fn get(&self, key: String) -> Result<Option<Vec<u8>>, Error> {
        self.read(move |table| {
            let value = table.get(key.as_str())?;
            Ok(Ok(value.map(|value| value.value().to_vec())))
        })
        .await
        .map(Option::flatten)
    }

    pub(super) async fn exists(&self, key: String) -> Result<bool, Error> {
        self.read(move |table| Ok(Ok(table.get(key.as_str())?.is_some())))
            .await
            .map(|exists| exists.unwrap_or(false))
    }

    pub(super) async fn keys(&self) -> Result<Vec<String>, Error> {
        self.read(|table| {
            let mut keys = Keys::default();
            for row in table.iter()? {
                let (key, _) = row?;
                if let Err(full) = keys.push(key.value().to_owned()) {
                    return Ok(Err(full));
                }
            }
            Ok(Ok(keys.keys))
        })
        .await
        .map(Option::unwrap_or_default)
    }

    /// Sets a key, or deletes it if `value` is `None`.
    pub(super) async fn set(&self, key: String, value: Option<Vec<u8>>) -> Result<(), Error> {
        let (done, result) = oneshot::channel();
        let write = Write {
            table: Arc::clone(&self.table),
            key,
            value,
            done,
        };
        let stopped = || Error::Other("the store is closed".to_owned());
        self.file.writes.send(write).map_err(|_| stopped())?;
        let committed = result.await.map_err(|_| stopped())?;
        committed.map_err(|error| Error::Other(error.to_string()))
    }

    /// Runs `read` on a blocking thread. Returns `None` if the table does not exist yet.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(
            &redb::ReadOnlyTable<&'static str, &'static [u8]>,
        ) -> Result<Result<T, Error>, redb::Error>
        + Send
        + 'static,
    ) -> Result<Option<T>, Error> {
        let Self { file, table } = self.clone();
        let reading = move || -> Result<Option<Result<T, Error>>, redb::Error> {
            let transaction = file.database.begin_read()?;
            match transaction.open_table(definition(&table)) {
                Ok(table) => read(&table).map(Some),
                Err(TableError::TableDoesNotExist(_)) => Ok(None),
                Err(error) => Err(error.into()),
            }
        };
        let failed = |error: &dyn std::fmt::Display| {
            tracing::error!(%error, "cannot read a key-value store");
            Error::Other(error.to_string())
        };
        match tokio::task::spawn_blocking(reading).await {
            Ok(Ok(found)) => found.transpose(),
            Ok(Err(error)) => Err(failed(&error)),
            Err(error) => Err(failed(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_store(file: &Arc<File>, app: &str, label: &str) -> Local {
        Local::new(Arc::clone(file), app, label)
    }

    async fn put(store: &Local, key: &str, value: &[u8]) {
        store
            .set(key.to_owned(), Some(value.to_vec()))
            .await
            .unwrap();
    }

    async fn get(store: &Local, key: &str) -> Option<Vec<u8>> {
        store.get(key.to_owned()).await.unwrap()
    }

    #[tokio::test]
    async fn a_value_is_readable_until_deleted() {
        let file = Arc::new(File::open(None).unwrap());
        let store = open_store(&file, "app", "default");
        assert_eq!(get(&store, "k").await, None);
        assert!(store.keys().await.unwrap().is_empty());
        put(&store, "k", b"one").await;
        put(&store, "k", b"two").await;
        assert_eq!(get(&store, "k").await.as_deref(), Some(&b"two"[..]));
        assert!(store.exists("k".to_owned()).await.unwrap());
        assert_eq!(store.keys().await.unwrap(), ["k"]);
        store.set("k".to_owned(), None).await.unwrap();
        store.set("k".to_owned(), None).await.unwrap();
        assert!(!store.exists("k".to_owned()).await.unwrap());
    }

    #[tokio::test]
    async fn applications_and_labels_do_not_see_each_other() {
        let file = Arc::new(File::open(None).unwrap());
        let spaces = [("a", "b/c"), ("a/b", "c"), ("a", "c"), ("b", "c")];
        for (index, (app, label)) in spaces.iter().enumerate() {
            let value = [u8::try_from(index).unwrap()];
            put(&open_store(&file, app, label), "k", &value).await;
        }
        for (index, (app, label)) in spaces.iter().enumerate() {
            let value = get(&open_store(&file, app, label), "k").await.unwrap();
            assert_eq!(value, [u8::try_from(index).unwrap()]);
        }
    }

    #[tokio::test]
    async fn values_persist_across_reopening() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new").join("store.redb");
        let file = Arc::new(File::open(Some(&path)).unwrap());
        put(&open_store(&file, "app", "default"), "k", b"v").await;
        let second = File::open(Some(&path)).map(|_| ()).unwrap_err();
        assert!(matches!(second, RunError::Store { .. }));
        let message = second.to_string();
        assert!(message.contains("another process has it open"), "{message}");
        drop(file);
        // The writer thread closes the file shortly after the last store is dropped.
        let again = loop {
            if let Ok(file) = File::open(Some(&path)) {
                break Arc::new(file);
            }
            tokio::task::yield_now().await;
        };
        let value = get(&open_store(&again, "app", "default"), "k").await;
        assert_eq!(value.as_deref(), Some(&b"v"[..]));
    }

    #[test]
    fn a_corrupt_file_is_refused_with_a_hint() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.redb");
        let value = b"a value that is kept";
        let database = Database::create(&path).unwrap();
        let write = database.begin_write().unwrap();
        write
            .open_table(definition("t"))
            .unwrap()
            .insert("k", &value[..])
            .unwrap();
        write.commit().unwrap();
        drop(database);
        let mut bytes = std::fs::read(&path).unwrap();
        for index in 0..bytes.len() {
            if bytes[index..].starts_with(value) {
                bytes[index] = b'A';
            }
        }
        std::fs::write(&path, bytes).unwrap();
        let message = File::open(Some(&path)).map(|_| ()).unwrap_err().to_string();
        assert!(message.contains("store.redb"), "{message}");
        assert!(message.contains("it is corrupt"), "{message}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_writes_all_succeed() {
        let file = Arc::new(File::open(None).unwrap());
        let store = open_store(&file, "app", "default");
        let writers: Vec<_> = (0..200)
            .map(|index| {
                let store = store.clone();
                tokio::spawn(async move { put(&store, &format!("k{index}"), b"v").await })
            })
            .collect();
        for writer in writers {
            writer.await.unwrap();
        }
        assert_eq!(store.keys().await.unwrap().len(), 200);
    }
}
