//! The embedding cache, keyed by content, in its own file. Embeddings can be recomputed, so a
//! corrupt file is replaced and does not block startup.

use super::{Error, Store, file};
use parking_lot::Mutex;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

const FILE: &str = "vectors.redb";
const VECTORS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("vectors/1");
/// The number of vectors per write. A crash loses fewer than this.
const WRITE_BATCH: usize = 64;

pub(super) struct Vectors {
    path: PathBuf,
    cache: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    /// Opened lazily, since a mesh without an encoder does not need it.
    file: Option<Database>,
    /// Vectors that are not written yet. Lookups use them, so a full disk does not cause
    /// repeated requests to an endpoint.
    pending: HashMap<[u8; 32], Vec<u8>>,
    /// Whether the last write failed. Only the first failure in a row is logged.
    is_failing: bool,
}

impl Vectors {
    /// Creates the cache for the folder of this state file.
    pub fn next_to(state: &Path) -> Self {
        Self {
            path: state.with_file_name(FILE),
            cache: Mutex::default(),
        }
    }

    pub fn has_file(&self) -> bool {
        self.path.exists()
    }

    /// Replaces the file with an empty one, which also drops its unused pages.
    pub fn clear(&self) -> Result<(), Error> {
        let mut cache = self.cache.lock();
        *cache = CacheState::default();
        if self.has_file() {
            file::make(&self.path)
        } else {
            Ok(())
        }
    }

    /// Migrates the vectors that older versions kept in the state file. They are deleted there
    /// only after they are written here.
    pub fn migrate_from(&self, state: &Database) -> Result<(), Error> {
        let read = state.begin_read()?;
        let old = match read.open_table(VECTORS) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            old => old?,
        };
        let mut cache = self.cache.lock();
        for row in old.iter()? {
            let (digest, vector) = row?;
            if let Ok(digest) = <[u8; 32]>::try_from(digest.value()) {
                cache.pending.insert(digest, vector.value().to_vec());
            }
        }
        if cache.write(&self.path) {
            let write = state.begin_write()?;
            write.delete_table(VECTORS)?;
            write.commit()?;
        }
        Ok(())
    }
}

impl Drop for Vectors {
    fn drop(&mut self) {
        self.cache.get_mut().write(&self.path);
    }
}

impl CacheState {
    /// Writes the pending vectors and returns whether that succeeded.
    fn write(&mut self, path: &Path) -> bool {
        if self.pending.is_empty() {
            return true;
        }
        let pending = &self.pending;
        let written = with_database(&mut self.file, path, |db| {
            let write = db.begin_write()?;
            {
                let mut table = write.open_table(VECTORS)?;
                for (digest, vector) in pending {
                    table.insert(digest.as_slice(), vector.as_slice())?;
                }
            }
            write.commit()?;
            Ok(())
        });
        let was_failing = std::mem::replace(&mut self.is_failing, written.is_err());
        match written {
            Ok(()) => self.pending.clear(),
            Err(error) if !was_failing => tracing::warn!(
                path = %path.display(),
                error = &error as &dyn std::error::Error,
                "failed to cache embeddings for the next start"
            ),
            Err(_) => {}
        }
        !self.is_failing
    }
}

/// Runs `work` on the database, opening it if necessary. An error closes the database, because
/// redb rejects every operation after a failure until it is reopened.
fn with_database<T>(
    file: &mut Option<Database>,
    path: &Path,
    work: impl FnOnce(&Database) -> Result<T, Error>,
) -> Result<T, Error> {
    let db = match file.take() {
        Some(db) => db,
        None => open(path)?,
    };
    let output = work(&db)?;
    *file = Some(db);
    Ok(output)
}

/// Opens the file, and replaces a corrupt one with an empty one.
fn open(path: &Path) -> Result<Database, Error> {
    match file::open(path, prepare) {
        Err(error @ Error::Damaged { .. }) => {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cached embeddings are corrupt; recomputing them from the cards"
            );
            file::make(path)?;
            file::open(path, prepare)
        }
        opened => opened,
    }
}

fn prepare(db: &Database) -> Result<(), Error> {
    let write = db.begin_write()?;
    write.open_table(VECTORS)?;
    write.commit()?;
    Ok(())
}

impl Store {
    /// Returns the cached embedding for a content digest.
    pub fn vector(&self, digest: &[u8; 32]) -> Result<Option<Vec<u8>>, Error> {
        let mut cache = self.vectors.cache.lock();
        if let Some(vector) = cache.pending.get(digest) {
            return Ok(Some(vector.clone()));
        }
        with_database(&mut cache.file, &self.vectors.path, |db| {
            let table = db.begin_read()?.open_table(VECTORS)?;
            let vector = table.get(digest.as_slice())?;
            Ok(vector.map(|vector| vector.value().to_vec()))
        })
    }

    /// Deletes cached embeddings. They may stay in unused pages until [`Store::clear_vectors`].
    pub fn remove_vectors(&self, digests: &[[u8; 32]]) -> Result<(), Error> {
        let mut cache = self.vectors.cache.lock();
        for digest in digests {
            cache.pending.remove(digest);
        }
        with_database(&mut cache.file, &self.vectors.path, |db| {
            let write = db.begin_write()?;
            {
                let mut table = write.open_table(VECTORS)?;
                for digest in digests {
                    table.remove(digest.as_slice())?;
                }
            }
            write.commit()?;
            Ok(())
        })
    }

    /// Caches embeddings by content digest. Writes are batched, so a crash may lose the last few.
    /// Those that cannot be written are kept in memory only.
    pub fn put_vectors(&self, vectors: &[([u8; 32], Vec<u8>)]) {
        let mut cache = self.vectors.cache.lock();
        let before = cache.pending.len() / WRITE_BATCH;
        cache.pending.extend(vectors.iter().cloned());
        if cache.pending.len() / WRITE_BATCH > before {
            cache.write(&self.vectors.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::sync::Arc;

    const CONTENT: [u8; 32] = [7; 32];
    const VECTOR: &[u8] = b"an embedding, as it was put";

    /// Flips one bit in each copy of the vector.
    fn flipped(mut bytes: Vec<u8>) -> Vec<u8> {
        let is_copy = |offset: &usize| bytes[*offset..].starts_with(VECTOR);
        let offsets: Vec<usize> = (0..bytes.len()).filter(is_copy).collect();
        assert!(!offsets.is_empty());
        for offset in offsets {
            bytes[offset] ^= 1;
        }
        bytes
    }

    #[test]
    fn a_corrupt_cache_is_reset_and_the_state_is_unaffected() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state.redb");
        let put = |store: &Store| store.put_vectors(&[(CONTENT, VECTOR.to_vec())]);
        let store = Store::open(&state).unwrap();
        store.change_cards(1, &[("a", Some(b"{}"))]).unwrap();
        put(&store);
        drop(store);
        let path = dir.path().join(FILE);
        let intact = fs::read(&path).unwrap();
        for (case, bytes, is_kept) in [
            ("whole", intact.clone(), true),
            ("flipped", flipped(intact.clone()), false),
            ("cut", intact[..intact.len() / 2].to_vec(), false),
            ("emptied", Vec::new(), false),
            ("replaced", b"no database".to_vec(), false),
        ] {
            fs::write(&path, bytes).unwrap();
            let store = Store::open(&state).unwrap();
            assert_eq!(store.cards().unwrap().0, 1, "{case}");
            assert_eq!(store.vector(&CONTENT).unwrap().is_some(), is_kept, "{case}");
            put(&store);
            drop(store);
            let cache = Store::open(&state).unwrap().vector(&CONTENT).unwrap();
            assert_eq!(cache.as_deref(), Some(VECTOR), "{case}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_opened_now_is_left_alone_and_opened_later() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state.redb");
        let path = dir.path().join(FILE);
        let store = Store::open(&state).unwrap();
        store.put_vectors(&[(CONTENT, VECTOR.to_vec())]);
        drop(store);
        let aside = dir.path().join("aside");
        fs::rename(&path, &aside).unwrap();
        // A symlink loop makes the existence check fail.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        let store = Store::open(&state).unwrap();
        assert!(store.vector(&CONTENT).is_err());
        let others = (100..=u8::MAX).map(|n| ([n; 32], vec![1]));
        let log = dir.path().join("log");
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(Arc::new(fs::File::create(&log).unwrap()))
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            store.put_vectors(&others.collect::<Vec<_>>());
        });
        let log = fs::read_to_string(log).unwrap();
        assert!(log.contains(path.to_str().unwrap()), "{log}");
        assert_eq!(store.vector(&[100; 32]).unwrap(), Some(vec![1]));
        fs::rename(&aside, &path).unwrap();
        assert_eq!(store.vector(&CONTENT).unwrap().as_deref(), Some(VECTOR));
        drop(store);
        let store = Store::open(&state).unwrap();
        assert_eq!(store.vector(&[100; 32]).unwrap(), Some(vec![1]));
    }

    #[test]
    fn embeddings_in_an_old_state_file_are_migrated() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state.redb");
        drop(Store::open(&state).unwrap());
        let old = Database::open(&state).unwrap();
        let write = old.begin_write().unwrap();
        let mut table = write.open_table(VECTORS).unwrap();
        table.insert(CONTENT.as_slice(), VECTOR).unwrap();
        drop(table);
        write.commit().unwrap();
        drop(old);
        for _ in 0..2 {
            let store = Store::open(&state).unwrap();
            assert_eq!(store.vector(&CONTENT).unwrap().as_deref(), Some(VECTOR));
            let read = store
                .file
                .as_ref()
                .unwrap()
                .database()
                .unwrap()
                .begin_read()
                .unwrap();
            assert!(read.open_table(VECTORS).is_err());
        }
    }
}
