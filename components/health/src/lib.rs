//! The health decider: derives an agent's status, with a reason, from probe results.
//!
//! Pure, with no imports: the time is an argument. Invariants: a slow agent is never marked
//! failed; only missing responses that are its own fault count. Stale probes give `Unknown`,
//! never healthy. The reason includes the deciding numbers.
//!
//! Reading order: [`probe`] (types), [`judge`] (the decision).

pub mod judge;
pub mod probe;

#[cfg(target_family = "wasm")]
mod component;

pub use judge::judge;
pub use probe::{Limits, Outcome, Probe, Status, Verdict};
