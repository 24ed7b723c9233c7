//! The file of revoked keys, which outlasts a restore.

use std::collections::BTreeMap;
use std::io;

use kgents_storage_api::Documents;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const FILE: &str = "identity/revoked-keys.json";

/// The revoked keys of a mesh, by id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Revocations(pub(crate) BTreeMap<String, Revocation>);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Revocation {
    pub revoked_ms: u64,
    /// The key's expiry, after which the entry can be pruned.
    pub expires_ms: u64,
}

impl Revocations {
    /// Reads the revocations among a mesh's documents; none if there is no such file.
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn read(root: impl Into<Documents>) -> io::Result<Self> {
        read_or_default(&root.into(), FILE)
    }

    /// Adds a revocation from an audit event. The key's expiry is unknown, so the entry stays.
    pub fn note(&mut self, id: &str, revoked_ms: u64) {
        let revocation = Revocation {
            revoked_ms,
            expires_ms: u64::MAX,
        };
        self.0.entry(id.to_owned()).or_insert(revocation);
    }

    /// The ids of the keys.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Durably adds these revocations to those of a mesh.
    ///
    /// # Errors
    /// If its file cannot be read or written.
    pub fn add_to(&self, root: impl Into<Documents>) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let root: Documents = root.into();
        let mut merged = Self::read(&root)?;
        merged.0.extend(self.0.clone());
        merged.write(&root)
    }

    pub(crate) fn write(&self, root: &Documents) -> io::Result<()> {
        root.write(FILE, &serde_json::to_vec(self)?)
    }
}

/// Reads a JSON file that need not exist.
pub(crate) fn read_or_default<T: DeserializeOwned + Default>(
    root: &Documents,
    file: &str,
) -> io::Result<T> {
    match root.read(file)? {
        Some(bytes) => serde_json::from_slice(&bytes)
            .map_err(|error| io::Error::other(format!("`{file}` is damaged: {error}"))),
        None => Ok(T::default()),
    }
}
