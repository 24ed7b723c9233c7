//! The record that precedes an interaction, and the event that stands for it after a crash.

use kgents_types::audit::{ActionType, Method, Reason};
use kgents_types::caller::recorded_name;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use smol_str::SmolStr;

use crate::event::{
    Action, Agent, AgentAuditEvent, Chain, Decision, DecisionOutcome, Processing, Spec, Trace,
    timestamp,
};

/// Announces an interaction. If no outcome follows, the log reports it as `unknown`. A later intent
/// of the same event replaces this one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Intent {
    /// The name that the event will have.
    pub event: SmolStr,
    /// When it began, in milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    /// The caller's SPIFFE id.
    pub svid: SmolStr,
    /// The operation, as in `spec.action.type`.
    pub action: ActionType,
    /// The agent or thing acted upon.
    pub target: SmolStr,
    /// Its trace. Earlier releases record only a trace that the caller named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<SmolStr>,
    /// Absent in the records of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<IntentDetails>>,
    /// Opaque state that must survive a crash from here on, such as the reserved budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub carried: Option<Box<RawValue>>,
}

/// The fields of an event by which a search finds its call. Each has the name that it has there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntentDetails {
    /// The protocol method.
    pub method: Method,
    /// The keyed hash of the input.
    pub input_hash: SmolStr,
    /// The MCP tool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The approval that the call uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
    /// The task that the call continues, or that its stream has announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The pseudonym of the data subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The id of the caller's API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// The caller's cluster, if it is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<SmolStr>,
    /// The calls that led to this one. It has no long list of groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain: Option<Box<Chain>>,
}

impl Intent {
    /// The event that shows the call if a crash has cut it off. The log does not store it, since
    /// a standby or a lost sidecar may still deliver the real outcome. `cluster` owns the log.
    #[must_use]
    pub fn interrupted_event(&self, cluster: &str) -> AgentAuditEvent {
        let details = self.details.as_deref().cloned().unwrap_or_default();
        let spec = Spec {
            timestamp: timestamp(self.timestamp_ms),
            agent: Agent {
                name: recorded_name(&self.svid).into(),
                svid: self.svid.clone(),
                cluster: details.cluster.unwrap_or_else(|| cluster.into()),
            },
            action: Action {
                kind: self.action.clone(),
                target: self.target.clone(),
                method: details.method,
                operation: None,
                tool: details.tool,
                prompt: None,
                resource: None,
                skill: None,
                approval: details.approval,
                diff: None,
                input_hash: details.input_hash,
            },
            decision: Decision {
                outcome: DecisionOutcome::Failed,
                policy: SmolStr::default(),
                policies_checked: Vec::new(),
                latency_ms: 0,
                reason: Some(Reason::Interrupted),
                shadow: None,
                audit_required: false,
                fault: None,
                retry_after_seconds: None,
                cause: None,
            },
            routing: None,
            trace: Trace {
                trace_id: self.trace_id.clone().unwrap_or_default(),
                span_id: SmolStr::default(),
            },
            processing: Processing {
                task: details.task,
                subject: details.subject,
                ..Processing::default()
            },
        };
        let mut event = AgentAuditEvent::new(self.event.clone(), spec);
        event.metadata.api_key = details.api_key;
        event.metadata.chain = details.chain;
        event.metadata.recorded_by = self.sidecar();
        // A callee's sidecar proves its caller only in the outcome.
        event.metadata.caller_unverified = event
            .sidecar_identity()
            .is_some_and(|identity| identity != event.spec.agent.name);
        event
    }
}

impl Default for IntentDetails {
    fn default() -> Self {
        Self {
            method: "".into(),
            input_hash: SmolStr::default(),
            tool: None,
            approval: None,
            task: None,
            subject: None,
            api_key: None,
            cluster: None,
            chain: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn event(svid: &str, details: Value, sidecar: Option<&str>) -> AgentAuditEvent {
        let intent = json!({ "event": "evt", "timestamp_ms": 1, "svid": svid, "action": "INVOKE",
            "target": "files", "details": details,
            "carried": sidecar.map(|id| json!({ "sidecar": { "id": id } })) });
        let intent: Intent = serde_json::from_str(&intent.to_string()).unwrap();
        intent.interrupted_event("eu")
    }

    #[test]
    fn an_interrupted_event_has_what_a_search_needs() {
        let ada = json!({ "name": "ada", "svid": "spiffe://m/users/ada", "cluster": "eu" });
        let details = json!({ "method": "tools/call", "input_hash": "h", "tool": "delete",
            "task": "t-1", "chain": { "request": "evt-0", "onBehalfOf": ada } });
        let event = event("spiffe://m/agents/planner", details, None);
        assert_eq!(event.spec.decision.reason, Some(Reason::Interrupted));
        assert_eq!(event.attributed_caller().0, "planner");
        assert_eq!(event.served_user().unwrap().name, "ada");
        assert_eq!(event.spec.action.tool.as_deref(), Some("delete"));
        assert_eq!(event.spec.processing.task.as_deref(), Some("t-1"));
    }

    #[test]
    fn a_sidecar_vouches_only_for_its_own_agent() {
        for (sidecar, caller) in [
            ("planner-0123abcd", "planner"),
            ("files-0123abcd", "(unverified)"),
        ] {
            let event = event("spiffe://m/agents/planner", Value::Null, Some(sidecar));
            assert_eq!(event.attributed_caller().0, caller);
        }
    }
}
