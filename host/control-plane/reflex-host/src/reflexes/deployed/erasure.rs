//! Erases request text from reflexes. A rule can transform the text that it stores, so the text
//! cannot be attributed to one person, and all of it is erased. Numbers and times are kept, and so
//! are the rate limits based on them.

use crate::reflexes::Reflexes;
use crate::reflexes::call_rule::is_request_key;
use kgents_engine::reflexes::{Entry, Value};
use kgents_records::store;

impl Reflexes {
    /// Clears the text cells and recent outcomes of every reflex that reads request text or headers.
    /// Also clears the stored text cells of removed reflexes, which may have read them. Blocks until
    /// the change is durable.
    pub fn erase_request_text(&self) -> Result<(), store::Error> {
        let _one_at_a_time = self.deploy_lock.lock();
        let deployed = self.deployed.read().clone();
        for (name, group, stored) in self.flusher.all()? {
            if !deployed.contains_key(name.as_str()) && is_request_key(&group) {
                self.flusher
                    .queue_write(&name, &group, Some(&without_text(&stored)));
            }
        }
        for reflex in deployed.values().filter(|reflex| {
            let version = reflex.version();
            version.manifest().reads_words || version.manifest().calls.is_some()
        }) {
            reflex.run_log.clear();
            let mut memory = reflex.memory.lock();
            let groups: Vec<String> = memory.keys().map(str::to_owned).collect();
            for group in groups.iter().filter(|group| is_request_key(group)) {
                let entries = without_text(memory.recall(group));
                self.flusher
                    .queue_write(&reflex.name, group, Some(&entries));
                memory.remember(group, entries);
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
