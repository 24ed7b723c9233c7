//! Counts the refusals of a loop limit for each request.

use std::collections::HashMap;

use jiff::civil::Date;
use kgents_engine::deciders::agents::detecting::Activity;
use kgents_types::audit::Reason;
use kgents_types::{FailureKind, is_label};
use serde::{Deserialize, Serialize};

use crate::anomalies::{Count, Tally, entry};
use crate::trails::Row;

/// The refusals of one request.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Refusals {
    /// The day of the first.
    day: Date,
    /// The SPIFFE ID of the request's original caller.
    caller: String,
    name: String,
    target: String,
    request: String,
    tally: Tally,
}

impl Refusals {
    pub fn count(&self) -> Count<'_> {
        Count {
            caller: &self.caller,
            name: &self.name,
            first_allowed: None,
            day: self.day,
            target: Some(&self.target),
            tally: &self.tally,
            activity: Activity::LoopRefusals(self.request.clone()),
        }
    }
}

/// The refusals, by request.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Loops(HashMap<String, Refusals>);

impl Loops {
    /// Adds an event. Returns its request's refusals if it is the first of them.
    pub fn add(&mut self, row: &Row<'_>, day: Date) -> Option<&Refusals> {
        if !row.is_interaction || row.reason()? != Reason::Failure(FailureKind::LoopDetected) {
            return None;
        }
        let event = &row.event.metadata.name;
        // A sidecar writes its own events, and this name becomes part of a command.
        let request = Some(row.request()).filter(|name| is_label(name));
        let request = request.unwrap_or(event);
        // A sidecar can also name another caller's request.
        let is_foreign = self
            .0
            .get(request)
            .is_some_and(|known| known.caller != row.origin());
        let key = is_foreign.then(|| format!("{request} {}", row.origin()));
        let refusals = entry(&mut self.0, key.as_deref().unwrap_or(request), || {
            Refusals {
                day,
                caller: row.origin().to_owned(),
                name: row.original_caller().0.to_owned(),
                target: row.event.spec.action.target.to_string(),
                request: request.to_owned(),
                tally: Tally::default(),
            }
        });
        refusals.tally.add(row, true);
        (refusals.tally.count == 1).then_some(&*refusals)
    }

    /// Drops the requests whose first refusal was before `day`.
    pub fn forget_before(&mut self, day: Date) {
        self.0.retain(|_, refusals| refusals.day >= day);
    }

    /// Returns the count of each request, unordered.
    pub fn counts(&self) -> impl Iterator<Item = Count<'_>> {
        self.0.values().map(Refusals::count)
    }
}

#[cfg(test)]
mod tests {
    use kgents_audit::AgentAuditEvent;
    use kgents_audit::calls::Calls;
    use serde_json::json;

    use super::*;

    /// Adds a refusal. Returns the name of its request, if that is new.
    fn refuse(loops: &mut Loops, request: &str, reason: &str) -> Option<String> {
        let agent = |name| json!({ "name": name, "svid": name, "cluster": "eu" });
        let event: AgentAuditEvent = serde_json::from_value(json!({
            "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent",
            "metadata": { "name": "refusal", "chain": { "request": request, "onBehalfOf": agent("ada") } },
            "spec": {
                "timestamp": "2025-12-01T00:00:00.000Z", "agent": agent("ping"),
                "action": { "type": "INVOKE", "target": "pong", "method": "m", "input_hash": "" },
                "decision": { "outcome": "DENIED", "policy": "p", "policies_checked": [], "latency_ms": 1, "reason": reason },
                "trace": { "trace_id": "0", "span_id": "0" },
            },
        }))
        .unwrap();
        let row = Row::new(&event, ("eu", 0), &mut Calls::default(), |_| false).unwrap();
        Some(loops.add(&row, Date::ZERO)?.request.clone())
    }

    #[test]
    fn each_request_is_one_anomaly_that_counts_its_refusals() {
        let mut loops = Loops::default();
        assert_eq!(refuse(&mut loops, "a", "DENIED"), None);
        let new = ["a", "a", "b", "a"].map(|request| refuse(&mut loops, request, "LOOP_DETECTED"));
        assert_eq!(
            new.each_ref().map(Option::as_deref),
            [Some("a"), None, Some("b"), None]
        );
        let largest = loops
            .counts()
            .max_by_key(|count| count.tally.count)
            .unwrap();
        assert_eq!((largest.tally.count, largest.caller), (3, "ada"));
    }

    #[test]
    fn a_request_that_is_no_event_name_does_not_reach_the_command() {
        let named = refuse(&mut Loops::default(), "a; reboot", "LOOP_DETECTED");
        assert_eq!(named.as_deref(), Some("refusal"));
    }
}
