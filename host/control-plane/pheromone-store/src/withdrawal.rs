//! Ends a pheromone before it has decayed.

use crate::record::PheromoneRecord;
use crate::rows::Row;
use crate::{ALL, Pheromones};
use kgents_types::{Failure, FailureKind};

/// An active pheromone, with the facts that decide who may withdraw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emission {
    number: u64,
    /// Its type.
    pub kind: String,
    /// The target agent; `None` for a broadcast.
    pub target: Option<String>,
    /// The emitter's SPIFFE ID; `None` if the mesh emitted it, or an earlier release stored it.
    pub caller: Option<String>,
}

impl Pheromones {
    /// Finds an active pheromone by its id.
    ///
    /// # Errors
    /// `Refused` if there is none. `Unavailable` if the decider fails.
    pub fn find(&self, id: &str, now_ms: u64) -> Result<Emission, Failure> {
        let number = id.parse::<u64>().map_err(|_| not_found(id))?;
        let rows = self.rows.read();
        let has_number = |row: &(u64, Row)| row.0 == number;
        let mut kinds = rows.kinds.values();
        let kind = kinds.find(|kind| kind.rows.iter().any(has_number));
        let mut active = self.sense_kind(kind.ok_or_else(|| not_found(id))?, &ALL, now_ms)?;
        let found = active.find(|(row, _)| has_number(row));
        let ((_, row), _) = found.ok_or_else(|| not_found(id))?;
        Ok(Emission {
            number,
            kind: row.kind.clone(),
            target: row.target.clone(),
            caller: row.origin.as_ref().map(|origin| origin.caller.clone()),
        })
    }

    /// Deletes a pheromone. Blocks until the commit is durable.
    ///
    /// # Errors
    /// `Refused` if it has ended meanwhile, or a resource declares it. `Unavailable` if the store fails.
    pub fn withdraw(&self, emission: &Emission, now_ms: u64) -> Result<(), Failure> {
        let number = emission.number;
        let _write_guard = self.emitting.lock();
        if self.declared.lock().iter().any(|row| row.2 == number) {
            let message = format!("pheromone `{number}` is declared by a Pheromone resource");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("delete its file in pheromones/, or its resource in Kubernetes"));
        }
        let row = self.rows.read().kinds.get(&emission.kind).and_then(|kind| {
            let (_, row) = kind.rows.iter().find(|row| row.0 == number)?;
            Some(row.clone()).filter(|row| *row != row.tombstone())
        });
        let row = row.ok_or_else(|| not_found(&number.to_string()))?;
        let mut signal = row.signal();
        // After a restart, ids go on from the last stored row. Without this one, a repeated
        // withdrawal would end another pheromone. A later emission sweeps it away.
        let tombstone = row.tombstone();
        let bytes = serde_json::to_vec(&tombstone).unwrap_or_default();
        self.store
            .put_pheromone(number, &bytes, &[])
            .map_err(|error| {
                tracing::error!(code = error.code(), "cannot delete a pheromone");
                Failure::new(FailureKind::Unavailable, "cannot delete the pheromone")
            })?;
        if let Some(history) = &self.history {
            // A replay keeps a pheromone's last record, so there it ends at the same time.
            signal.ttl_ms = Some(now_ms.saturating_sub(signal.emitted_at_ms).max(1));
            history.record(PheromoneRecord { number, signal });
        }
        let mut rows = self.rows.write();
        rows.remove(&[number]);
        rows.push(number, tombstone);
        // Subscribers watch this counter for changes.
        rows.next = rows.next.saturating_add(1);
        self.changed.notify_one();
        Ok(())
    }
}

fn not_found(id: &str) -> Failure {
    let id = kgents_types::json::clip(id, 64);
    Failure::new(
        FailureKind::Refused,
        format!("no active pheromone has the id `{id}`"),
    )
    .hint("`kgents pheromones list` shows the ids")
}
