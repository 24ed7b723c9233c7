//! Collects changes of rows, so that concurrent writers share one commit (group commit).

use kgents_records::store;
use parking_lot::Mutex;
use std::collections::HashMap;

/// Writes by key; `None` is a deletion.
pub(super) type Writes = HashMap<String, Option<Vec<u8>>>;

/// The changes of one table that are not durable yet.
#[derive(Default)]
pub(super) struct WriteBuffer {
    unsaved: Mutex<Writes>,
    /// Held during a commit.
    saving: Mutex<()>,
}

impl WriteBuffer {
    pub fn queue(&self, writes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>) {
        self.unsaved.lock().extend(writes);
    }

    /// Whether every queued write is known to be durable. Does not wait for a commit.
    pub fn is_saved(&self) -> bool {
        let idle = self.saving.try_lock();
        idle.is_some_and(|_idle| self.unsaved.lock().is_empty())
    }

    /// Returns once the writes that were queued before are durable. If `commit` fails, they stay queued
    /// for the next one. Blocks.
    pub fn save(
        &self,
        commit: impl FnOnce(&Writes) -> Result<(), store::Error>,
    ) -> Result<(), store::Error> {
        let _one_at_a_time = self.saving.lock();
        let writes = std::mem::take(&mut *self.unsaved.lock());
        if writes.is_empty() {
            return Ok(());
        }
        commit(&writes).inspect_err(|_| {
            let mut unsaved = self.unsaved.lock();
            for (key, value) in writes {
                unsaved.entry(key).or_insert(value);
            }
        })
    }
}
