//! Turns the refusals of a loop limit into one anomaly for each request.

use std::collections::HashMap;

use jiff::civil::Date;
use kgents_types::audit::Reason;
use kgents_types::{FailureKind, is_label};
use serde::{Deserialize, Serialize};

use crate::anomalies::{Anomaly, NAMED_MAX, entry};
use crate::trails::Row;

/// The anomalies, by request.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Loops(HashMap<String, Anomaly>);

impl Loops {
    /// Adds an event. Returns the anomaly if the event is its request's first such refusal.
    pub fn add(&mut self, row: &Row<'_>, day: Date) -> Option<&Anomaly> {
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
        let anomaly = entry(&mut self.0, key.as_deref().unwrap_or(request), || Anomaly {
            date: day.to_string(),
            kind: "loop".to_owned(),
            caller: row.origin().to_owned(),
            target: Some(row.event.spec.action.target.to_string()),
            count: 0,
            text: format!(
                "a request of {} reached a loop limit; see `kgents audit tree {request}`",
                row.original_caller().0
            ),
            events: Vec::new(),
            request: Some(request.to_owned()),
        });
        anomaly.count += 1;
        if anomaly.events.len() < NAMED_MAX {
            anomaly.events.push(event.to_string());
        }
        (anomaly.count == 1).then_some(&*anomaly)
    }

    /// Drops the requests whose first refusal was before `day`.
    pub fn forget_before(&mut self, day: Date) {
        let day = day.to_string();
        self.0.retain(|_, anomaly| anomaly.date >= day);
    }

    /// Returns the anomalies, unordered.
    pub fn finish(self) -> impl Iterator<Item = Anomaly> {
        self.0.into_values()
    }
}

#[cfg(test)]
mod tests {
    use kgents_audit::AgentAuditEvent;
    use kgents_audit::calls::Calls;
    use serde_json::json;

    use super::*;

    /// Adds a refusal. Returns the request that its anomaly names, if that is new.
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
        loops.add(&row, Date::ZERO)?.request.clone()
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
        let largest = loops.finish().max_by_key(|anomaly| anomaly.count).unwrap();
        assert_eq!((largest.count, largest.caller.as_str()), (3, "ada"));
    }

    #[test]
    fn a_request_that_is_no_event_name_does_not_reach_the_command() {
        let named = refuse(&mut Loops::default(), "a; reboot", "LOOP_DETECTED");
        assert_eq!(named.as_deref(), Some("refusal"));
    }
}
