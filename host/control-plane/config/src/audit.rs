//! `audit` in mesh.yaml.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{Age, Span};

/// The audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Audit {
    /// If true, a sidecar also waits until the nucleus has each record, so that a lost pod loses
    /// none. Sidecars' calls then fail while the nucleus is down. Every process always writes a call
    /// to its own disk before it makes the call.
    pub strict: bool,
    /// How long events are kept, such as `400d`; for ever by default.
    pub retention: Option<Age>,
    /// A bucket to which the mesh copies each finished segment (file) of the audit log:
    /// `s3://BUCKET/PREFIX`. The `AWS_*` variables give the endpoint and credentials.
    pub archive: Option<String>,
    /// With `retention` or `archive`, the mesh finishes a segment of the audit log at this age,
    /// even if the segment is not full.
    pub seal_after: Span,
    /// If true, the mesh compresses finished segments. The default is true, except with PostgreSQL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compress: Option<bool>,
    /// The space for the audit log in bytes, at least 1 MiB. Set it where the mesh cannot measure
    /// the disk, as with PostgreSQL. When the space is nearly used up, each Kubernetes tenant is
    /// limited to a share of the rest. Other callers are not limited.
    #[schemars(range(min = 1_048_576))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// If true, the mesh emits a WARNING pheromone for each anomaly (unusual access) that it finds
    /// in the audit log.
    pub warn_of_anomalies: bool,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            strict: false,
            retention: None,
            archive: None,
            seal_after: Span::of(std::time::Duration::from_secs(24 * 3600)),
            compress: None,
            capacity: None,
            warn_of_anomalies: true,
        }
    }
}
