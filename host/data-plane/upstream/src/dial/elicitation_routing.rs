//! Decides which caller gets an elicitation from a shared MCP server. Over stdio, an
//! elicitation does not identify its call: it may belong to any call that is in flight or was
//! abandoned. A call that ends rules nothing out, since the server may have stopped waiting for
//! the reply.

use kgents_mcp::{Fault, fault};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a call that was given up may still be the one that asks: not every server stops.
const LINGERS: Duration = Duration::from_secs(60);

/// A call that may ask.
pub(super) struct Call {
    /// Whose it is.
    pub caller: String,
    /// When it began.
    pub at: Instant,
}

/// When each caller last gave up a call.
#[derive(Default)]
pub(super) struct AbandonedCalls(HashMap<String, Instant>);

impl AbandonedCalls {
    pub fn note(&mut self, caller: &str, now: Instant) {
        self.0.retain(|_, at| now < *at + LINGERS);
        self.0.insert(caller.to_owned(), now);
    }

    /// Of the calls under way the latest, if a question can be for nobody but its caller.
    pub fn asker<'a, T>(
        &self,
        calls: impl Iterator<Item = (&'a Call, T)> + Clone,
        now: Instant,
    ) -> Option<T> {
        let (latest, asker) = calls.clone().max_by_key(|(call, _)| call.at)?;
        let gone = self.0.iter().filter(|(_, at)| now < **at + LINGERS);
        let mut callers = calls.map(|(call, _)| &call.caller);
        let is_same = |caller: &String| *caller == latest.caller;
        (callers.all(is_same) && gone.map(|(caller, _)| caller).all(is_same)).then_some(asker)
    }
}

/// What the server is told of a question that is nobody's.
pub(super) fn unclear() -> Fault {
    let message =
        "the mesh cannot tell which caller of this shared server the request is for; try again";
    Fault::new(fault::INTERNAL, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_goes_to_a_caller_only_where_it_can_be_no_others() {
        let began = Instant::now();
        let after = |seconds| began + Duration::from_secs(seconds);
        let mut abandoned = AbandonedCalls::default();
        abandoned.note("ada", began);
        let cases: [(&[&str], u64, Option<u64>); 5] = [
            (&["ada", "ada"], 5, Some(1)),
            (&["ada", "eve"], 60, None),
            (&["eve"], 59, None),
            (&["eve"], 60, Some(0)),
            (&[], 5, None),
        ];
        for (callers, seconds, expected) in cases {
            let call = |(place, caller): (u64, &&str)| Call {
                caller: (*caller).to_owned(),
                at: after(place),
            };
            let calls: Vec<Call> = (0..).zip(callers).map(call).collect();
            let asker = abandoned.asker(calls.iter().zip(0..), after(seconds));
            assert_eq!(asker, expected, "{callers:?} after {seconds} s");
        }
    }
}
