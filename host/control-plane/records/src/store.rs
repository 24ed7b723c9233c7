//! The tables of the nucleus: cards, task owners, a ledger checkpoint, pheromones, feedback, reflex
//! state, the hashes of masked values, API keys and push notification configs. They are in a redb file or in PostgreSQL.
//! Embeddings are cached in a local file.
//!
//! Cards, pheromones and feedback are committed when they change. Task owners and the ledger
//! are derived from the audit log: they are checkpointed in batches, and later records are
//! replayed at startup.

mod error;
mod expiry;
mod file;
mod file_tables;
mod masked_values;
mod owners;
mod scrub;
mod vectors;

pub use error::Error;
pub use expiry::Retention;
pub use file_tables::FileTables;
pub use kgents_storage_api::Rows;
pub use masked_values::MaskHolder;
pub use owners::TaskStore;

use kgents_budget::Ledger;
use kgents_ports::ownership::TaskOwner;
use kgents_storage_api::{Change, Table, Tables};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use vectors::Vectors;

const CARDS: Table = Table("cards/1");
/// Key: caller, NUL, task, NUL, agent.
const TASKS: Table = Table("tasks/1");
/// Key: task, NUL, agent. Value: the caller that owns the task in `TASKS`.
const CALLERS: Table = Table("callers/1");
/// Key: caller, NUL, task, NUL, agent.
const PUSH: Table = Table("push/1");
/// Key: a number of 20 digits.
const PHEROMONES: Table = Table("pheromones/1");
const FEEDBACK: Table = Table("feedback/1");
/// Key: reflex, NUL, group.
const REFLEXES: Table = Table("reflexes/1");
/// Key: caller, NUL, original caller, NUL, reflex, NUL, and a value's hash or nothing.
const MASKED_VALUES: Table = Table("masked-values/1");
const API_KEYS: Table = Table("api-keys/1");
const CHAINS: Table = Table("chains/1");
const META: Table = Table("meta/1");
/// All tables of the store.
pub const TABLES: [Table; 11] = [
    CARDS,
    TASKS,
    CALLERS,
    PUSH,
    PHEROMONES,
    FEEDBACK,
    REFLEXES,
    MASKED_VALUES,
    API_KEYS,
    CHAINS,
    META,
];

/// A marker key. Its presence means that the embedding cache holds no text of deleted feedback.
const VECTORS_CLEAN: &str = "vectors-clean";
const LEDGER: &str = "ledger";
const REVISION: &str = "revision";
/// The prefix of a removed agent's name, in the key of its reservation.
const RESERVED: &str = "reserved-name/";

/// A checkpoint: the ledger at a position of the audit log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LedgerCheckpoint {
    /// The number of log records that the checkpoint covers; replay starts here.
    pub position: u64,
    /// The accounts.
    pub ledger: Ledger,
    /// Reservations of calls in flight at that position, by event id.
    pub open: std::collections::BTreeMap<SmolStr, kgents_ports::Reservation>,
    /// The lease and audit position of each sidecar, by its id.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub sidecars: std::collections::BTreeMap<String, SidecarAccount>,
    /// The charges without a report, by the name of a sidecar's identity.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub advances: std::collections::BTreeMap<SmolStr, kgents_budget::lease::Advance>,
    /// The calls of each standby replica, by its id.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub standbys: std::collections::BTreeMap<String, StandbyAccount>,
    /// Set by a leader that hands over: the caps of each open call, the outermost first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Vec<Vec<kgents_ports::delegation::AccountRecord>>>,
    /// The caps under which a former leader's calls may still run, in the same form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited_caps: Vec<Vec<kgents_ports::delegation::AccountRecord>>,
}

/// The journal's state for one standby replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyAccount {
    /// The last of its batches that has a record in the trail.
    pub batch: u64,
    /// The indexes of that batch's records that were appended.
    pub appended: std::collections::BTreeSet<usize>,
    /// Those of them whose write has failed.
    #[serde(default, skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub lost: std::collections::BTreeSet<usize>,
    /// The events that have an intent and no outcome.
    pub open: std::collections::BTreeSet<String>,
    /// The tokens that the agents of those calls have used in model calls at former leaders.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub model_tokens: std::collections::BTreeMap<String, u64>,
    /// When its last record was appended.
    pub seen_ms: u64,
}

/// The journal's state for one sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidecarAccount {
    /// How many records of its log are in the trail.
    pub shipped: u64,
    /// The fingerprint of the last of them, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u32>,
    /// Its budget lease.
    pub grant: kgents_budget::lease::Grant,
    /// Whether a renewal of the lease waits for its record to be durable.
    #[serde(skip)]
    pub is_renewing: bool,
}

/// The stored state.
pub struct Store {
    tables: Arc<dyn Tables>,
    /// The same tables, if they are in a file.
    file: Option<Arc<FileTables>>,
    /// Held while a checkpoint reads and replaces owners.
    checkpointing: Mutex<()>,
    vectors: Vectors,
}

impl Store {
    /// Opens or creates the file. A file left by a killed process is repaired.
    ///
    /// # Errors
    /// If the file cannot be opened, is corrupt, or is in use by another process.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let is_new = !path.try_exists()?;
        let file = Arc::new(FileTables::open(path, &TABLES)?);
        let vectors = Vectors::next_to(path);
        vectors.migrate_from(&*file.database()?)?;
        if is_new && !vectors.has_file() {
            scrub::mark_vectors_clean(&*file)?;
        }
        Ok(Self {
            tables: Arc::clone(&file) as _,
            file: Some(file),
            checkpointing: Mutex::default(),
            vectors,
        })
    }

    /// A store in the tables of a database. Embeddings are cached in `data_dir`.
    pub fn in_database(tables: Arc<dyn Tables>, data_dir: &Path) -> Self {
        let vectors = Vectors::next_to(&data_dir.join("state"));
        Self {
            tables,
            file: None,
            checkpointing: Mutex::default(),
            vectors,
        }
    }

    /// Reads the registry's revision, which changes with every card.
    pub fn cards_revision(&self) -> Result<u64, Error> {
        self.meta(REVISION)
    }

    /// Reads the registry's revision and all cards by name.
    pub fn cards(&self) -> Result<(u64, Rows), Error> {
        Ok((self.meta(REVISION)?, self.tables.scan(CARDS, "")?))
    }

    /// Writes (`Some`) or removes (`None`) cards under a new revision, in one durable commit.
    pub fn change_cards(
        &self,
        revision: u64,
        changes: &[(&str, Option<&[u8]>)],
    ) -> Result<(), Error> {
        let cards = changes
            .iter()
            .map(|(name, card)| CARDS.change(*name, *card));
        self.commit(cards.chain([META.put(REVISION, encode(&revision))]))
    }

    /// Reads the reservations of removed agents' names, by name.
    pub fn reserved_names(&self) -> Result<Rows, Error> {
        let rows = self.tables.scan(META, RESERVED)?.into_iter();
        let by_name = |(key, row): (String, _)| (key.replacen(RESERVED, "", 1), row);
        Ok(rows.map(by_name).collect())
    }

    /// Durably writes (`Some`) or removes (`None`) the reservation of a name.
    pub fn change_reserved_name(&self, name: &str, row: Option<Vec<u8>>) -> Result<(), Error> {
        self.commit([META.change(format!("{RESERVED}{name}"), row)])
    }

    /// Reads all routing feedback, by id.
    pub fn feedback(&self) -> Result<Rows, Error> {
        Ok(self.tables.scan(FEEDBACK, "")?)
    }

    /// Writes (`Some`) or removes (`None`) feedback, in one durable commit.
    pub fn change_feedback(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<(), Error> {
        let removes = changes.iter().any(|(_, feedback)| feedback.is_none());
        let rows = changes
            .iter()
            .map(|(id, feedback)| FEEDBACK.change(*id, *feedback));
        self.commit(rows.chain(removes.then(|| META.delete(VECTORS_CLEAN))))
    }

    /// Reads all push notification configs, by caller, task and agent.
    pub fn push(&self) -> Result<Rows, Error> {
        Ok(self.tables.scan(PUSH, "")?)
    }

    /// Durably writes (`Some`) or removes (`None`) the push notification configs of a task.
    pub fn change_push(&self, key: &str, configs: Option<&[u8]>) -> Result<(), Error> {
        self.commit([PUSH.change(key, configs)])
    }

    /// Reads the reflex state whose keys start with `prefix`.
    pub fn reflex_memory(&self, prefix: &str) -> Result<Rows, Error> {
        Ok(self.tables.scan(REFLEXES, prefix)?)
    }

    /// Writes (`Some`) or removes (`None`) reflex state, in one commit.
    pub fn change_reflex_memory(
        &self,
        changes: &HashMap<String, Option<Vec<u8>>>,
    ) -> Result<(), Error> {
        self.commit(
            changes
                .iter()
                .map(|(key, memory)| REFLEXES.change(key, memory.as_deref())),
        )
    }

    /// Reads all API keys, by id.
    pub fn api_keys(&self) -> Result<Rows, Error> {
        Ok(self.tables.scan(API_KEYS, "")?)
    }

    /// Writes API keys and deletes those in `removed`, in one durable commit.
    pub fn change_api_keys(
        &self,
        rows: &[(String, Vec<u8>)],
        removed: &[String],
    ) -> Result<(), Error> {
        let written = rows
            .iter()
            .map(|(id, key)| API_KEYS.put(id, key.as_slice()));
        self.commit(written.chain(removed.iter().map(|id| API_KEYS.delete(id))))
    }

    /// Reads the chains of open tasks, and the stopped requests.
    pub fn chains(&self) -> Result<Rows, Error> {
        Ok(self.tables.scan(CHAINS, "")?)
    }

    /// Writes or deletes such rows in one durable commit.
    pub fn change_chains(&self, changes: &[(String, Option<Vec<u8>>)]) -> Result<(), Error> {
        let changes = changes.iter();
        self.commit(changes.map(|(key, row)| CHAINS.change(key, row.as_deref())))
    }

    /// Reads the last ledger checkpoint.
    pub fn ledger(&self) -> Result<LedgerCheckpoint, Error> {
        self.meta(LEDGER)
    }

    /// Writes a ledger checkpoint and new task owners, in one commit. Returns the previous owners
    /// that the new ones displaced.
    pub fn write_checkpoint(
        &self,
        ledger: &LedgerCheckpoint,
        owners: &[TaskOwner],
    ) -> Result<Vec<TaskOwner>, Error> {
        let _exclusive = self.checkpointing.lock();
        let (changes, displaced) = owners::changes(&*self.tables, owners)?;
        self.commit(
            changes
                .into_iter()
                .chain([META.put(LEDGER, encode(ledger))]),
        )?;
        Ok(displaced)
    }

    /// Like [`Self::write_checkpoint`], without the ledger.
    pub fn write_owners(&self, owners: &[TaskOwner]) -> Result<Vec<TaskOwner>, Error> {
        let _exclusive = self.checkpointing.lock();
        let (changes, displaced) = owners::changes(&*self.tables, owners)?;
        self.commit(changes).map(|()| displaced)
    }

    /// Whether it is in a database, which other replicas use too.
    pub const fn is_shared(&self) -> bool {
        self.file.is_none()
    }

    /// Reads all pheromones, oldest first.
    pub fn pheromones(&self) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let numbered =
            |(key, row): (String, _)| Ok((key.parse().map_err(std::io::Error::other)?, row));
        self.tables
            .scan(PHEROMONES, "")?
            .into_iter()
            .map(numbered)
            .collect()
    }

    /// Writes a pheromone and deletes those in `removed`, in one commit.
    pub fn put_pheromone(&self, number: u64, row: &[u8], removed: &[u64]) -> Result<(), Error> {
        let removed = removed
            .iter()
            .map(|old| PHEROMONES.delete(number_key(*old)));
        self.commit(
            [PHEROMONES.put(number_key(number), row)]
                .into_iter()
                .chain(removed),
        )
    }

    /// Removes pheromones, in one commit.
    pub fn remove_pheromones(&self, numbers: &[u64]) -> Result<(), Error> {
        self.commit(
            numbers
                .iter()
                .map(|number| PHEROMONES.delete(number_key(*number))),
        )
    }

    fn meta<T: Default + for<'de> Deserialize<'de>>(&self, key: &str) -> Result<T, Error> {
        let value = self.tables.get(META, key)?;
        value.map_or_else(|| Ok(T::default()), |value| decode(key, &value))
    }

    fn commit(&self, changes: impl IntoIterator<Item = Change>) -> Result<(), Error> {
        Ok(self
            .tables
            .commit(&changes.into_iter().collect::<Vec<_>>())?)
    }
}

/// The key of a number, which sorts as the number does.
fn number_key(number: u64) -> String {
    format!("{number:020}")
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
        let owner = |agent: &str| TaskOwner::new(agent.into(), "t".into(), "ada".into());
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
