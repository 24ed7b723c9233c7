//! Small named values, such as keys and proposals.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::tables::Rows;

/// Stores documents by path: names joined by `/`, as in the data folder.
pub trait DocumentStore: Send + Sync {
    /// Reads a document; `None` if there is none.
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>>;
    /// Creates or replaces a document atomically.
    fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()>;
    /// Creates a document atomically, or fails with `AlreadyExists`.
    fn create(&self, path: &str, bytes: &[u8]) -> io::Result<()>;
    /// Removes a document, and returns whether there was one.
    fn remove(&self, path: &str) -> io::Result<bool>;
    /// The sorted names of the documents directly below `prefix`, which is empty or ends in `/`.
    fn list(&self, prefix: &str) -> io::Result<Vec<String>>;
    /// The documents that [`Self::list`] names, with their contents.
    fn read_all(&self, prefix: &str) -> io::Result<Rows> {
        let mut all = Vec::new();
        for name in self.list(prefix)? {
            all.extend(
                self.read(&format!("{prefix}{name}"))?
                    .map(|bytes| (name, bytes)),
            );
        }
        Ok(all)
    }
    /// Describes where a path is, for messages.
    fn place(&self, path: &str) -> String;
    /// The document's file, if this store is a folder.
    fn file(&self, _path: &str) -> Option<PathBuf> {
        None
    }
}

/// The documents in one folder of a store. Cheap to clone. A path converts into the documents that
/// are files in that folder.
#[derive(Clone)]
pub struct Documents {
    store: Arc<dyn DocumentStore>,
    /// Empty, or ends in `/`.
    prefix: String,
}

impl Documents {
    /// The documents at the root of a store.
    pub fn new(store: Arc<dyn DocumentStore>) -> Self {
        Self {
            store,
            prefix: String::new(),
        }
    }

    /// The documents in a subfolder.
    #[must_use]
    pub fn folder(&self, name: &str) -> Self {
        Self {
            store: Arc::clone(&self.store),
            prefix: format!("{}{name}/", self.prefix),
        }
    }

    /// Reads a document; `None` if there is none. A name may have subfolders.
    pub fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.store.read(&self.path(name)?)
    }

    /// Reads a document that must exist, or fails with `NotFound`.
    pub fn read_existing(&self, name: &str) -> io::Result<Vec<u8>> {
        self.read(name)?
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Creates or replaces a document atomically. Only the mesh's user can read it.
    pub fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.store.write(&self.path(name)?, bytes)
    }

    /// Like [`Self::write`], but fails with `AlreadyExists` if there is such a document.
    pub fn create(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.store.create(&self.path(name)?, bytes)
    }

    /// Removes a document, and returns whether there was one.
    pub fn remove(&self, name: &str) -> io::Result<bool> {
        self.store.remove(&self.path(name)?)
    }

    /// The sorted names of the documents directly in this folder.
    pub fn list(&self) -> io::Result<Vec<String>> {
        self.store.list(&self.prefix)
    }

    /// The documents directly in this folder, by name. A database reads them in one query.
    pub fn read_all(&self) -> io::Result<Rows> {
        self.store.read_all(&self.prefix)
    }

    /// Describes where a document is, for messages.
    pub fn place(&self, name: &str) -> String {
        self.store.place(&format!("{}{name}", self.prefix))
    }

    /// The document's file, if it is stored as one.
    pub fn file(&self, name: &str) -> Option<PathBuf> {
        self.store.file(&self.path(name).ok()?)
    }

    fn path(&self, name: &str) -> io::Result<String> {
        let path = format!("{}{name}", self.prefix);
        if path
            .split('/')
            .any(|part| matches!(part, "" | "." | "..") || part.contains('\0'))
        {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "invalid name of a document",
            ));
        }
        Ok(path)
    }
}

impl From<&Self> for Documents {
    fn from(documents: &Self) -> Self {
        documents.clone()
    }
}

impl fmt::Debug for Documents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.place(""))
    }
}
