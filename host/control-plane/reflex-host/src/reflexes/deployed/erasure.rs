//! Erases request text from reflexes. A rule can transform the text that it stores, so the text
//! cannot be attributed to one person, and all of it is erased. Numbers and times are kept, and so
//! are the rate limits based on them. The hashes of masked values are erased by caller and subject.

use crate::reflexes::Reflexes;
use crate::reflexes::call_rule::is_request_key;
use kgents_engine::reflexes::{Entry, Value};
use kgents_records::store;
use std::collections::BTreeSet;

impl Reflexes {
    /// Forgets the values that rules have masked for the callers whose SPIFFE IDs `is_hers` selects, also
    /// behind agents, and those that only calls about the data subjects with these `pseudonyms` had.
    /// Returns their number. Blocks until the change is durable.
    pub fn erase_masked_values(
        &self,
        is_hers: impl Fn(&str) -> bool,
        pseudonyms: &BTreeSet<String>,
    ) -> Result<usize, store::Error> {
        let count = self.masked_values.forget(|holder, trace| {
            holder.involves(&is_hers) || trace.subject().is_some_and(|own| pseudonyms.contains(own))
        });
        self.masked_values.save().map(|()| count)
    }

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
