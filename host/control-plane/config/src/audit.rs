//! `audit` in mesh.yaml.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{Age, Span};

/// The audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Audit {
    /// If true, a call's intent is synced to disk before the agent is called, which adds a
    /// second disk sync to each call. If false, a crash may lose the record of a call that was
    /// still in flight.
    pub strict: bool,
    /// How long events are kept, such as `400d`; for ever by default.
    pub retention: Option<Age>,
    /// Where sealed segments are copied to: `s3://BUCKET/PREFIX`. The `AWS_*` variables give the
    /// endpoint and credentials.
    pub archive: Option<String>,
    /// With `retention` or `archive`, a segment is sealed at this age even if it is not full.
    pub seal_after: Span,
    /// The room that the trail has in bytes, at least 1 MiB, if its disk does not say so, as with a
    /// database. Near it, tenants are limited to a share of the rest. Other callers are not.
    #[schemars(range(min = 1_048_576))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// If true, each anomaly emits a WARNING pheromone.
    pub warn_of_anomalies: bool,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            strict: false,
            retention: None,
            archive: None,
            seal_after: Span::of(std::time::Duration::from_secs(24 * 3600)),
            capacity: None,
            warn_of_anomalies: true,
        }
    }
}
