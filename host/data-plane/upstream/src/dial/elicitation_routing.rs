//! Decides which caller gets an elicitation from a shared MCP server. Over stdio, an
//! elicitation does not identify its call: it may belong to any call that is in flight or was
//! abandoned. A call that ends rules nothing out, since the server may have stopped waiting for
//! the reply.

use kgents_mcp::{Fault, Object, fault};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long an abandoned call may still cause elicitations, since not every server stops it.
const ABANDONED_TTL: Duration = Duration::from_secs(60);

/// A call that may cause an elicitation.
pub(super) struct Call {
    /// The caller's key.
    pub caller: String,
    /// When it began.
    pub at: Instant,
    /// The client's MCP capabilities.
    pub capabilities: Object,
}

/// When each caller last abandoned a call.
#[derive(Default)]
pub(super) struct AbandonedCalls(HashMap<String, Instant>);

impl AbandonedCalls {
    pub fn note(&mut self, caller: &str, now: Instant) {
        self.0.retain(|_, at| now < *at + ABANDONED_TTL);
        self.0.insert(caller.to_owned(), now);
    }

    /// Picks the latest call in flight, provided that all possible calls belong to one caller.
    pub fn recipient<'a, T>(
        &self,
        calls: impl Iterator<Item = (&'a Call, T)> + Clone,
        now: Instant,
    ) -> Option<T> {
        let (latest, recipient) = calls.clone().max_by_key(|(call, _)| call.at)?;
        let abandoned = self.0.iter().filter(|(_, at)| now < **at + ABANDONED_TTL);
        let mut callers = calls.map(|(call, _)| &call.caller);
        let is_same = |caller: &String| *caller == latest.caller;
        (callers.all(is_same) && abandoned.map(|(caller, _)| caller).all(is_same))
            .then_some(recipient)
    }
}

/// The fault for an elicitation that cannot be attributed to one caller.
pub(super) fn ambiguous_caller() -> Fault {
    let message =
        "the mesh cannot tell which caller of this shared server the request is for; try again";
    Fault::new(fault::INTERNAL, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_elicitation_is_routed_only_if_unambiguous() {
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
            let call = |(index, caller): (u64, &&str)| Call {
                caller: (*caller).to_owned(),
                at: after(index),
                capabilities: Object::default(),
            };
            let calls: Vec<Call> = (0..).zip(callers).map(call).collect();
            let recipient = abandoned.recipient(calls.iter().zip(0..), after(seconds));
            assert_eq!(recipient, expected, "{callers:?} after {seconds} s");
        }
    }
}
