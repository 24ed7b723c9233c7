//! The permits of a shared rate limit that the nucleus grants to a sidecar.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The nucleus's answer to a request for permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitGrant {
    /// How many requests may pass.
    pub permits: u32,
    /// If the bucket ran empty: the time until it has another permit.
    pub wait: Duration,
}
