//! The health decider's response to an agent's 429. It always runs in this process.

use super::Health;
use super::bindings::health::exports::kgents::health::backoff::Guest;
use crate::error::Error;

/// Source: `backoff` in `wit/health`.
const SCARCE_SECONDS_MAX: u32 = 3600;

impl Health {
    /// Returns, for the `Retry-After` of each 429 in order, how many seconds its agent is scarce.
    pub fn scarce_seconds(&self, retry_after: &[Option<u32>]) -> Result<Vec<u32>, Error> {
        let all = self
            .slot
            .call(|guest: &Guest, store| guest.call_scarce_seconds(store, retry_after))?;
        if all.len() != retry_after.len() || all.iter().any(|one| *one > SCARCE_SECONDS_MAX) {
            return Err(Error::Contract {
                decider: "health".to_owned(),
                detail: format!("each 429 needs one duration of at most {SCARCE_SECONDS_MAX} s"),
            });
        }
        Ok(all)
    }
}
