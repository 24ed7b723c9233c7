//! A pheromone as the decision history stores it.

use kgents_engine::deciders::pheromone::Pheromone;
use kgents_history::Record;
use serde::{Deserialize, Serialize};

/// A pheromone that was emitted, without its payload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PheromoneRecord {
    /// Its number; with the time of its emission no other has it. One that was in the air
    /// when the mesh began is kept again.
    pub number: u64,
    /// As it was stored.
    pub signal: Pheromone,
}

impl Record for PheromoneRecord {
    const KIND: &'static str = "signal/1";
}
