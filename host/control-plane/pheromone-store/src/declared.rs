//! Pheromones that Pheromone resources declare. They are kept in memory only: each is derived
//! from its resource, decays from the time that it names, and ends when it is removed.

use crate::Pheromones;
use crate::rows::Row;
use kgents_exchange::lineage::Lineage;
use kgents_types::{Failure, PheromoneDraft};

/// A pheromone as a resource declares it.
#[derive(Clone, Debug, PartialEq)]
pub struct Declared {
    /// The emitter that is shown.
    pub source: String,
    /// When its decay starts, in milliseconds since the Unix epoch.
    pub emitted_at_ms: u64,
    /// The rest.
    pub draft: PheromoneDraft,
}

/// Where resources come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclaredBy {
    /// The mesh folder.
    Folder,
    /// A cluster.
    Kubernetes,
}

impl Pheromones {
    /// Replaces the pheromones from one place; unchanged ones keep their ids.
    ///
    /// # Errors
    /// The first that is invalid; nothing is changed then.
    pub fn declare(&self, by: DeclaredBy, wanted: &[Declared]) -> Result<(), Failure> {
        let _one_at_a_time = self.emitting.lock();
        let mut declared = self.declared.lock();
        let mut new = Vec::new();
        for one in wanted {
            if !declared
                .iter()
                .any(|known| known.0 == by && known.1 == *one)
            {
                let signal = self.accept(&one.source, &one.draft, one.emitted_at_ms)?;
                let payload = one.draft.payload.clone();
                new.push((one, Row::new(&signal, payload, Lineage::default())));
            }
        }
        let removed = declared.extract_if(.., |known| known.0 == by && !wanted.contains(&known.1));
        let gone: Vec<u64> = removed.map(|(_, _, number)| number).collect();
        let mut rows = self.rows.write();
        rows.remove(&gone);
        for (one, row) in new {
            let number = rows.next;
            rows.next = number.saturating_add(1);
            rows.push(number, row);
            declared.push((by, one.clone(), number));
        }
        Ok(())
    }
}
