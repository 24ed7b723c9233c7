//! The tables of task owners, indexed by caller, and by task id to find earlier owners.

use super::{CALLERS, Error, Store, TASKS, decode, encode};
use kgents_ports::ownership::first_use::FIRST_USES;
use kgents_ports::ownership::{ANY_CALLER, TaskOwner};
use kgents_storage_api::{Change, Table, Tables};
use std::collections::BTreeMap;

/// Rows by key, as they will be after a commit.
type Pending = BTreeMap<String, Option<Vec<u8>>>;

/// Returns the changes that write these owners, and the previous owners that they displace. It
/// reads twice, however many owners there are.
pub(super) fn changes(
    tables: &dyn Tables,
    owners: &[TaskOwner],
) -> Result<(Vec<Change>, Vec<TaskOwner>), Error> {
    let of_tasks = owners.iter().filter(|owner| owner.is_task());
    let mut callers = read(tables, CALLERS, of_tasks.map(task_key))?;
    let earlier = callers.iter().filter_map(|(task, caller)| {
        Some(format!(
            "{}\0{task}",
            String::from_utf8_lossy(caller.as_ref()?)
        ))
    });
    let own = owners.iter().map(row_key);
    let mut tasks = read(tables, TASKS, own.chain(earlier))?;
    let mut displaced = Vec::new();
    for owner in owners {
        let task = task_key(owner);
        let key = |caller: &str| format!("{caller}\0{task}");
        let mut earlier = tasks.get(&key(&owner.caller)).cloned().flatten();
        // Only its tombstone replaces the first use of an id.
        if owner.is_first_use() && earlier.is_some() && !owner.is_tombstone() {
            continue;
        }
        if owner.is_task()
            && let Some(Some(before)) =
                callers.insert(task.clone(), Some(owner.caller.clone().into()))
            && before != owner.caller.as_bytes()
        {
            let caller = String::from_utf8_lossy(&before).into_owned();
            earlier = tasks.insert(key(&caller), None).flatten();
            displaced.push(TaskOwner {
                caller,
                ..owner.clone()
            });
        }
        // A damaged record is simply replaced.
        let earlier: Option<TaskOwner> = earlier.and_then(|row| decode(&task, &row).ok());
        let merged = earlier.iter().fold(owner.clone(), TaskOwner::merged);
        tasks.insert(key(&owner.caller), Some(encode(&merged)));
    }
    let callers = callers
        .into_iter()
        .map(|(key, row)| CALLERS.change(key, row));
    let tasks = tasks.into_iter().map(|(key, row)| TASKS.change(key, row));
    Ok((callers.chain(tasks).collect(), displaced))
}

/// The key of a task in `CALLERS`. That of a first use lacks the owner, so an id has only one.
pub(super) fn task_key(owner: &TaskOwner) -> String {
    if owner.is_first_use() {
        format!("{}\0", owner.task)
    } else {
        format!("{}\0{}", owner.task, owner.agent)
    }
}

/// The key of a record in `TASKS`.
pub(super) fn row_key(owner: &TaskOwner) -> String {
    format!("{}\0{}", owner.caller, task_key(owner))
}

pub(super) fn read(
    tables: &dyn Tables,
    table: Table,
    keys: impl Iterator<Item = String>,
) -> Result<Pending, Error> {
    let keys: Vec<String> = keys.collect();
    let values = tables.get_many(table, &keys.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok(keys.into_iter().zip(values).collect())
}

impl TaskStore for Store {
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Error> {
        if caller != ANY_CALLER {
            return self.owners_from(&format!("{caller}\0{task}\0"));
        }
        let mut owners = Vec::new();
        for (key, caller) in self.tables.scan(CALLERS, &format!("{task}\0"))? {
            let caller = String::from_utf8_lossy(&caller);
            owners.extend(self.owners_from(&format!("{caller}\0{key}"))?);
        }
        Ok(owners)
    }

    fn owned(&self, caller: &str) -> Result<Vec<TaskOwner>, Error> {
        self.owners_from(&format!("{caller}\0"))
    }
}

impl Store {
    /// Whether it has the first use of any conversation's id. Earlier releases store none.
    ///
    /// # Errors
    /// If the table cannot be read.
    pub fn has_first_uses(&self) -> Result<bool, Error> {
        let rows = self.tables.rows_after(TASKS, Some(FIRST_USES), 1)?;
        Ok(rows.iter().any(|(key, _)| key.starts_with(FIRST_USES)))
    }

    /// Reads the owners whose keys start with `prefix`.
    fn owners_from(&self, prefix: &str) -> Result<Vec<TaskOwner>, Error> {
        let rows = self.tables.scan(TASKS, prefix)?;
        rows.iter().map(|(key, row)| decode(key, row)).collect()
    }
}

/// Finds owners that are no longer in memory.
pub trait TaskStore: Send + Sync {
    /// Returns this caller's tasks with this id, on any agent.
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, super::Error>;

    /// Returns all tasks of this caller.
    fn owned(&self, caller: &str) -> Result<Vec<TaskOwner>, super::Error>;
}
