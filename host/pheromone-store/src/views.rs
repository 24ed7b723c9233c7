//! Pheromones as REST shows them.

use super::rows::Row;
use kgents_exchange::lineage::Lineage;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// Pheromones in the air.
#[derive(Serialize, JsonSchema)]
pub struct PheromoneList<'a> {
    /// Strongest first.
    pub pheromones: Vec<ShownPheromone<'a>>,
}

/// A signal between agents, as strong as it is now.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Pheromone")]
pub struct ShownPheromone<'a> {
    /// Its own among the pheromones of this mesh.
    id: String,
    /// METAPHOR, WARNING, … or a registered own type.
    #[serde(rename = "type")]
    kind: &'a str,
    /// Name of who emitted it.
    source: &'a str,
    /// When, as RFC 3339 has it, in UTC.
    emitted_at: String,
    /// Strength when it was emitted, 0.0 to 1.0.
    initial_intensity: f64,
    /// Strength now, 0.0 to 1.0.
    intensity: f64,
    /// Minutes in which it loses half of its strength.
    half_life_minutes: f64,
    /// The agent that it is meant for; null is a broadcast.
    target: Option<&'a str>,
    /// What was sent along, if anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Value>,
    /// The reflexes that led to it, oldest first; absent where a caller did.
    #[serde(skip_serializing_if = "Lineage::is_empty")]
    #[schemars(with = "Vec<String>")]
    reflexes: &'a Lineage,
}

impl<'a> ShownPheromone<'a> {
    pub(super) fn new(number: u64, row: &'a Row, intensity: f64) -> Self {
        let payload = row.payload.as_ref();
        Self {
            id: number.to_string(),
            kind: &row.kind,
            source: &row.source,
            emitted_at: kgents_audit::timestamp(row.emitted_at_ms),
            initial_intensity: row.initial_intensity,
            intensity,
            half_life_minutes: row.half_life_ms as f64 / 60_000.0,
            target: row.target.as_deref(),
            payload: payload
                .map(|json| serde_json::from_slice(json.as_bytes()).unwrap_or_default()),
            reflexes: &row.reflexes,
        }
    }
}
