//! The outcomes of calls, and what follows from them. `wit/health` documents every item.

use crate::probe::Verdict;

/// A failure for which the agent is to blame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The connection was refused or broke.
    Unreachable,
    /// No response in time.
    Timeout,
    /// An HTTP status of 500 or above.
    ServerError,
    /// The agent refused the mesh's credentials.
    Credentials,
    /// The protocol's internal error.
    InternalError,
    /// A response that is not valid in the agent's protocol.
    Malformed,
}

/// The outcome of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    /// When the answer arrived, or when the failed call began, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// `None` if the agent answered.
    pub fault: Option<Fault>,
}

/// An agent that routing avoids, if another agent does the same work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ejection {
    /// The index of the one caller that it applies to; `None` for all callers.
    pub caller: Option<u32>,
    /// When the first trial call is due, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    /// The time between trial calls.
    pub pause_ms: u64,
}

/// The result of [`crate::assess`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assessment {
    /// Replaces the verdict of the probes.
    pub verdict: Option<Verdict>,
    /// A sentence for operators, if the agent's calls fail.
    pub failing: Option<String>,
    /// One for all callers, or else one for each caller whose calls keep failing.
    pub ejections: Vec<Ejection>,
}

impl Fault {
    pub(crate) const fn phrase(self) -> &'static str {
        match self {
            Self::Unreachable => "no connection",
            Self::Timeout => "a timeout",
            Self::ServerError => "an HTTP 5xx status",
            Self::Credentials => "a refusal of the mesh's credentials",
            Self::InternalError => "an internal error",
            Self::Malformed => "a malformed answer",
        }
    }
}
