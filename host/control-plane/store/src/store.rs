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
/// Key: task, NUL, agent; the caller that it is of in `TASKS`.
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

/// Keys and what is stored under them.
pub type Rows = Vec<(String, Vec<u8>)>;

/// The ledger as of a position of the log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LedgerAt {
    /// Number of log records that are contained; replay starts here.
    pub position: u64,
    /// The accounts.
    pub ledger: Ledger,
    /// Reservations of interactions under way at that position, by event.
    pub open: std::collections::BTreeMap<String, kgents_exchange::ports::Reservation>,
    /// The lease and audit position of each sidecar, by its id.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub sidecars: std::collections::BTreeMap<String, SidecarAccount>,
}

/// What the journal keeps for one sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidecarAccount {
    /// How many records of its log are in the trail.
    pub shipped: u64,
    /// Its budget lease.
    pub grant: kgents_budget::lease::Grant,
}

/// The state on disk.
pub struct Store {
    /// Shared for as long as a transaction lasts. Only a scrub, which replaces it, is exclusive.
    db: RwLock<Database>,
    path: PathBuf,
    vectors: Vectors,
}

impl Store {
    /// Opens or creates the file. A file left by a killed process is repaired.
    ///
    /// # Errors
    /// When it cannot be opened, is damaged, or another process has it.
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
        vectors.take_over(&db)?;
        if is_new && !vectors.has_file() {
            scrub::mark_vectors_clean(&db)?;
        }
        Ok(Self {
            db: RwLock::new(db),
            path: path.canonicalize()?,
            vectors,
        })
    }

    /// All cards by name, and the registry's revision.
    ///
    /// # Errors
    /// When the store fails.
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

    /// Writes (`Some`) or removes (`None`) cards durably under a new revision.
    ///
    /// # Errors
    /// When the store fails; nothing is changed then.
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

    /// All feedback on routing, by id.
    ///
    /// # Errors
    /// When the store fails.
    pub fn feedback(&self) -> Result<Rows, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let mut rows = Vec::new();
        for row in read.open_table(FEEDBACK)?.iter()? {
            let (id, given) = row?;
            rows.push((id.value().to_owned(), given.value().to_vec()));
        }
        Ok(rows)
    }

    /// Writes (`Some`) or removes (`None`) feedback durably, in one commit.
    ///
    /// # Errors
    /// When the store fails; nothing is changed then.
    pub fn change_feedback(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(FEEDBACK)?;
            for (id, given) in changes {
                match given {
                    Some(given) => drop(table.insert(id, given)?),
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

    /// Who is notified of which tasks, by caller, task and agent.
    ///
    /// # Errors
    /// When the store fails.
    pub fn push(&self) -> Result<Rows, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let mut rows = Vec::new();
        for row in read.open_table(PUSH)?.iter()? {
            let (key, watched) = row?;
            rows.push((key.value().to_owned(), watched.value().to_vec()));
        }
        Ok(rows)
    }

    /// Writes (`Some`) or removes (`None`) durably who is notified of a task.
    ///
    /// # Errors
    /// When the store fails; nothing is changed then.
    pub fn change_push(&self, key: &str, watched: Option<&[u8]>) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(PUSH)?;
            match watched {
                Some(watched) => drop(table.insert(key, watched)?),
                None => drop(table.remove(key)?),
            }
        }
        write.commit()?;
        Ok(())
    }

    /// What reflexes remember, of all keys that begin so.
    ///
    /// # Errors
    /// When the store fails.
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

    /// Writes (`Some`) or removes (`None`) what reflexes remember, in one commit.
    ///
    /// # Errors
    /// When the store fails; nothing is changed then.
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

    /// The ledger as it was last brought here.
    ///
    /// # Errors
    /// When the store fails.
    pub fn ledger(&self) -> Result<LedgerAt, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        match read.open_table(META)?.get(LEDGER)? {
            Some(value) => decode(LEDGER, value.value()),
            None => Ok(LedgerAt::default()),
        }
    }

    /// Brings the ledger and new task owners here, in one commit. Gives those whose tasks
    /// are another caller's by that.
    ///
    /// # Errors
    /// When the store fails; nothing is changed then.
    pub fn bring_up(
        &self,
        ledger: &LedgerAt,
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

    /// All pheromones, oldest first.
    ///
    /// # Errors
    /// When the store fails.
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

    /// Writes a pheromone and removes those that are gone, in one commit.
    ///
    /// # Errors
    /// When the store fails; nothing is changed then.
    pub fn put_pheromone(&self, number: u64, row: &[u8], gone: &[u64]) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        {
            let mut table = write.open_table(PHEROMONES)?;
            table.insert(number, row)?;
            for old in gone {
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
            .bring_up(&LedgerAt::default(), &[owner("x"), owner("y")])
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
