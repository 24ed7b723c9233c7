//! The redb database of the nucleus: cards, task owners, a ledger checkpoint, pheromones,
//! feedback, reflex state and push notification configs. Embeddings are cached in a separate
//! file.
//!
//! Cards, pheromones and feedback are committed when they change. Task owners and the ledger
//! are derived from the audit log: they are checkpointed in batches, and later records are
//! replayed at startup.

mod error;
mod file;
mod owners;
mod scrub;
mod vectors;

pub use error::Error;
pub use owners::TaskStore;

use kgents_budget::Ledger;
use kgents_exchange::ownership::TaskOwner;
use parking_lot::RwLock;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use vectors::Vectors;

const CARDS: TableDefinition<&str, &[u8]> = TableDefinition::new("cards/1");
/// Key: caller, NUL, task, NUL, agent.
const TASKS: TableDefinition<&str, &[u8]> = TableDefinition::new("tasks/1");
/// Key: task, NUL, agent. Value: the caller that owns the task in `TASKS`.
const CALLERS: TableDefinition<&str, &str> = TableDefinition::new("callers/1");
/// Key: caller, NUL, task, NUL, agent.
const PUSH: TableDefinition<&str, &[u8]> = TableDefinition::new("push/1");
const PHEROMONES: TableDefinition<u64, &[u8]> = TableDefinition::new("pheromones/1");
const FEEDBACK: TableDefinition<&str, &[u8]> = TableDefinition::new("feedback/1");
/// Key: reflex, NUL, group.
const REFLEXES: TableDefinition<&str, &[u8]> = TableDefinition::new("reflexes/1");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta/1");
/// All tables but `CALLERS` and `PHEROMONES`, which have other types.
const BY_NAME: [TableDefinition<&str, &[u8]>; 6] = [CARDS, TASKS, PUSH, FEEDBACK, REFLEXES, META];

/// Present while no feedback was deleted since the embeddings were last cleared.
const VECTORS_CLEAN: &str = "vectors-clean";
const LEDGER: &str = "ledger";
const REVISION: &str = "revision";

/// The keys and values of a table.
pub type Rows = Vec<(String, Vec<u8>)>;

/// A checkpoint: the ledger at a position of the audit log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LedgerCheckpoint {
    /// The number of log records that the checkpoint covers; replay starts here.
    pub position: u64,
    /// The accounts.
    pub ledger: Ledger,
    /// Reservations of calls in flight at that position, by event id.
    pub open: std::collections::BTreeMap<String, kgents_exchange::ports::Reservation>,
    /// The lease and audit position of each sidecar, by its id.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub sidecars: std::collections::BTreeMap<String, SidecarAccount>,
}

/// The journal's state for one sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidecarAccount {
    /// How many records of its log are in the trail.
    pub shipped: u64,
    /// Its budget lease.
    pub grant: kgents_budget::lease::Grant,
}

/// The state on disk.
pub struct Store {
    /// Transactions hold the read lock. A scrub takes the write lock to replace the file.
    db: RwLock<Database>,
    path: PathBuf,
    vectors: Vectors,
}

impl Store {
    /// Opens or creates the file. A file left by a killed process is repaired.
    ///
    /// # Errors
    /// If the file cannot be opened, is corrupt, or is in use by another process.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let is_new = !path.try_exists()?;
        let db = file::open(path, |db| {
            let write = db.begin_write()?;
            for table in BY_NAME {
                write.open_table(table)?;
            }
            write.open_table(CALLERS)?;
            write.open_table(PHEROMONES)?;
            write.commit()?;
            Ok(())
        })?;
        let vectors = Vectors::beside(path);
        vectors.migrate_from(&db)?;
        if is_new && !vectors.has_file() {
            scrub::mark_vectors_clean(&db)?;
        }
        Ok(Self {
            db: RwLock::new(db),
            path: path.canonicalize()?,
            vectors,
        })
    }

    /// Reads the registry's revision and all cards by name.
    pub fn cards(&self) -> Result<(u64, Rows), Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let revision = match read.open_table(META)?.get(REVISION)? {
            Some(value) => decode(REVISION, value.value())?,
            None => 0,
        };
        let mut cards = Vec::new();
        for row in read.open_table(CARDS)?.iter()? {
            let (name, card) = row?;
            cards.push((name.value().to_owned(), card.value().to_vec()));
        }
        Ok((revision, cards))
    }

    /// Writes (`Some`) or removes (`None`) cards under a new revision, in one durable commit.
    pub fn change_cards(
        &self,
        revision: u64,
        changes: &[(&str, Option<&[u8]>)],
    ) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut cards = write.open_table(CARDS)?;
            for (name, card) in changes {
                match card {
                    Some(card) => drop(cards.insert(name, card)?),
                    None => drop(cards.remove(name)?),
                }
            }
            write
                .open_table(META)?
                .insert(REVISION, encode(&revision).as_slice())?;
        }
        write.commit()?;
        Ok(())
    }

    /// Reads all routing feedback, by id.
    pub fn feedback(&self) -> Result<Rows, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let mut rows = Vec::new();
        for row in read.open_table(FEEDBACK)?.iter()? {
            let (id, feedback) = row?;
            rows.push((id.value().to_owned(), feedback.value().to_vec()));
        }
        Ok(rows)
    }

    /// Writes (`Some`) or removes (`None`) feedback, in one durable commit.
    pub fn change_feedback(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(FEEDBACK)?;
            for (id, feedback) in changes {
                match feedback {
                    Some(feedback) => drop(table.insert(id, feedback)?),
                    None => {
                        table.remove(id)?;
                        write.open_table(META)?.remove(VECTORS_CLEAN)?;
                    }
                }
            }
        }
        write.commit()?;
        Ok(())
    }

    /// Reads all push notification configs, by caller, task and agent.
    pub fn push(&self) -> Result<Rows, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let mut rows = Vec::new();
        for row in read.open_table(PUSH)?.iter()? {
            let (key, configs) = row?;
            rows.push((key.value().to_owned(), configs.value().to_vec()));
        }
        Ok(rows)
    }

    /// Durably writes (`Some`) or removes (`None`) the push notification configs of a task.
    pub fn change_push(&self, key: &str, configs: Option<&[u8]>) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(PUSH)?;
            match configs {
                Some(configs) => drop(table.insert(key, configs)?),
                None => drop(table.remove(key)?),
            }
        }
        write.commit()?;
        Ok(())
    }

    /// Reads the reflex state whose keys start with `prefix`.
    pub fn reflex_memory(&self, prefix: &str) -> Result<Rows, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let mut rows = Vec::new();
        for row in read.open_table(REFLEXES)?.range(prefix..)? {
            let (key, memory) = row?;
            if !key.value().starts_with(prefix) {
                break;
            }
            rows.push((key.value().to_owned(), memory.value().to_vec()));
        }
        Ok(rows)
    }

    /// Writes (`Some`) or removes (`None`) reflex state, in one commit.
    pub fn change_reflex_memory(
        &self,
        changes: &HashMap<String, Option<Vec<u8>>>,
    ) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(REFLEXES)?;
            for (key, memory) in changes {
                match memory {
                    Some(memory) => drop(table.insert(key.as_str(), memory.as_slice())?),
                    None => drop(table.remove(key.as_str())?),
                }
            }
        }
        write.commit()?;
        Ok(())
    }

    /// Reads the last ledger checkpoint.
    pub fn ledger(&self) -> Result<LedgerCheckpoint, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        match read.open_table(META)?.get(LEDGER)? {
            Some(value) => decode(LEDGER, value.value()),
            None => Ok(LedgerCheckpoint::default()),
        }
    }

    /// Writes a ledger checkpoint and new task owners, in one commit. Returns the previous owners
    /// that the new ones displaced.
    pub fn write_checkpoint(
        &self,
        ledger: &LedgerCheckpoint,
        owners: &[TaskOwner],
    ) -> Result<Vec<TaskOwner>, Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        write
            .open_table(META)?
            .insert(LEDGER, encode(ledger).as_slice())?;
        let displaced = owners::put(&write, owners)?;
        write.commit()?;
        Ok(displaced)
    }

    /// Reads all pheromones, oldest first.
    pub fn pheromones(&self) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let mut rows = Vec::new();
        for row in read.open_table(PHEROMONES)?.iter()? {
            let (number, value) = row?;
            rows.push((number.value(), value.value().to_vec()));
        }
        Ok(rows)
    }

    /// Writes a pheromone and deletes those in `removed`, in one commit.
    pub fn put_pheromone(&self, number: u64, row: &[u8], removed: &[u64]) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(PHEROMONES)?;
            table.insert(number, row)?;
            for old in removed {
                table.remove(old)?;
            }
        }
        write.commit()?;
        Ok(())
    }
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Every type stored here has string keys and finite numbers.
    serde_json::to_vec(value).unwrap_or_default()
}

fn decode<T: for<'de> Deserialize<'de>>(key: &str, bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|source| Error::Unreadable {
        key: key.replace('\0', " "),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn open(dir: &tempfile::TempDir) -> Store {
        Store::open(&dir.path().join("state.redb")).unwrap()
    }

    #[test]
    fn cards_and_their_revision_outlive_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        store
            .change_cards(3, &[("a", Some(b"{}")), ("b", Some(b"{}"))])
            .unwrap();
        store.change_cards(4, &[("a", None)]).unwrap();
        drop(store);
        let (revision, cards) = open(&dir).cards().unwrap();
        assert_eq!(
            (revision, cards),
            (4, vec![("b".to_owned(), b"{}".to_vec())])
        );
    }

    #[test]
    fn owners_are_found_by_caller_and_task_only() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(open(&dir));
        let owner = |agent: &str| TaskOwner {
            agent: agent.into(),
            task: "t".into(),
            caller: "ada".into(),
        };
        store
            .write_checkpoint(&LedgerCheckpoint::default(), &[owner("x"), owner("y")])
            .unwrap();
        assert_eq!(store.owners("ada", "t").unwrap(), [owner("x"), owner("y")]);
        assert!(store.owners("ada", "").unwrap().is_empty());
        assert!(store.owners("ad", "t").unwrap().is_empty());
        assert_eq!(store.owned("ada").unwrap(), [owner("x"), owner("y")]);
        assert!(store.owned("ad").unwrap().is_empty());
    }

    #[test]
    fn a_store_in_use_is_refused_to_another() {
        let dir = tempfile::tempdir().unwrap();
        let _held = open(&dir);
        let again = Store::open(&dir.path().join("state.redb"));
        assert_eq!(again.err().unwrap().code(), "store-failed");
    }
}
