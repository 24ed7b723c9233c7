//! The report of a routing replay.

use serde::Serialize;

/// Where a question is led.
#[derive(Clone, Debug, PartialEq)]
pub struct Led {
    /// To whom; none: to nobody.
    pub agent: Option<String>,
    /// The rung that decided.
    pub method: String,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
}

/// Why nobody can tell what would have become of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Untold {
    /// Its words would have to be weighed again, and were not kept.
    Words,
    /// The key of its words was destroyed.
    Forgotten,
    /// It happened again, and what decided it the first time is not there: dropped, or
    /// there was no time to gather it.
    Absent,
    /// Whether the caller may be led to the fallback that is tried: the policies of
    /// then are not at hand.
    Fallback,
    /// An agent of then is unknown, so policies cannot judge it.
    Unknown,
    /// Its words are decided otherwise by now, whatever is tried.
    Drifted,
}

impl Untold {
    /// For people: why, and what would help.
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

/// Questions that would have gone elsewhere, from one agent to one other.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    /// Who took them; null: nobody.
    pub was: Option<String>,
    /// Who would have; null: nobody.
    pub would_be: Option<String>,
    /// How many.
    pub count: u64,
    /// The audit event of one of them.
    pub event: String,
    /// How sure that one was, 0 to 1.
    pub confidence: f64,
    /// How sure it would have been.
    pub would_be_confidence: f64,
    /// The rung that would have decided it.
    pub method: String,
}

/// Questions of which nobody can tell, for one reason.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Open {
    /// Why.
    pub why: Untold,
    /// How many.
    pub count: u64,
    /// The audit event of one of them.
    pub event: String,
}

/// What came of it all.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Replay {
    /// From when on, RFC 3339.
    pub since: String,
    /// Questions of that time.
    pub questions: u64,
    /// Those of which can be told what would have become.
    pub replayed: u64,
    /// Those that would have gone elsewhere.
    pub differ: u64,
    /// Where to; most first.
    pub differences: Vec<Difference>,
    /// The rest.
    pub untold: Vec<Open>,
    /// Questions that were left out of history when too much happened at once.
    pub left_out: u64,
    /// Lines of history that cannot be read.
    pub damaged: u64,
    /// The oldest moment that history reaches back to, RFC 3339; null: it is empty.
    pub begins: Option<String>,
}
