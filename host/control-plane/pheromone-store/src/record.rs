//! A pheromone as the decision history stores it.

use kgents_engine::deciders::pheromone::Pheromone;
use kgents_history::Record;
use serde::{Deserialize, Serialize};

/// A pheromone that was emitted, without its payload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PheromoneRecord {
    /// The row number, unique together with the emission time. A pheromone that is still active
    /// at startup is recorded again.
    pub number: u64,
    /// The stored pheromone.
    pub signal: Pheromone,
}

impl Record for PheromoneRecord {
    const KIND: &'static str = "signal/1";
}
