//! REST representations of pheromones.

use super::rows::Row;
use kgents_ports::lineage::Lineage;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// Active pheromones.
#[derive(Serialize, JsonSchema)]
pub struct PheromoneList<'a> {
    /// Strongest first.
    pub pheromones: Vec<ShownPheromone<'a>>,
}

/// A decaying signal between agents, with its current intensity.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Pheromone")]
pub struct ShownPheromone<'a> {
    /// Unique within this mesh.
    id: String,
    /// METAPHOR, WARNING, … or a registered custom type.
    #[serde(rename = "type")]
    kind: &'a str,
    /// Name of the emitter.
    source: &'a str,
    /// Emission time (RFC 3339, UTC).
    emitted_at: String,
    /// Intensity at emission, 0.0 to 1.0.
    initial_intensity: f64,
    /// Current intensity, 0.0 to 1.0.
    intensity: f64,
    /// Half-life of the intensity, in minutes.
    half_life_minutes: f64,
    /// The target agent; null for a broadcast.
    target: Option<&'a str>,
    /// The attached payload, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Value>,
    /// The chain of reflexes that caused it, oldest first; absent if a caller emitted it.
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
