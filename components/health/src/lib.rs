//! The health decider: derives an agent's status, with a reason, from its probes and calls,
//! and chooses among the providers of a model.
//!
//! Pure, with no imports: the time is an argument. Invariants:
//! - Slow responses never count as failures. Stale probes give `Unknown`, never healthy.
//! - Calls alone never make an agent `Failed`.
//! - Faults that only one caller has seen change nothing for the others.
//! - Only [`assess`] ejects, so agents and model providers follow one rule.
//! - A reason includes the numbers that determined the status.
//!
//! Reading order: [`probe`] and [`judge`] for probes, [`call`] and [`assess`] for calls,
//! [`attempt`], [`weigh`] and [`choose`] for model providers, and [`backoff`] for a 429.

pub mod assess;
pub mod attempt;
pub mod backoff;
pub mod call;
pub mod choose;
pub mod judge;
pub mod probe;
pub mod weigh;

#[cfg(target_family = "wasm")]
mod component;

pub use assess::assess;
pub use attempt::{Attempt, Choice, History, Progress, Target};
pub use call::{Assessment, Call, Ejection, Fault};
pub use choose::choose;
pub use judge::judge;
pub use probe::{Limits, Outcome, Probe, Status, Verdict};
pub use weigh::weigh;
