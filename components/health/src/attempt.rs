//! The calls of model providers, and the choice among them. `wit/health` documents every item.

use crate::call::{Call, Ejection, Fault};

/// The state of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// No token has arrived yet.
    Waiting,
    /// A token has arrived.
    Answered,
    /// The caller left before the first token.
    Abandoned,
    /// The request was not sent, because no connection could be made.
    NoConnection,
    /// The HTTP status 429.
    RateLimited,
    /// The provider failed the call.
    Failed(Fault),
}

/// One call of a provider. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt {
    /// An opaque id of the original caller.
    pub caller: u64,
    /// An opaque id of the model.
    pub model: u64,
    /// When it began.
    pub began_ms: u64,
    /// When it reached its state. The current time while it waits.
    pub ended_ms: u64,
    /// Its state.
    pub progress: Progress,
    /// The pause that the provider's error asked for.
    pub retry_after_ms: Option<u64>,
}

/// The calls of one caller, for [`crate::assess`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// The caller's id.
    pub caller: u64,
    /// In the order in which they ended.
    pub calls: Vec<Call>,
}

/// A model at one provider.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    /// The model's id.
    pub model: u64,
    /// The provider's attempts, of all models.
    pub attempts: Vec<Attempt>,
    /// The ejection that applies to the caller.
    pub ejection: Option<Ejection>,
}

/// The result of [`crate::choose`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Choice {
    /// The index of the target.
    pub index: u32,
    /// Whether this is a trial call.
    pub is_trial: bool,
}

impl Attempt {
    pub(crate) const fn took_ms(&self) -> u64 {
        self.ended_ms.saturating_sub(self.began_ms)
    }

    /// The fault that it is, if it counts. `None` for an answer.
    pub(crate) const fn fault(&self) -> Option<Fault> {
        match self.progress {
            Progress::Answered => None,
            Progress::Waiting | Progress::Abandoned => Some(Fault::Timeout),
            Progress::NoConnection => Some(Fault::Unreachable),
            Progress::RateLimited => Some(Fault::ServerError),
            Progress::Failed(fault) => Some(fault),
        }
    }
}
