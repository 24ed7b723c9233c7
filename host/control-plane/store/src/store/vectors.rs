//! The embedding cache, keyed by content, in its own file. Embeddings can be recomputed, so a
//! corrupt file is replaced and does not block startup.

use super::{Error, Store, file};
use parking_lot::Mutex;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

const FILE: &str = "vectors.redb";
const VECTORS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("vectors/1");
/// Vectors that are written together: a process that is killed loses fewer.
const WRITTEN_TOGETHER: usize = 64;

pub(super) struct Vectors {
    path: PathBuf,
    kept: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    /// Opened when it is needed: who has no encoder needs none.
    file: Option<Database>,
    /// Those that the file has not got yet. They are of use all the same, so that no
    /// endpoint is asked again because a disk is full.
    fresh: HashMap<[u8; 32], Vec<u8>>,
    /// Whether writing failed last, which is said once.
    is_failing: bool,
}

impl Vectors {
    /// Those that lie beside this state.
    pub fn beside(state: &Path) -> Self {
        Self {
            path: state.with_file_name(FILE),
            kept: Mutex::default(),
        }
    }

    pub fn has_file(&self) -> bool {
        self.path.exists()
    }

    /// Replaces the file with an empty one, which also drops its unused pages.
    pub fn clear(&self) -> Result<(), Error> {
        let mut kept = self.kept.lock();
        *kept = CacheState::default();
        match self.has_file() {
            true => file::make(&self.path),
            false => Ok(()),
        }
    }

    /// Takes over those that the state itself held before they had a file of their own.
    /// They stay there, too, until they are written here.
    pub fn take_over(&self, state: &Database) -> Result<(), Error> {
        let read = state.begin_read()?;
        let old = match read.open_table(VECTORS) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            old => old?,
        };
        let mut kept = self.kept.lock();
        for row in old.iter()? {
            let (content, vector) = row?;
            if let Ok(content) = <[u8; 32]>::try_from(content.value()) {
                kept.fresh.insert(content, vector.value().to_vec());
            }
        }
        if kept.write(&self.path) {
            let write = state.begin_write()?;
            write.delete_table(VECTORS)?;
            write.commit()?;
        }
        Ok(())
    }
}

impl Drop for Vectors {
    fn drop(&mut self) {
        self.kept.get_mut().write(&self.path);
    }
}

impl CacheState {
    /// Writes what the file has not got yet; whether that worked.
    fn write(&mut self, path: &Path) -> bool {
        if self.fresh.is_empty() {
            return true;
        }
        let fresh = &self.fresh;
        let written = with(&mut self.file, path, |db| {
            let write = db.begin_write()?;
            {
                let mut table = write.open_table(VECTORS)?;
                for (content, vector) in fresh {
                    table.insert(content.as_slice(), vector.as_slice())?;
                }
            }
            write.commit()?;
            Ok(())
        });
        let was_failing = std::mem::replace(&mut self.is_failing, written.is_err());
        match written {
            Ok(()) => self.fresh.clear(),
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

/// Works with the file, opened where it is not. A failure closes it: the library refuses
/// everything after one until the file is opened again.
fn with<T>(
    file: &mut Option<Database>,
    path: &Path,
    work: impl FnOnce(&Database) -> Result<T, Error>,
) -> Result<T, Error> {
    let db = match file.take() {
        Some(db) => db,
        None => open(path)?,
    };
    let done = work(&db)?;
    *file = Some(db);
    Ok(done)
}

/// Opens the file; a damaged one gives way to an empty one.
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
    /// The embedding stored for this content, as it was put.
    ///
    /// # Errors
    /// When its file fails.
    pub fn vector(&self, content: &[u8; 32]) -> Result<Option<Vec<u8>>, Error> {
        let mut kept = self.vectors.kept.lock();
        if let Some(vector) = kept.fresh.get(content) {
            return Ok(Some(vector.clone()));
        }
        with(&mut kept.file, &self.vectors.path, |db| {
            let table = db.begin_read()?.open_table(VECTORS)?;
            let vector = table.get(content.as_slice())?;
            Ok(vector.map(|vector| vector.value().to_vec()))
        })
    }

    /// Stores embeddings by the digest of their content. The last few may be lost with a
    /// process that is killed, and all that the disk does not take with any end of it.
    pub fn put_vectors(&self, vectors: &[([u8; 32], Vec<u8>)]) {
        let mut kept = self.vectors.kept.lock();
        let before = kept.fresh.len() / WRITTEN_TOGETHER;
        kept.fresh.extend(vectors.iter().cloned());
        if kept.fresh.len() / WRITTEN_TOGETHER > before {
            kept.write(&self.vectors.path);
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

    /// The same with one bit changed in each copy of the vector.
    fn flipped(mut bytes: Vec<u8>) -> Vec<u8> {
        let is_copy = |place: &usize| bytes[*place..].starts_with(VECTOR);
        let places: Vec<usize> = (0..bytes.len()).filter(is_copy).collect();
        assert!(!places.is_empty());
        for place in places {
            bytes[place] ^= 1;
        }
        bytes
    }

    #[test]
    fn damaged_embeddings_are_begun_anew_and_the_state_is_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state.redb");
        let put = |store: &Store| store.put_vectors(&[(CONTENT, VECTOR.to_vec())]);
        let store = Store::open(&state).unwrap();
        store.change_cards(1, &[("a", Some(b"{}"))]).unwrap();
        put(&store);
        drop(store);
        let path = dir.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        for (what, bytes, is_kept) in [
            ("whole", whole.clone(), true),
            ("flipped", flipped(whole.clone()), false),
            ("cut", whole[..whole.len() / 2].to_vec(), false),
            ("emptied", Vec::new(), false),
            ("replaced", b"no database".to_vec(), false),
        ] {
            fs::write(&path, bytes).unwrap();
            let store = Store::open(&state).unwrap();
            assert_eq!(store.cards().unwrap().0, 1, "{what}");
            assert_eq!(store.vector(&CONTENT).unwrap().is_some(), is_kept, "{what}");
            put(&store);
            drop(store);
            let kept = Store::open(&state).unwrap().vector(&CONTENT).unwrap();
            assert_eq!(kept.as_deref(), Some(VECTOR), "{what}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_opened_now_is_left_alone_and_opened_later() {
        let dir = tempfile::tempdir().unwrap();
        let (state, path) = (dir.path().join("state.redb"), dir.path().join(FILE));
        let store = Store::open(&state).unwrap();
        store.put_vectors(&[(CONTENT, VECTOR.to_vec())]);
        drop(store);
        let aside = dir.path().join("aside");
        fs::rename(&path, &aside).unwrap();
        // A link to itself is neither there nor absent.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        let store = Store::open(&state).unwrap();
        assert!(store.vector(&CONTENT).is_err());
        let others = (100..=u8::MAX).map(|n| ([n; 32], vec![1]));
        let log = dir.path().join("log");
        let heard = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(Arc::new(fs::File::create(&log).unwrap()))
            .finish();
        tracing::subscriber::with_default(heard, || {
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
    fn embeddings_that_the_state_itself_held_are_taken_over() {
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
            let read = store.db.read().begin_read().unwrap();
            assert!(read.open_table(VECTORS).is_err());
        }
    }
}
