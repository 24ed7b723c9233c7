//! Expires the owners of tasks and conversations, by sweeping their table in pages.
//!
//! A row is written without a time, as earlier releases write it too. The next sweep adds one, and
//! renews it if the row has been used since. It also adds the first use of a conversation that has
//! none, because an earlier release has stored it or its first use has expired.

use super::{CALLERS, Error, PUSH, Store, TASKS, decode, encode, owners};
use kgents_ports::ownership::TaskOwner;
use kgents_storage_api::Change;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Checkpoints wait while a page is swept.
const PAGE_ROWS: usize = 256;

/// How long unused rows are kept.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// For an owner.
    pub owners: Duration,
    /// For the [tombstone](TaskOwner::tombstone) of an owner; `None` keeps it for ever.
    pub tombstones: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    #[serde(flatten)]
    owner: TaskOwner,
    /// When a sweep last found the row new or in use.
    used_ms: Option<u64>,
}

/// The tombstone of an owner that is not one already.
fn first_tombstone(owner: &TaskOwner) -> Option<TaskOwner> {
    owner.tombstone().filter(|_| !owner.is_tombstone())
}

impl Store {
    /// Sweeps the page after the key `after`. Returns the expired owners, and the key to continue
    /// after unless the table has ended.
    pub(crate) fn expire_owners(
        &self,
        after: Option<&str>,
        retention: Retention,
        now_ms: u64,
        is_used: impl Fn(&TaskOwner) -> bool,
    ) -> Result<(Vec<TaskOwner>, Option<String>), Error> {
        let _exclusive = self.checkpointing.lock();
        let page = self.tables.rows_after(TASKS, after, PAGE_ROWS)?;
        let keys: Vec<&str> = page.iter().map(|(key, _)| key.as_str()).collect();
        let webhooks = self.tables.get_many(PUSH, &keys)?;
        let mut changes = Vec::new();
        let mut expired = Vec::new();
        let mut first_uses = BTreeMap::new();
        for ((key, row), webhook) in page.iter().zip(webhooks) {
            // A damaged row refuses every caller, and the lookup reports it.
            let Ok(mut row) = decode::<Row>(key, row) else {
                continue;
            };
            let mut keep = |row: &Row| {
                if let Some(owner) = row.owner.first_use().filter(|_| !row.owner.is_first_use()) {
                    let used_ms = row.used_ms;
                    let entry = first_uses.entry(owners::row_key(&owner));
                    entry.or_insert(Row { owner, used_ms });
                }
            };
            let age_max = match (row.owner.is_tombstone(), retention.tombstones) {
                (false, _) => retention.owners,
                (true, Some(age_max)) => age_max,
                (true, None) => {
                    keep(&row);
                    continue;
                }
            };
            // A time in the future is from before the clock was set back.
            let age_ms = row.used_ms.and_then(|used_ms| now_ms.checked_sub(used_ms));
            match age_ms
                .filter(|_| !is_used(&row.owner))
                .map(Duration::from_millis)
            {
                None => {
                    row.used_ms = Some(now_ms);
                    changes.push(TASKS.put(key, encode(&row)));
                    keep(&row);
                }
                Some(age) if age >= age_max && webhook.is_none() => {
                    changes.push(TASKS.delete(key));
                    expired.push(row.owner);
                }
                Some(_) => keep(&row),
            }
        }
        let stored = owners::read(&*self.tables, TASKS, first_uses.keys().cloned())?;
        first_uses.retain(|key, _| stored.get(key).is_some_and(Option::is_none));
        changes.extend(
            first_uses
                .iter()
                .map(|(key, row)| TASKS.put(key, encode(row))),
        );
        self.commit_expiry(changes, &expired, first_tombstone)?;
        Ok((
            expired,
            keys.get(PAGE_ROWS - 1).map(|key| (*key).to_owned()),
        ))
    }

    /// Replaces the owners that `is_ended` selects by their `tombstone`, whatever their age. Returns them.
    pub(crate) fn end_owners(
        &self,
        is_ended: impl Fn(&TaskOwner) -> bool,
        tombstone: fn(&TaskOwner) -> Option<TaskOwner>,
    ) -> Result<Vec<TaskOwner>, Error> {
        let mut after = None::<String>;
        let mut all = Vec::new();
        loop {
            let _exclusive = self.checkpointing.lock();
            let page = self.tables.rows_after(TASKS, after.as_deref(), PAGE_ROWS)?;
            let ended = page.iter().filter_map(|(key, row)| {
                let owner: TaskOwner = decode(key, row).ok()?;
                is_ended(&owner).then(|| (TASKS.delete(key), owner))
            });
            let (changes, ended): (Vec<_>, Vec<_>) = ended.unzip();
            self.commit_expiry(changes, &ended, tombstone)?;
            all.extend(ended);
            after = page.get(PAGE_ROWS - 1).map(|(key, _)| key.clone());
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Commits `changes`, which delete the rows of `expired`, with the tombstones that these need.
    fn commit_expiry(
        &self,
        mut changes: Vec<Change>,
        expired: &[TaskOwner],
        tombstone: fn(&TaskOwner) -> Option<TaskOwner>,
    ) -> Result<(), Error> {
        let callers = owners::read(&*self.tables, CALLERS, expired.iter().map(owners::task_key))?;
        let mut tombstones = Vec::new();
        for owner in expired {
            let task = owners::task_key(owner);
            match callers
                .get(&task)
                .and_then(Option::as_deref)
                .filter(|_| owner.is_task())
            {
                // The id has passed to another caller.
                Some(caller) if caller != owner.caller.as_bytes() => continue,
                Some(_) => changes.push(CALLERS.delete(task)),
                None => {}
            }
            tombstones.extend(tombstone(owner));
        }
        // INVARIANT: one commit, so that a conversation is never without a row.
        changes.extend(owners::changes(&*self.tables, &tombstones)?.0);
        if !changes.is_empty() {
            self.commit(changes)?;
        }
        Ok(())
    }
}
