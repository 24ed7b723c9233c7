//! Deletes the push notification configs of a data subject's tasks.

use super::{Key, Push};
use kgents_types::Failure;

impl Push {
    /// Deletes the configs of the tasks that `matches` selects, and returns the task count. Blocks.
    pub fn erase(&self, matches: impl Fn(&Key) -> bool) -> Result<usize, Failure> {
        let _changing = self.changing.lock();
        let keys: Vec<Key> = self
            .tasks
            .lock()
            .rows
            .keys()
            .filter(|key| matches(key))
            .cloned()
            .collect();
        for key in &keys {
            self.write(key, None)?;
            self.remove_row(key);
        }
        Ok(keys.len())
    }
}
