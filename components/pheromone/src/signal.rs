//! Pheromone types: stored, draft and query result.

/// The built-in kinds. Other kinds must be registered.
pub const KINDS: [&str; 12] = [
    "METAPHOR",
    "WARNING",
    "MEMORY",
    "NARRATIVE",
    "OPPORTUNITY",
    "SCARCITY",
    "CAPABILITY",
    "STATE",
    "TEST",
    "INTENT",
    DREAM,
    "CHAOS",
];

/// The kind whose half-life is doubled when it is accepted.
pub const DREAM: &str = "DREAM";

/// A stored, immutable pheromone.
#[derive(Debug, Clone, PartialEq)]
pub struct Pheromone {
    /// One of [`KINDS`] or a registered custom kind, upper case.
    pub kind: String,
    /// SPIFFE path or name of the emitter.
    pub source: String,
    /// Milliseconds since the Unix epoch.
    pub emitted_at_ms: u64,
    /// 0.0 to 1.0.
    pub initial_intensity: f64,
    /// Milliseconds until the intensity has halved; above 0.
    pub half_life_ms: u64,
    /// The recipient agent; `None` is a broadcast.
    pub target: Option<String>,
    /// Milliseconds until it expires, regardless of intensity.
    pub ttl_ms: Option<u64>,
}

/// A request to emit a pheromone. Absent values get the defaults.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Draft {
    /// JSON `type`: one of [`KINDS`] or a registered custom kind, upper case.
    pub kind: String,
    /// JSON `source`: SPIFFE ID, SPIFFE path or name.
    pub source: String,
    /// JSON `intensity`: 0.0 to 1.0; default [`crate::accept::INTENSITY`].
    pub initial_intensity: Option<f64>,
    /// JSON `halfLifeMinutes`: above 0; default
    /// [`crate::accept::HALF_LIFE_MINUTES`].
    pub half_life_minutes: Option<f64>,
    /// JSON `target`: the recipient agent; absent is a broadcast.
    pub target: Option<String>,
    /// JSON `ttlSeconds`: above 0; absent is no limit.
    pub ttl_seconds: Option<f64>,
}

/// Why a draft is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The field as written in JSON, for example `halfLifeMinutes`.
    pub field: &'static str,
    /// The error, and how to fix it.
    pub message: String,
}

/// Criteria for selecting pheromones.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Filter {
    /// Only this kind, exactly as stored.
    pub kind: Option<String>,
    /// Only pheromones addressed to this agent, and broadcasts.
    pub target: Option<String>,
    /// Minimum current intensity, 0.0 to 1.0. NaN matches nothing.
    pub min_intensity: f64,
    /// At most this many; 0 means no limit.
    pub limit: u32,
}

/// A pheromone that matched a filter.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sensed {
    /// Index into the input list.
    pub index: u32,
    /// Current intensity, 0.01 to 1.0.
    pub intensity: f64,
}
