//! `resources.redb`: the latest state of each resource.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kgents_client::sync::{Content, Key, Problem};
use redb::backends::FileBackend;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use serde::{Deserialize, Serialize};

/// Its name in the data folder.
pub const FILE: &str = "resources.redb";
const RESOURCES: TableDefinition<&str, &[u8]> = TableDefinition::new("resources/1");

/// The resources cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot use `{}`: {why}; if it is damaged, move it away and the controller restores it",
    path.display()
)]
pub struct Error {
    path: PathBuf,
    why: String,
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

pub(crate) struct Store {
    database: Database,
    path: PathBuf,
}

type Cause = Box<dyn std::error::Error>;

impl Store {
    pub fn open(data_dir: &Path) -> Result<(Self, BTreeMap<Key, Record>), Error> {
        let path = data_dir.join(FILE);
        let open = || -> Result<_, Cause> {
            let mut options = std::fs::OpenOptions::new();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            let file = options.read(true).write(true).create(true).truncate(false);
            let database = Database::builder()
                // Records are read once.
                .set_cache_size(8 << 20)
                .create_with_backend(FileBackend::new(file.open(&path)?)?)?;
            let write = database.begin_write()?;
            write.open_table(RESOURCES)?;
            write.commit()?;
            let mut records = BTreeMap::new();
            for row in database.begin_read()?.open_table(RESOURCES)?.iter()? {
                let record: Record = serde_json::from_slice(row?.1.value())?;
                records.insert(record.key.clone(), record);
            }
            Ok((database, records))
        };
        match open() {
            Ok((database, records)) => Ok((Self { database, path }, records)),
            Err(why) => Err(Error {
                why: why.to_string(),
                path,
            }),
        }
    }

    /// Writes and removes records in one durable commit.
    pub fn change(&self, changes: &BTreeMap<Key, Option<Record>>) -> Result<(), Error> {
        let commit = || -> Result<(), Cause> {
            let write = self.database.begin_write()?;
            let mut table = write.open_table(RESOURCES)?;
            for (key, record) in changes {
                let key = key.to_string();
                match record {
                    Some(record) => table.insert(&*key, &*serde_json::to_vec(record)?)?,
                    None => table.remove(&*key)?,
                };
            }
            drop(table);
            Ok(write.commit()?)
        };
        commit().map_err(|why| Error {
            path: self.path.clone(),
            why: why.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_client::sync::Kind;

    #[test]
    fn a_stored_record_opens_as_it_was_written() {
        let row = r#"{"key":{"kind":"Budget","namespace":"a","name":"b"},"uid":"u","created_ms":1,
            "digest":"d","good":{"document":{"spec":{}}},"problem":null,"pending":null}"#;
        let record: Record = serde_json::from_str(row).unwrap();
        assert_eq!(record.key.kind, Kind::Budget);
        let dir = tempfile::tempdir().unwrap();
        let change = |to: Option<Record>| {
            let (store, _) = Store::open(dir.path()).unwrap();
            store.change(&[(record.key.clone(), to)].into()).unwrap();
            drop(store);
            Store::open(dir.path()).unwrap().1
        };
        assert_eq!(change(Some(record.clone()))[&record.key], record);
        assert!(change(None).is_empty());
    }
}
