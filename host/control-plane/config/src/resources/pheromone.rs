//! The `Pheromone` resource.

use std::time::UNIX_EPOCH;

use kgents_engine::deciders::pheromone::KINDS;
use kgents_pheromone_store::Declared;
use kgents_types::{Payload, PheromoneDraft};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Label, Metadata, PheromoneError};

/// A signal to agents and reflexes that decays over time, and ends when it is deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(title = "Pheromone")]
pub struct Pheromone {
    /// `kgents.io/v1`
    pub api_version: PheromoneVersion,
    /// `Pheromone`
    pub kind: PheromoneKind,
    /// The resource's name and labels.
    pub metadata: Metadata,
    /// The signal.
    pub spec: PheromoneSpec,
}

/// The version of the Pheromone resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PheromoneVersion {
    /// The only supported value.
    #[serde(rename = "kgents.io/v1")]
    V1,
}

/// The kind of the Pheromone resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PheromoneKind {
    /// The only supported value.
    Pheromone,
}

/// The signal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PheromoneSpec {
    /// The pheromone type.
    #[serde(rename = "type")]
    #[schemars(extend("enum" = KINDS))]
    pub kind: String,
    /// The name that is shown as the pheromone's sender. Default: the resource's name.
    #[serde(default)]
    pub source: Option<Label>,
    /// The agent it is meant for. Default: all agents.
    #[serde(default)]
    pub target: Option<Label>,
    /// When it starts to decay, like `2026-01-01T00:00:00Z`. Default: when the resource was
    /// created, or its file was last changed.
    #[serde(default)]
    pub emitted_at: Option<String>,
    /// The intensity at `emittedAt`, from 0 to 1. Default: 1.
    #[serde(default)]
    #[schemars(range(min = 0.0, max = 1.0))]
    pub initial_intensity: Option<f64>,
    /// The minutes in which the intensity halves. Default: 10.
    #[serde(default)]
    #[schemars(range(min = 0.001))]
    pub half_life_minutes: Option<f64>,
    /// The seconds after which the pheromone ends, whatever its intensity.
    #[serde(default)]
    #[schemars(range(min = 0.001))]
    pub ttl_seconds: Option<f64>,
    /// Any value of at most 64 KiB.
    #[serde(default)]
    pub payload: Option<serde_json::Value>,
}

impl Pheromone {
    /// The pheromone of a resource that was created at `created_ms`.
    ///
    /// # Errors
    /// When `emittedAt` is not a time.
    pub fn declared(self, created_ms: u64) -> Result<Declared, PheromoneError> {
        let spec = self.spec;
        let parse = |text: &str| {
            let since = humantime::parse_rfc3339(text)
                .ok()?
                .duration_since(UNIX_EPOCH);
            u64::try_from(since.ok()?.as_millis()).ok()
        };
        let emitted_at_ms = match &spec.emitted_at {
            Some(text) => parse(text).ok_or_else(|| PheromoneError::EmittedAt(text.clone()))?,
            None => created_ms,
        };
        Ok(Declared {
            source: spec.source.unwrap_or(self.metadata.name).into(),
            emitted_at_ms,
            draft: PheromoneDraft {
                kind: spec.kind,
                intensity: spec.initial_intensity,
                half_life_minutes: spec.half_life_minutes,
                target: spec.target.map(String::from),
                ttl_seconds: spec.ttl_seconds,
                payload: spec.payload.as_ref().map(Payload::of),
            },
        })
    }
}
