//! Whom does a server ask that many callers share? Over standard streams a question does not
//! say which call it is about. But the call that asks cannot end before it is answered, so it
//! is one of those that were under way when the question came and still are.

use kgents_mcp::message::Id;
use kgents_mcp::{Fault, Object, fault};
use std::time::Duration;
use tokio::time::Instant;

/// How long a question waits for the calls of other callers to end.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// How long a call that was given up may still be the one that asks: not every server stops.
pub(super) const LINGERS: Duration = Duration::from_secs(60);

/// A call that may ask.
#[derive(Clone)]
pub(super) struct Call {
    /// Whose it is.
    pub caller: String,
    /// When it began; of one that was given up, when that was.
    pub at: Instant,
}

/// A question that no caller has yet.
pub(super) struct Question {
    pub id: Id,
    pub params: Object,
    /// The calls that were under way when it came and have not been answered, by their ids.
    pub among: Vec<(String, Call)>,
    /// The callers of those that may have asked it and were given up.
    pub gone: Vec<String>,
}

/// What becomes of a question.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Whose<'a> {
    /// It is for the call with this id: one caller is left, and this is its latest.
    Of(&'a str),
    /// Calls of several callers are still under way.
    Open,
    /// It will never be known.
    Nobodys,
}

impl Question {
    pub fn whose(&self) -> Whose<'_> {
        let Some((id, latest)) = self.among.iter().max_by_key(|(_, call)| call.at) else {
            return Whose::Nobodys;
        };
        let is_other = |caller: &String| *caller != latest.caller;
        if self.among.iter().any(|(_, call)| is_other(&call.caller)) {
            Whose::Open
        } else if self.gone.iter().any(is_other) {
            Whose::Nobodys
        } else {
            Whose::Of(id)
        }
    }
}

/// What the server is told of a question that is nobody's.
pub(super) fn unclear() -> Fault {
    let message = "the mesh cannot tell which of this server's callers is asked; try again";
    Fault::new(fault::INTERNAL, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_goes_to_a_caller_only_where_it_can_be_no_others() {
        let cases: [(&[&str], &[&str], Whose<'_>); 6] = [
            (&["ada"], &[], Whose::Of("0")),
            (&["ada", "ada"], &["ada"], Whose::Of("1")),
            (&["ada", "eve"], &[], Whose::Open),
            (&["eve"], &["ada"], Whose::Nobodys),
            (&[], &["ada"], Whose::Nobodys),
            (&[], &[], Whose::Nobodys),
        ];
        let now = Instant::now();
        for (callers, gone, expected) in cases {
            let call = |(place, caller): (u64, &&str)| {
                let (caller, at) = ((*caller).to_owned(), now + Duration::from_secs(place));
                (place.to_string(), Call { caller, at })
            };
            let question = Question {
                id: Id::number(1).unwrap(),
                params: Object::default(),
                among: (0..).zip(callers).map(call).collect(),
                gone: gone.iter().map(|caller| (*caller).to_owned()).collect(),
            };
            assert_eq!(question.whose(), expected, "{callers:?}, {gone:?}");
        }
    }
}
