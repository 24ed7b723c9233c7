//! Task ownership: the agent that runs each task and the caller it belongs to. Conversations
//! are tracked the same way. Owners are written with outcome records, held in memory until the
//! next checkpoint, and read from the store after that.

mod sweep;

use crate::store::TaskStore;
use kgents_ports::ownership::first_use::FIRST_USES;
use kgents_ports::ownership::{ANY_CALLER, Owned, TaskOwner, owned_by};

use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::sync::Arc;

/// The capacity of the cache of stored owners.
const CACHE_ENTRIES: usize = 16_384;
/// The most ids whose use is noted between two sweeps; about 10 MB.
const USED_MAX: usize = 900_000;

/// The hash of a caller and an id.
fn usage_key(caller: &str, task: &str) -> u64 {
    foldhash::quality::FixedState::default().hash_one((caller, task))
}

/// Task owners: pending ones in memory, and a cache in front of the store. The pending set grows
/// until the next checkpoint, which takes a few seconds unless the store is failing.
///
/// A task id is looked up together with its caller, so other callers' tasks are invisible. Only
/// [`ANY_CALLER`] finds them.
///
/// INVARIANT: `cache` changes only under the lock of `fresh`, and a value is cached only if it
/// was read from the store after the last invalidation of its key.
pub struct Tasks {
    fresh: Mutex<Unflushed>,
    cache: quick_cache::sync::Cache<Key, Arc<Vec<TaskOwner>>>,
    store: Arc<dyn TaskStore>,
}

/// Owners that are not in the store yet.
#[derive(Default)]
struct Unflushed {
    /// By task id. Displaced owners are removed on insertion.
    owners: HashMap<String, Vec<TaskOwner>>,
    /// Incremented at each checkpoint.
    stored: u64,
    /// The [`usage_key`] of the owners that were read from the store since the last sweep began.
    used: HashSet<u64>,
}

impl Unflushed {
    fn of(&self, task: &str) -> &[TaskOwner] {
        self.owners.get(task).map_or(&[], Vec::as_slice)
    }

    /// Keeps the earliest use of a conversation's id. One that is in the store is earlier still, and
    /// replaces it there and in lookups. So this needs no read of the store.
    fn note_use(&mut self, record: &TaskOwner) {
        if !self.of(&record.task).iter().any(TaskOwner::is_first_use)
            && let Some(first_use) = record.first_use()
        {
            let owners = self.owners.entry(record.task.clone()).or_default();
            owners.push(first_use);
        }
    }
}

/// Caller and task id.
type Key = (String, String);

impl Tasks {
    /// Creates an empty cache in front of `store`.
    pub fn new(store: Arc<dyn TaskStore>) -> Self {
        Self {
            fresh: Mutex::new(Unflushed::default()),
            cache: quick_cache::sync::Cache::new(CACHE_ENTRIES),
            store,
        }
    }

    /// Records an owner, replacing the task's previous owner. Returns true if it is new.
    pub fn remember(&self, owner: &TaskOwner) -> bool {
        let key = (owner.caller.clone(), owner.task.clone());
        let mut fresh = self.fresh.lock();
        if owner.is_first_use() {
            fresh.note_use(owner);
            return false;
        }
        let known = fresh.of(&owner.task);
        let is_stored = || {
            let is_unchanged = |stored: &TaskOwner| owner.clone().merged(stored) == *stored;
            let is_outdated = |later: &TaskOwner| later.displaces(owner) || later.is_same(owner);
            let stored = self.cache.get(&key);
            stored.is_some_and(|owners| owners.iter().any(is_unchanged))
                && !known.iter().any(is_outdated)
        };
        let is_new = !is_stored() && owner.insert_into(fresh.owners.entry(key.1).or_default());
        if is_new {
            fresh.note_use(owner);
        }
        is_new
    }

    /// Returns the records of `caller`'s tasks with this id, sorted by agent.
    pub fn records(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, crate::store::Error> {
        let key = (caller.to_owned(), task.to_owned());
        let (latest, before) = {
            let fresh = self.fresh.lock();
            (fresh.of(task).to_vec(), fresh.stored)
        };
        let stored = match self.cache.get(&key) {
            Some(owners) => owners,
            None => {
                let owners = Arc::new(self.store.owners(caller, task)?);
                let mut fresh = self.fresh.lock();
                if !owners.is_empty() && fresh.used.len() < USED_MAX {
                    fresh.used.insert(usage_key(caller, task));
                }
                if !owners.is_empty() && fresh.stored == before && caller != ANY_CALLER {
                    self.cache.insert(key, Arc::clone(&owners));
                }
                owners
            }
        };
        let mut owners = stored.to_vec();
        if caller == FIRST_USES && !owners.is_empty() {
            return Ok(owners);
        }
        for later in latest {
            later.insert_into(&mut owners);
        }
        owners.retain(|owner| owner.caller == caller || caller == ANY_CALLER);
        owners.sort_unstable_by(|a, b| a.agent.cmp(&b.agent));
        Ok(owners)
    }

    /// Returns all tasks of `caller`, by agent. Takes time linear in the number of tasks.
    pub fn owned(&self, caller: &str) -> Result<Owned, crate::store::Error> {
        // Read memory first, so that a concurrent checkpoint yields duplicates instead of gaps.
        let latest = self.fresh.lock().owners.clone();
        let stored = self.store.owned(caller)?;
        let records = stored.into_iter().chain(latest.into_values().flatten());
        Ok(owned_by(caller, records))
    }

    /// Returns a copy of the owners that are not in the store yet.
    pub fn fresh(&self) -> Vec<TaskOwner> {
        self.fresh
            .lock()
            .owners
            .values()
            .flatten()
            .cloned()
            .collect()
    }

    /// Drops checkpointed `owners` from memory, and evicts them and the `displaced` from the cache.
    pub fn stored(&self, owners: &[TaskOwner], displaced: &[TaskOwner]) {
        let mut fresh = self.fresh.lock();
        fresh.stored = fresh.stored.wrapping_add(1);
        for owner in owners {
            if let Some(remaining) = fresh.owners.get_mut(&owner.task) {
                remaining.retain(|other| other != owner);
                if remaining.is_empty() {
                    fresh.owners.remove(&owner.task);
                }
            }
        }
        // Invalidate cached lookups.
        for owner in owners.iter().chain(displaced) {
            self.cache
                .remove(&(owner.caller.clone(), owner.task.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Stored(Mutex<Vec<TaskOwner>>);

    impl TaskStore for Stored {
        fn owners(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, crate::store::Error> {
            let all = self.0.lock();
            Ok(all
                .iter()
                .filter(|o| o.caller == caller && o.task == task)
                .cloned()
                .collect())
        }

        fn owned(&self, caller: &str) -> Result<Vec<TaskOwner>, crate::store::Error> {
            let all = self.0.lock();
            Ok(all.iter().filter(|o| o.caller == caller).cloned().collect())
        }
    }

    fn owner(agent: &str, task: &str, caller: &str) -> TaskOwner {
        TaskOwner::new(agent.into(), task.into(), caller.into())
    }

    impl Tasks {
        fn agents(&self, caller: &str, task: &str) -> Result<Vec<String>, crate::store::Error> {
            let records = self.records(caller, task)?;
            Ok(records.into_iter().map(|owner| owner.agent).collect())
        }
    }

    #[test]
    fn a_replica_and_an_ambiguous_id_are_stored() {
        use crate::store::{LedgerCheckpoint, Store};
        use kgents_ports::affinity::ReplicaId;
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        for (caller, replica, expected, is_ambiguous) in [
            ("ada", Some(1), 1, false),
            ("ada", None, 1, false),
            ("ada", Some(2), 2, false),
            ("eve", Some(2), 2, false),
            ("ada", Some(3), 3, true),
            ("ada", Some(3), 3, true),
        ] {
            let owner = TaskOwner {
                replica: replica.map(ReplicaId),
                ..owner("a", "1", caller)
            };
            store
                .write_checkpoint(&LedgerCheckpoint::default(), &[owner])
                .unwrap();
            let stored = &Tasks::new(store.clone()).records(caller, "1").unwrap()[0];
            assert_eq!(stored.replica, Some(ReplicaId(expected)));
            assert_eq!(stored.is_ambiguous, is_ambiguous);
        }
    }

    #[test]
    fn the_first_use_of_an_id_outlasts_later_ones_in_memory_and_in_the_store() {
        use crate::store::Store;
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let tasks = Tasks::new(store.clone());
        for (agent, caller, is_stored) in [
            ("z", "eve", false),
            ("a", "ada", false),
            ("b", "ada", true),
            ("c", "bob", false),
            ("d", "bob", true),
        ] {
            assert!(
                tasks.remember(&TaskOwner::of_conversation(agent, "1", caller.into()).unwrap())
            );
            if is_stored {
                let fresh = tasks.fresh();
                tasks.stored(&fresh, &store.write_owners(&fresh).unwrap());
            }
            assert_eq!(tasks.agents(FIRST_USES, "1").unwrap(), ["eve"]);
        }
    }

    #[test]
    fn a_sweep_adds_the_first_use_that_an_earlier_release_did_not_store() {
        use crate::store::{Retention, Store};
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let tasks = Tasks::new(store.clone());
        let conversation = TaskOwner::of_conversation("a", "1", "ada".into()).unwrap();
        store.write_owners(&[conversation]).unwrap();
        assert!(tasks.agents(FIRST_USES, "1").unwrap().is_empty());

        let retention = Retention {
            owners: std::time::Duration::from_secs(60),
            tombstones: None,
        };
        store.expire_owners(None, retention, 0, |_| false).unwrap();
        assert_eq!(tasks.agents(FIRST_USES, "1").unwrap(), ["ada"]);
    }

    #[test]
    fn a_task_exists_only_for_the_caller_that_owns_it() {
        let tasks = Tasks::new(Arc::new(Stored::default()));
        assert!(tasks.remember(&owner("echo", "t1", "ada")));
        assert!(!tasks.remember(&owner("echo", "t1", "ada")));
        assert_eq!(tasks.agents("ada", "t1").unwrap(), ["echo"]);
        assert!(tasks.agents("eve", "t1").unwrap().is_empty());
    }

    #[test]
    fn two_agents_may_use_the_same_id() {
        let tasks = Tasks::new(Arc::new(Stored::default()));
        tasks.remember(&owner("a", "t1", "ada"));
        tasks.remember(&owner("b", "t1", "ada"));
        assert_eq!(tasks.agents("ada", "t1").unwrap(), ["a", "b"]);
    }

    #[test]
    fn a_callers_tasks_are_found_in_memory_and_in_the_store() {
        let store = Arc::new(Stored::default());
        let tasks = Tasks::new(store.clone());
        store
            .0
            .lock()
            .extend([owner("a", "t1", "ada"), owner("a", "t9", "eve")]);
        tasks.remember(&owner("a", "t2", "ada"));
        tasks.remember(&owner("b", "t1", "ada"));
        tasks.remember(&owner("b", "t8", "eve"));
        let owned = tasks.owned("ada").unwrap();
        let of = |agent: &str| owned[agent].keys().cloned().collect::<Vec<_>>();
        assert_eq!(
            (of("a"), of("b")),
            (vec!["t1".into(), "t2".into()], vec!["t1".into()])
        );
        assert!(tasks.owned("eva").unwrap().is_empty());
    }

    #[test]
    fn checkpointed_owners_are_read_from_the_store() {
        let store = Arc::new(Stored::default());
        let tasks = Tasks::new(store.clone());
        tasks.remember(&owner("a", "t1", "ada"));
        let fresh = tasks.fresh();
        store.0.lock().extend(fresh.clone());
        tasks.stored(&fresh, &[]);
        assert!(tasks.fresh().is_empty());
        assert_eq!(tasks.agents("ada", "t1").unwrap(), ["a"]);
        assert!(
            !tasks.remember(&owner("a", "t1", "ada")),
            "it is at hand by now"
        );
    }

    #[test]
    fn a_reused_task_id_belongs_only_to_the_latest_caller() {
        use crate::store::{LedgerCheckpoint, Store};
        // Whether each of the three owners is checkpointed before the next lookup.
        for is_stored in [
            [false; 3],
            [true; 3],
            [true, false, false],
            [true, true, false],
        ] {
            let dir = tempfile::tempdir().unwrap();
            let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
            let tasks = Tasks::new(store.clone());
            tasks.remember(&owner("b", "1", "eve"));
            for (latest, is_stored) in ["eve", "ada", "eve"].into_iter().zip(is_stored) {
                assert!(tasks.remember(&owner("a", "1", latest)));
                if is_stored {
                    let fresh = tasks.fresh();
                    let displaced = store
                        .write_checkpoint(&LedgerCheckpoint::default(), &fresh)
                        .unwrap();
                    tasks.stored(&fresh, &displaced);
                }
                for caller in ["ada", "eve"] {
                    let agents = tasks.agents(caller, "1").unwrap();
                    assert_eq!(agents.contains(&"a".to_owned()), caller == latest);
                    assert_eq!(agents.contains(&"b".to_owned()), caller == "eve");
                    assert!(tasks.owned(caller).unwrap().keys().eq(&agents));
                }
            }
        }
    }
}
