//! The health decider: derives an agent's status, with a reason, from probe results.
//!
//! Pure, with no imports: the time is an argument. Invariants: slow responses and timeouts never
//! count as failures. Stale probes give `Unknown`, never healthy. The reason includes the
//! numbers that determined the status.
//!
//! Reading order: [`probe`] (types), [`judge`] (the decision).

pub mod judge;
pub mod probe;

#[cfg(target_family = "wasm")]
mod component;

pub use judge::judge;
pub use probe::{Limits, Outcome, Probe, Status, Verdict};
