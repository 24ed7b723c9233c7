//! Stores documents in memory, in place of a database in tests.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::documents::DocumentStore;

/// Documents that have no files, and whose reads can be made to fail.
#[derive(Default)]
pub struct MemoryStore {
    documents: Mutex<BTreeMap<String, Vec<u8>>>,
    fails_reads: AtomicBool,
}

impl MemoryStore {
    /// Makes reads fail with `NotConnected`, or work again. Writes always work.
    pub fn fail_reads(&self, fails: bool) {
        self.fails_reads.store(fails, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        self.documents
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn check_readable(&self) -> io::Result<()> {
        if self.fails_reads.load(Ordering::Relaxed) {
            return Err(ErrorKind::NotConnected.into());
        }
        Ok(())
    }
}

impl DocumentStore for MemoryStore {
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.check_readable()?;
        Ok(self.lock().get(path).cloned())
    }

    fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.lock().insert(path.to_owned(), bytes.to_vec());
        Ok(())
    }

    fn create(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut documents = self.lock();
        let Entry::Vacant(entry) = documents.entry(path.to_owned()) else {
            return Err(ErrorKind::AlreadyExists.into());
        };
        entry.insert(bytes.to_vec());
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<bool> {
        Ok(self.lock().remove(path).is_some())
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        self.check_readable()?;
        let documents = self.lock();
        let names = documents
            .keys()
            .filter_map(|path| path.strip_prefix(prefix));
        let names = names.filter(|name| !name.contains('/'));
        Ok(names.map(str::to_owned).collect())
    }

    fn place(&self, path: &str) -> String {
        format!("memory/{path}")
    }
}
