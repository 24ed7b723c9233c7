//! Removes request text from reflexes. A rule can transform what it remembers, so one person's text
//! cannot be told from another's. Numbers and times are kept, and so are limits based on them.

use crate::reflexes::Reflexes;
use kgents_engine::reflexes::{Entry, Value};
use kgents_store::store;

impl Reflexes {
    /// Clears the text cells and recent outcomes of the reflexes that read a request's text or
    /// headers, and the text cells of removed ones that may have. Durable on return. Blocks.
    pub fn erase_request_text(&self) -> Result<(), store::Error> {
        let _one_at_a_time = self.deploy_lock.lock();
        let deployed = self.deployed.read().clone();
        for (name, stored) in self.flusher.ungrouped()? {
            if !deployed.contains_key(name.as_str()) {
                self.flusher
                    .queue_write(&name, "", Some(&without_text(&stored)));
            }
        }
        for reflex in deployed
            .values()
            .filter(|reflex| reflex.version().manifest().reads_words)
        {
            reflex.run_log.clear();
            let mut memory = reflex.memory.lock();
            if !memory.recall("").is_empty() {
                let entries = without_text(memory.recall(""));
                self.flusher.queue_write(&reflex.name, "", Some(&entries));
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
