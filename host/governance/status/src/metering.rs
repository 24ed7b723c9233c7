//! Finds the agents that answer messages but never report token usage. Pure.

use std::collections::BTreeMap;

use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_types::audit::{ActionType, Method};

/// Bounds memory. The trail also names agents that were removed long ago.
const AGENTS_MAX: usize = 100_000;

/// For each agent that has answered a message, whether it has ever reported usage.
#[derive(Default)]
pub struct Metering {
    has_reported: BTreeMap<String, bool>,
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
            self.has_reported
                .insert(action.target.to_string(), has_tokens);
        }
    }

    /// The agents that have never reported usage, by name.
    pub fn unmetered(&self) -> impl Iterator<Item = &str> {
        let silent = self.has_reported.iter().filter(|(_, reported)| !**reported);
        silent.map(|(name, _)| name.as_str())
    }
}
