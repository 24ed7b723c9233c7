//! The health decider's choice among model providers. It always runs in this process.

use super::Health;
use super::bindings::health::exports::kgents::health::failover::Guest;
use super::health::{Attempt, Choice, History, Target};
use crate::error::Error;

impl Health {
    /// Turns a provider's attempts into the calls that count for one model, for [`Self::assess`].
    pub fn weigh(&self, attempts: &[Attempt], model: u64) -> Result<Vec<History>, Error> {
        self.slot
            .call(|guest: &Guest, store| guest.call_weigh(store, attempts, model))
    }

    /// Chooses the target that a caller tries next. The index is not checked.
    pub fn choose(&self, targets: &[Target], caller: u64, now_ms: u64) -> Result<Choice, Error> {
        self.slot
            .call(|guest: &Guest, store| guest.call_choose(store, targets, caller, now_ms))
    }
}
