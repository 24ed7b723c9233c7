//! Pheromones declared by Pheromone resources. They are held in memory only: each decays from the
//! time that its resource states, and ends when the resource is removed.

use crate::Pheromones;
use crate::rows::Row;
use kgents_engine::deciders::pheromone::Pheromone;
use kgents_ports::lineage::Lineage;
use kgents_types::{Failure, PheromoneDraft};

/// A pheromone as a resource declares it.
#[derive(Clone, Debug, PartialEq)]
pub struct Declared {
    /// The emitter name shown to clients.
    pub source: String,
    /// When its decay starts, in milliseconds since the Unix epoch.
    pub emitted_at_ms: u64,
    /// The type, intensity and other fields.
    pub draft: PheromoneDraft,
}

/// The source of Pheromone resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclaredBy {
    /// The mesh folder.
    Folder,
    /// A cluster.
    Kubernetes,
}

impl Pheromones {
    /// Validates a declared pheromone. It needs no remote decider, so a mesh can start without one.
    ///
    /// # Errors
    /// `InvalidParams` lists every invalid field.
    pub fn accept_declared(&self, declared: &Declared) -> Result<Pheromone, Failure> {
        let source = &declared.source;
        let draft = &declared.draft;
        Self::accept_by(&self.decider.local(), source, draft, declared.emitted_at_ms)
    }

    /// Replaces the pheromones declared by one source. Unchanged ones keep their ids.
    ///
    /// # Errors
    /// Returns the error for the first invalid pheromone, and changes nothing.
    pub fn declare(&self, by: DeclaredBy, desired: &[Declared]) -> Result<(), Failure> {
        let _write_guard = self.emitting.lock();
        let mut declared = self.declared.lock();
        let mut new = Vec::new();
        for pheromone in desired {
            if !declared
                .iter()
                .any(|existing| existing.0 == by && existing.1 == *pheromone)
            {
                let signal = self.accept_declared(pheromone)?;
                let payload = pheromone.draft.payload.clone();
                new.push((pheromone, Row::new(&signal, payload, Lineage::default())));
            }
        }
        let removed = declared.extract_if(.., |existing| {
            existing.0 == by && !desired.contains(&existing.1)
        });
        let removed_numbers: Vec<u64> = removed.map(|(_, _, number)| number).collect();
        let mut rows = self.rows.write();
        rows.remove(&removed_numbers);
        for (pheromone, row) in new {
            let number = rows.next;
            rows.next = number.saturating_add(1);
            rows.push(number, row);
            declared.push((by, pheromone.clone(), number));
        }
        Ok(())
    }
}
