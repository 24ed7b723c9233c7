//! Turns `TOOL_CHANGE` events into anomalies, and into the text of an alert.

use kgents_audit::{Action, AgentAuditEvent};
use kgents_compliance::Anomaly;
use kgents_types::audit::ActionType;
use kgents_types::json::escape_invisible;

/// The kind of these anomalies.
pub(crate) const KIND: &str = "tool_change";

/// `SERVER/TOOL`, or the server alone for its instructions.
pub(crate) fn subject(action: &Action) -> String {
    match &action.tool {
        Some(tool) => format!("{}/{tool}", action.target),
        None => action.target.to_string(),
    }
}

/// Returns the anomaly if the event is the nucleus's record of a changed tool.
pub(crate) fn anomaly_of(event: &AgentAuditEvent) -> Option<Anomaly> {
    let spec = &event.spec;
    let action = &event.spec.action;
    if action.kind != ActionType::ToolChange || event.metadata.recorded_by.is_some() {
        return None;
    }
    let server = &action.target;
    let changed = subject(action);
    let text = format!(
        "`{changed}` {}; the diff is in its TOOL_CHANGE event: kgents audit search --target {server} --output json",
        action.operation.as_deref().unwrap_or_default()
    );
    Some(Anomaly {
        date: spec.timestamp.chars().take("YYYY-MM-DD".len()).collect(),
        kind: KIND.to_owned(),
        caller: spec.agent.svid.to_string(),
        target: Some(changed),
        count: 1,
        text: escape_invisible(&text),
        events: vec![event.metadata.name.to_string()],
        request: None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(kind: &str, outcome: &str) -> AgentAuditEvent {
        let spec = json!({
            "timestamp": "2025-12-11T14:30:52.123Z",
            "agent": { "name": "ada", "svid": "spiffe://acme/users/ada", "cluster": "eu" },
            "action": {
                "type": kind, "target": "bank", "method": "Mcp", "input_hash": "",
                "tool": "pay\u{202e}", "operation": "changed description", "approval": "apr-1",
            },
            "decision": { "outcome": outcome, "policy": "", "policies_checked": [], "latency_ms": 0 },
            "trace": { "trace_id": "", "span_id": "" },
        });
        AgentAuditEvent::new("evt-1", serde_json::from_value(spec).unwrap())
    }

    #[test]
    fn a_tool_change_is_an_anomaly_unless_a_sidecar_reports_it() {
        let mut change = event("TOOL_CHANGE", "ALLOWED");
        let text = anomaly_of(&change).unwrap().text;
        assert!(
            text.starts_with(r"`bank/pay\u202e` changed description;"),
            "{text}"
        );
        change.metadata.recorded_by = Some("sidecar".to_owned());
        assert_eq!(anomaly_of(&change), None);
        assert_eq!(anomaly_of(&event("INVOKE", "ALLOWED")), None);
    }
}
