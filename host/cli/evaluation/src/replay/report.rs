//! The report of a routing replay.

use serde::Serialize;

/// The outcome of routing a question.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteOutcome {
    /// The agent that answers, if any.
    pub agent: Option<String>,
    /// The stage that decided.
    pub method: String,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
}

/// Why the outcome of a question cannot be determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Undetermined {
    /// Its text is needed, and was not stored.
    Words,
    /// Its text was erased.
    Forgotten,
    /// It is a repeat, and the original record was deleted or never written.
    Absent,
    /// Access to the candidate fallback depends on policies that are no longer available.
    Fallback,
    /// An agent in its evidence no longer exists, so policies cannot be evaluated for it.
    Unknown,
    /// It already routes differently under the current settings.
    Drifted,
}

impl Undetermined {
    /// Explains the cause to the user.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Words => {
                "their text is needed to route them again, and is not stored (`history.text` in \
                 mesh.yaml)"
            }
            Self::Forgotten => "their callers' text was erased",
            Self::Absent => "their original decision is no longer in history",
            Self::Fallback => {
                "the policies of that time are unavailable, so it is unknown whether their \
                 callers could be routed to the fallback"
            }
            Self::Unknown => "they could have been routed to an agent that no longer exists",
            Self::Drifted => {
                "they are already routed differently, because cards or training examples have \
                 changed"
            }
        }
    }
}

/// The questions that would move from one agent to another.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    /// The agent that answered; null if none did.
    pub was: Option<String>,
    /// The agent that would answer; null if none would.
    pub would_be: Option<String>,
    /// The number of questions.
    pub count: u64,
    /// The audit event of one of them.
    pub event: String,
    /// That question's recorded confidence, 0 to 1.
    pub confidence: f64,
    /// Its confidence under the candidate settings.
    pub would_be_confidence: f64,
    /// The stage that would decide it.
    pub method: String,
}

/// The questions that are undetermined for one reason.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Open {
    /// The reason.
    pub why: Undetermined,
    /// The number of questions.
    pub count: u64,
    /// The audit event of one of them.
    pub event: String,
}

/// The result of a routing replay.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Replay {
    /// Start of the period, RFC 3339.
    pub since: String,
    /// Questions in the period.
    pub questions: u64,
    /// Questions whose outcome could be determined.
    pub replayed: u64,
    /// Questions whose agent would change.
    pub differ: u64,
    /// The changes, most frequent first.
    pub differences: Vec<Difference>,
    /// The undetermined questions, by reason.
    pub untold: Vec<Open>,
    /// Questions that the history dropped under load.
    pub left_out: u64,
    /// Lines of history that cannot be read.
    pub damaged: u64,
    /// Time of the oldest history record, RFC 3339; null if the history is empty.
    pub begins: Option<String>,
}
