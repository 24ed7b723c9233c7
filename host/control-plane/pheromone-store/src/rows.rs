//! The stored pheromones, indexed by type, in both the stored form and the decider's.

use crate::record::PheromoneRecord;
use kgents_engine::deciders::pheromone::Pheromone;
use kgents_ports::audience::Audience;
use kgents_ports::lineage::Lineage;
use kgents_types::Payload;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A stored row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Row {
    #[serde(rename = "type")]
    pub kind: String,
    pub source: String,
    pub emitted_at_ms: u64,
    pub initial_intensity: f64,
    pub half_life_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<Payload>,
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub reflexes: Lineage,
    /// `None` if the mesh emitted it, or an earlier release stored it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// `None` if an earlier release stored it.
    #[serde(default)]
    audience: Option<Audience>,
}

/// The request that emitted a pheromone, by which an erasure finds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The caller's SPIFFE ID.
    pub caller: String,
    /// The pseudonym of the request's data subject.
    pub subject: Option<String>,
}

#[derive(Default)]
pub(super) struct Rows {
    pub next: u64,
    /// Indexed by type, so that a query for one type does not scan the others.
    pub kinds: BTreeMap<String, Kind>,
}

/// The pheromones of one type, oldest first.
#[derive(Default)]
pub(super) struct Kind {
    /// The numbered rows. `signals` holds the same rows, in the same order, in the decider's form.
    pub rows: Vec<(u64, Row)>,
    pub signals: Vec<Pheromone>,
}

impl Rows {
    pub fn len(&self) -> usize {
        self.kinds.values().map(|kind| kind.rows.len()).sum()
    }

    pub fn push(&mut self, number: u64, row: Row) {
        let kind = self.kinds.entry(row.kind.clone()).or_default();
        kind.signals.push(row.signal());
        kind.rows.push((number, row));
    }

    pub fn remove(&mut self, sorted_numbers: &[u64]) {
        if sorted_numbers.is_empty() {
            return;
        }
        self.kinds.retain(|_, kind| {
            let before = kind.rows.len();
            kind.rows
                .retain(|(number, _)| sorted_numbers.binary_search(number).is_err());
            if kind.rows.len() != before {
                kind.signals = kind.rows.iter().map(|(_, row)| row.signal()).collect();
            }
            !kind.rows.is_empty()
        });
    }
}

impl Row {
    pub fn new(signal: &Pheromone, payload: Option<Payload>, reflexes: Lineage) -> Self {
        Self {
            kind: signal.kind.clone(),
            source: signal.source.clone(),
            emitted_at_ms: signal.emitted_at_ms,
            initial_intensity: signal.initial_intensity,
            half_life_ms: signal.half_life_ms,
            target: signal.target.clone(),
            ttl_ms: signal.ttl_ms,
            payload,
            audience: Some(reflexes.audience().clone()),
            reflexes,
            origin: None,
        }
    }

    /// An expired row that takes this one's place, with nothing about its emitter or its target.
    pub fn tombstone(&self) -> Self {
        let signal = Pheromone {
            source: String::new(),
            emitted_at_ms: 0,
            target: None,
            ttl_ms: Some(1),
            ..self.signal()
        };
        Self::new(&signal, None, Lineage::default())
    }

    /// The callers that it steers.
    pub fn audience(&self) -> &Audience {
        static NOBODY: Audience = Audience::NOBODY;
        self.audience.as_ref().unwrap_or(&NOBODY)
    }

    pub fn to_record((number, row): &(u64, Self)) -> PheromoneRecord {
        PheromoneRecord {
            number: *number,
            signal: row.signal(),
        }
    }

    pub fn signal(&self) -> Pheromone {
        Pheromone {
            kind: self.kind.clone(),
            source: self.source.clone(),
            emitted_at_ms: self.emitted_at_ms,
            initial_intensity: self.initial_intensity,
            half_life_ms: self.half_life_ms,
            target: self.target.clone(),
            ttl_ms: self.ttl_ms,
        }
    }
}
