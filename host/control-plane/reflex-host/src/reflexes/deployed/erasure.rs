//! Erases request text from reflexes. A rule can transform the text that it stores, so the text
//! cannot be attributed to one person, and all of it is erased. Numbers and times are kept, and so
//! are the rate limits based on them.

use crate::reflexes::Reflexes;
use kgents_engine::reflexes::{Entry, Value};
use kgents_records::store;

impl Reflexes {
    /// Clears the text cells and recent outcomes of every reflex that reads request text or headers.
    /// Also clears the stored text cells of removed reflexes, which may have read them. Blocks until
    /// the change is durable.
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
