//! Finds the agents that answer messages but never report token usage. Pure.

use std::collections::BTreeMap;

use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_types::audit::{ActionType, Method};

/// Bounds memory. The trail also names agents that were removed long ago.
const AGENTS_MAX: usize = 100_000;
/// The most of them that one party adds. A sidecar can make up any number of targets.
const PARTY_AGENTS_MAX: usize = AGENTS_MAX / 4;

/// For each agent that has answered a message, whether it has ever reported usage.
#[derive(Default)]
pub struct Metering {
    has_reported: BTreeMap<String, bool>,
    /// The number of agents that each party has added.
    added: BTreeMap<String, usize>,
}

impl Metering {
    /// Takes an event of the audit trail.
    pub fn add(&mut self, event: &AgentAuditEvent) {
        let spec = &event.spec;
        let action = &event.spec.action;
        let is_message = action.kind == ActionType::Invoke
            && matches!(
                action.method,
                Method::SendMessage | Method::SendStreamingMessage
            );
        let has_tokens = spec.processing.tokens.is_some();
        let has_answered =
            spec.processing.sent && spec.decision.outcome == DecisionOutcome::Allowed;
        if !(is_message && (has_tokens || has_answered)) {
            return;
        }
        if let Some(has_reported) = self.has_reported.get_mut(action.target.as_str()) {
            *has_reported |= has_tokens;
        } else if self.has_reported.len() < AGENTS_MAX {
            let added = self.added.entry(event.party().to_owned()).or_default();
            if *added < PARTY_AGENTS_MAX {
                *added += 1;
                self.has_reported
                    .insert(action.target.to_string(), has_tokens);
            }
        }
    }

    /// The agents that have never reported usage, by name.
    pub fn unmetered(&self) -> impl Iterator<Item = &str> {
        let silent = self.has_reported.iter().filter(|(_, reported)| !**reported);
        silent.map(|(name, _)| name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn made_up_targets_leave_room_for_the_agents_of_other_callers() {
        let mut event: AgentAuditEvent = serde_json::from_value(json!({
            "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "metadata": { "name": "evt" },
            "spec": {
                "timestamp": "2025-12-01T00:00:00.000Z",
                "agent": { "name": "eve", "svid": "eve", "cluster": "eu" },
                "action": { "type": "INVOKE", "target": "", "method": "SendMessage", "input_hash": "" },
                "decision": { "outcome": "ALLOWED", "policy": "p", "policies_checked": [], "latency_ms": 1 },
                "trace": { "trace_id": "0", "span_id": "0" }, "processing": { "sent": true },
            },
        }))
        .unwrap();
        let mut metering = Metering::default();
        for number in 0..AGENTS_MAX {
            event.spec.action.target = number.to_string().into();
            metering.add(&event);
        }
        event.spec.agent.svid = "ada".into();
        event.spec.action.target = "silent".into();
        metering.add(&event);
        assert!(metering.unmetered().any(|name| name == "silent"));
    }
}
