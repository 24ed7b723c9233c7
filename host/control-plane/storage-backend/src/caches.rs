//! Deletes a replica's caches of callers' content, since an erasure reaches only the leader's.
//!
//! The database names the one data folder whose caches have seen every erasure. Epochs cannot tell
//! that: an import or export is elected too.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use kgents_storage_api::Table;

use crate::{Error, Link, State};

/// It is not part of the mesh, and is not exported.
const CACHES: Table = Table("caches/1");
/// The row with the id of the data folder that led last, or was imported.
const OWNER: &str = "owner";
const HISTORY: &str = "history";
/// The embeddings, and what an interrupted rewrite of them leaves.
const VECTORS: [&str; 2] = ["vectors.redb", "vectors.new"];

/// The caller holds the data folder's lock. These block, and do nothing without a database.
impl State {
    /// Deletes the history and the embeddings.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn clear_caches(&self) -> Result<(), Error> {
        if self.database().is_none() {
            return Ok(());
        }
        let history = self.data_dir().join(HISTORY);
        if history.is_dir() {
            remove_files(&history).map_err(not_cleared(&history))?;
        }
        for path in VECTORS.map(|name| self.data_dir().join(name)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed
                    .and_then(|()| kgents_atomic_file::sync_parent(&path))
                    .map_err(not_cleared(&path))?,
            }
        }
        Ok(())
    }

    /// Like [`Self::clear_caches`], unless this data folder was the last to claim its caches.
    ///
    /// # Errors
    /// Also if the database is unavailable.
    pub fn clear_stale_caches(&self) -> Result<(), Error> {
        let Some(tables) = self.tables() else {
            return Ok(());
        };
        match tables.get(CACHES, OWNER)?.zip(Link::read(self.data_dir())?) {
            Some((owner, link)) if owner == link.folder_id.as_bytes() => Ok(()),
            _ => self.clear_caches(),
        }
    }

    /// Makes the caches of all other data folders stale. A leader does so before it serves.
    ///
    /// # Errors
    /// If the database refuses the write.
    pub fn claim_caches(&self) -> Result<(), Error> {
        if let Some((tables, link)) = self.tables().zip(Link::read(self.data_dir())?) {
            tables.commit(&[CACHES.put(OWNER, link.folder_id)])?;
        }
        Ok(())
    }
}

/// Removes all files below a folder, durably. The folders stay, with their modes.
fn remove_files(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_files(&entry.path())?
        } else {
            fs::remove_file(entry.path())?
        }
    }
    fs::File::open(dir)?.sync_all()
}

fn not_cleared(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Cache {
        path: path.to_owned(),
        why: error.to_string(),
    }
}
