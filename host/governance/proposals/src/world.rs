//! The port through which proposals reach their targets.

use futures_util::future::BoxFuture;
use kgents_types::Failure;

use crate::proposal::{Check, Proposal, Risk};
use crate::target::Target;

/// The result of a review.
pub struct Review {
    /// The target's text now.
    pub before: Option<String>,
    /// Its text after the change.
    pub after: Option<String>,
    /// The checks that ran.
    pub checks: Vec<Check>,
    /// The effect of the change.
    pub effect: Effect,
}

/// The effect of a change on the current mesh. The default value requires an approval.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effect {
    /// Whether the change affects no permissions and no other agent's traffic.
    pub is_harmless: bool,
    /// The number of added tests that exercise the change, minus the number of removed tests.
    pub tests: i32,
}

/// A failure of a [`World`], whose implementation defines the type. The proposal's history gets its
/// message and those of its sources.
pub type WorldError = Box<dyn std::error::Error + Send + Sync>;

/// Why a target was not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The target has neither the expected text nor the new text.
    #[error("the target has changed")]
    Changed,
    /// It could not be written, or the result is unknown.
    #[error(transparent)]
    Failed(WorldError),
}

/// The targets, the decider, the audit trail and the clock.
pub trait World: Send + Sync {
    /// Reads the target, and runs the checks.
    fn review<'a>(&'a self, proposal: &'a Proposal) -> BoxFuture<'a, Review>;

    /// Assesses the risk of a reviewed proposal from its effect, the number of changed lines, and
    /// the ages of the other proposals.
    ///
    /// # Errors
    /// When the decider fails.
    fn assess(
        &self,
        proposal: &Proposal,
        effect: Effect,
        lines: u32,
        others_ms: Vec<u64>,
    ) -> Result<Risk, WorldError>;

    /// Replaces the text `from` by `to`. Succeeds if the target has `to` already.
    fn write<'a>(
        &'a self,
        target: &'a Target,
        from: Option<&'a str>,
        to: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), WriteError>>;

    /// Waits until a written change is in force, or has failed.
    fn verify<'a>(&'a self, proposal: &'a Proposal) -> BoxFuture<'a, Result<(), WorldError>>;

    /// Waits until a restored target is in force again, where that can be known.
    fn restored(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Records a step durably, and returns its event's name.
    fn record<'a>(
        &'a self,
        proposal: &'a Proposal,
        by: Option<&'a str>,
    ) -> BoxFuture<'a, Result<String, Failure>>;

    /// Milliseconds since the epoch.
    fn now_ms(&self) -> u64;
}
