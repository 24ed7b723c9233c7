//! Stores the latest state of each resource, in `resources.redb` or in the database.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_client::sync::{Content, Key, Problem};
use kgents_records::store::FileTables;
use kgents_storage_api::{Table, Tables};
use kgents_storage_backend::State;
use serde::{Deserialize, Serialize};

/// Its name in the data folder.
pub const FILE: &str = "resources.redb";
/// The table of the resources.
pub const RESOURCES: Table = Table("resources/1");

/// The resources cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Their file cannot be used.
    #[error(
        "cannot use `{path}`: {why}; if it is damaged, move it away and the controller restores it"
    )]
    File {
        /// The file.
        path: String,
        /// The cause.
        why: String,
    },
    /// The database cannot be used, for this reason.
    #[error("cannot use the Kubernetes resources in the database: {0}")]
    Database(String),
}

impl Error {
    fn new(file: Option<&Path>, cause: &dyn std::error::Error) -> Self {
        let why = kgents_types::error_chain(cause);
        match file {
            Some(path) => Self::File {
                path: path.display().to_string(),
                why,
            },
            None => Self::Database(why),
        }
    }
}

/// The stored state of one resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub key: Key,
    pub uid: String,
    pub created_ms: u64,
    /// The digest of the latest version.
    pub digest: String,
    /// The last version that was accepted.
    pub good: Option<Content>,
    /// Why the latest version was rejected.
    pub problem: Option<Problem>,
    /// A Policy's latest version, until it loads together with the others of its namespace.
    pub pending: Option<Content>,
}

pub(crate) enum Store {
    File(FileTables, PathBuf),
    Database(Arc<dyn Tables>),
}

impl Store {
    pub fn open(state: &State) -> Result<(Self, BTreeMap<Key, Record>), Error> {
        let store = match state.tables() {
            Some(tables) => Self::Database(tables),
            None => {
                let path = state.data_dir().join(FILE);
                let file = FileTables::open(&path, &[RESOURCES]);
                Self::File(file.map_err(|error| Error::new(Some(&path), &error))?, path)
            }
        };
        let records = store.with_tables(|tables| {
            let mut records = BTreeMap::new();
            for (_, row) in tables.scan(RESOURCES, "")? {
                let record: Record = serde_json::from_slice(&row)?;
                records.insert(record.key.clone(), record);
            }
            Ok(records)
        })?;
        Ok((store, records))
    }

    /// Copies the last commit to a file of the same name in `folder`.
    pub fn copy_into(&self, folder: &Path) -> Result<(), Error> {
        let Self::File(file, _) = self else {
            return Err(Error::Database("they have no file to copy".to_owned()));
        };
        file.copy_into(folder)
            .map_err(|error| Error::new(Some(&folder.join(FILE)), &error))
    }

    /// Writes and removes records in one durable commit.
    pub fn change(&self, changes: &BTreeMap<Key, Option<Record>>) -> Result<(), Error> {
        self.with_tables(|tables| {
            let mut rows = Vec::new();
            for (key, record) in changes {
                let row = record.as_ref().map(serde_json::to_vec).transpose()?;
                rows.push(RESOURCES.change(key.to_string(), row));
            }
            tables.commit(&rows)
        })
    }

    fn with_tables<T>(&self, work: impl FnOnce(&dyn Tables) -> io::Result<T>) -> Result<T, Error> {
        match self {
            Self::File(file, path) => work(file).map_err(|error| Error::new(Some(path), &error)),
            Self::Database(tables) => work(&**tables).map_err(|error| Error::new(None, &error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_client::sync::Kind;

    #[test]
    fn a_copy_of_the_open_store_has_its_records() {
        let row = r#"{"key":{"kind":"Budget","namespace":"a","name":"b"},"uid":"u","created_ms":1,
            "digest":"d","good":null,"problem":null,"pending":null}"#;
        let record: Record = serde_json::from_str(row).unwrap();
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (store, _) = Store::open(&State::in_folder(from.path())).unwrap();
        let key = record.key.clone();
        store
            .change(&[(key.clone(), Some(record.clone()))].into())
            .unwrap();
        store.copy_into(to.path()).unwrap();
        assert_eq!(
            Store::open(&State::in_folder(to.path())).unwrap().1,
            [(key, record)].into()
        );
    }

    #[test]
    fn a_stored_record_opens_as_it_was_written() {
        let row = r#"{"key":{"kind":"Budget","namespace":"a","name":"b"},"uid":"u","created_ms":1,
            "digest":"d","good":{"document":{"spec":{}}},"problem":null,"pending":null}"#;
        let record: Record = serde_json::from_str(row).unwrap();
        assert_eq!(record.key.kind, Kind::Budget);
        let dir = tempfile::tempdir().unwrap();
        let change = |to: Option<Record>| {
            let (store, _) = Store::open(&State::in_folder(dir.path())).unwrap();
            store.change(&[(record.key.clone(), to)].into()).unwrap();
            drop(store);
            Store::open(&State::in_folder(dir.path())).unwrap().1
        };
        assert_eq!(change(Some(record.clone()))[&record.key], record);
        assert!(change(None).is_empty());
    }
}
