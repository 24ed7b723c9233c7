//! Deletes the push notification configs of a data subject's tasks.

use super::{Key, Push};
use kgents_types::Failure;

impl Push {
    /// Deletes the configs of the tasks that `matches` selects, and returns the task count. Blocks.
    pub fn erase(&self, matches: impl Fn(&Key) -> bool) -> Result<usize, Failure> {
        let _changing = self.changing.lock();
        let keys = self.keys(matches);
        for key in &keys {
            self.write(key, None)?;
            self.remove_row(key);
        }
        Ok(keys.len())
    }

    /// The tasks with configs that `matches` selects.
    pub fn keys(&self, matches: impl Fn(&Key) -> bool) -> Vec<Key> {
        let tasks = self.tasks.lock();
        Vec::from_iter(tasks.rows.keys().filter(|key| matches(key)).cloned())
    }
}
