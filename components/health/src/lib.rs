//! The health decider: derives an agent's status, with a reason, from its probes and calls.
//!
//! Pure, with no imports: the time is an argument. Invariants:
//! - Slow responses never count as failures. Stale probes give `Unknown`, never healthy.
//! - Calls alone never make an agent `Failed`.
//! - Faults that only one caller has seen change nothing for the others.
//! - A reason includes the numbers that determined the status.
//!
//! Reading order: [`probe`] and [`judge`] for probes, [`call`] and [`assess`] for calls.

pub mod assess;
pub mod call;
pub mod judge;
pub mod probe;

#[cfg(target_family = "wasm")]
mod component;

pub use assess::assess;
pub use call::{Assessment, Call, Ejection, Fault};
pub use judge::judge;
pub use probe::{Limits, Outcome, Probe, Status, Verdict};
