//! Stopped requests and cancelled tasks.
//!
//! Both are names in one table, which the nucleus stores and sends to sidecars, standbys and other
//! clusters. A call has ended if the table has its request, or one of its ancestors.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::{End, Hop, Token};

const CANCELLATION: &str = "cancel-";
/// A stop outlasts every chain of its request: `delegation.max_age` is at most a day.
const STOP_MS: u64 = 25 * 60 * 60 * 1000;
/// Long enough for every process to end the calls below a task. Each sidecar holds the whole table.
const CANCELLATION_MS: u64 = 10 * 60 * 1000;

/// The name under which the call `event` to `agent` is cancelled. It includes the agent, so a sidecar
/// can cancel only what its own agent has begun.
pub fn cancellation_key(agent: &str, event: &str) -> String {
    let digest = Sha256::digest(format!("{agent}\0{event}"));
    format!(
        "{CANCELLATION}{}",
        hex::encode(digest.get(..8).unwrap_or_default())
    )
}

/// Whether a name in the table is that of a cancelled call, and not of a stopped request.
pub fn is_cancellation(name: &str) -> bool {
    name.starts_with(CANCELLATION)
}

/// The time of each stop and cancellation, by name.
#[derive(Default)]
pub(super) struct Stops(pub BTreeMap<String, u64>);

impl Stops {
    /// Why this call must end, if it must.
    pub fn end_of(&self, hop: &Hop) -> Option<End> {
        if self.0.contains_key(hop.request.as_str()) {
            return Some(End::Stopped);
        }
        let is_cancelled = hop.ancestors.iter().any(|key| self.0.contains_key(key));
        is_cancelled.then_some(End::Cancelled)
    }

    /// The stopped request for which a token was issued, by any process.
    pub fn request_of(&self, token: Token) -> Option<&String> {
        self.0.keys().find(|name| token.in_request(name) == token)
    }

    /// The names that are no longer needed.
    pub fn expired(&self, now_ms: u64) -> Vec<String> {
        let expired = self.0.iter().filter(|(name, at_ms)| {
            let lasts_ms = if is_cancellation(name) {
                CANCELLATION_MS
            } else {
                STOP_MS
            };
            now_ms.saturating_sub(**at_ms) > lasts_ms
        });
        expired.map(|(name, _)| name.clone()).collect()
    }
}
