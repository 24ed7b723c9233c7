//! The tables of task owners, indexed by caller, and by task id to find earlier owners.

use super::{CALLERS, Error, Store, TASKS, decode, encode};
use kgents_exchange::ownership::TaskOwner;
use redb::{ReadableDatabase, ReadableTable, WriteTransaction};

/// Writes task owners and returns the previous owners that they displaced.
pub(super) fn put(write: &WriteTransaction, owners: &[TaskOwner]) -> Result<Vec<TaskOwner>, Error> {
    let mut displaced = Vec::new();
    let mut tasks = write.open_table(TASKS)?;
    let mut callers = write.open_table(CALLERS)?;
    for owner in owners {
        let task = format!("{}\0{}", owner.task, owner.agent);
        let key = |caller: &str| format!("{caller}\0{task}");
        tasks.insert(key(&owner.caller).as_str(), encode(owner).as_slice())?;
        if owner.is_task()
            && let Some(before) = callers.insert(task.as_str(), owner.caller.as_str())?
            && before.value() != owner.caller
        {
            let caller = before.value().to_owned();
            tasks.remove(key(&caller).as_str())?;
            displaced.push(TaskOwner {
                caller,
                ..owner.clone()
            });
        }
    }
    Ok(displaced)
}

impl TaskStore for Store {
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let table = read.open_table(TASKS)?;
        owners_from(&table, &format!("{caller}\0{task}\0"))
    }

    fn owned(&self, caller: &str) -> Result<Vec<TaskOwner>, Error> {
        let db = self.db.read();
        let read = db.begin_read()?;
        let table = read.open_table(TASKS)?;
        owners_from(&table, &format!("{caller}\0"))
    }
}

/// Reads the owners whose keys start with `prefix`.
fn owners_from(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    prefix: &str,
) -> Result<Vec<TaskOwner>, Error> {
    let mut owners = Vec::new();
    for row in table.range(prefix..)? {
        let (key, value) = row?;
        if !key.value().starts_with(prefix) {
            break;
        }
        owners.push(decode(key.value(), value.value())?);
    }
    Ok(owners)
}

/// Finds owners that are no longer in memory.
pub trait TaskStore: Send + Sync {
    /// Returns this caller's tasks with this id, on any agent.
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, super::Error>;

    /// Returns all tasks of this caller.
    fn owned(&self, caller: &str) -> Result<Vec<TaskOwner>, super::Error>;
}
