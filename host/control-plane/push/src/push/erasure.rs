//! Deletes the push notification configs of a data subject's tasks.

use super::{Key, Push};
use kgents_types::Failure;

impl Push {
    /// Deletes the configs of the tasks that `is_meant` selects. Returns the number of tasks. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when the store fails.
    pub fn erase(&self, is_meant: impl Fn(&Key) -> bool) -> Result<usize, Failure> {
        let _changing = self.changing.lock();
        let keys: Vec<Key> = self
            .kept
            .lock()
            .rows
            .keys()
            .filter(|key| is_meant(key))
            .cloned()
            .collect();
        for key in &keys {
            self.write(key, None)?;
            self.forget(key);
        }
        Ok(keys.len())
    }
}
