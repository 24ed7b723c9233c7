//! Removes request text from reflexes. A rule can transform what it remembers, so one person's text
//! cannot be told from another's. Numbers and times stay, and so do the limits that rest on them.

use crate::reflexes::Reflexes;
use kgents_engine::reflexes::{Entry, Value};
use kgents_store::store;

impl Reflexes {
    /// Clears the text cells and recent outcomes of the reflexes that read a request's text or
    /// headers, and the text cells of removed ones that may have. Durable on return. Blocks.
    ///
    /// # Errors
    /// When the store fails.
    pub fn erase_request_text(&self) -> Result<(), store::Error> {
        let _one_at_a_time = self.changing.lock();
        let deployed = self.deployed.read().clone();
        for (name, stored) in self.flusher.ungrouped()? {
            if !deployed.contains_key(name.as_str()) {
                self.flusher.keep(&name, "", Some(&without_text(&stored)));
            }
        }
        for reflex in deployed
            .values()
            .filter(|it| it.version().manifest().reads_words)
        {
            reflex.run_log.clear();
            let mut memory = reflex.memory.lock();
            if !memory.recall("").is_empty() {
                let entries = without_text(memory.recall(""));
                self.flusher.keep(&reflex.name, "", Some(&entries));
                memory.remember("", entries);
            }
        }
        self.flusher.save()
    }
}

fn without_text(entries: &[Entry]) -> Vec<Entry> {
    let kept = entries
        .iter()
        .filter(|entry| !matches!(entry.value, Value::Text(_)));
    kept.cloned().collect()
}
