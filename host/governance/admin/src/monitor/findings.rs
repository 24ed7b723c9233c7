//! The events that keep an alert firing: anomalies, tool changes and refused joins. Each ends when
//! its cause has gone, or else after a fixed time. Pure.

use std::collections::{BTreeMap, VecDeque};

use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_compliance::Anomaly;
use kgents_types::audit::ActionType;
use smol_str::SmolStr;

const ANOMALY_MS: u64 = 3_600_000;
/// Nobody can permit or remove a caller without an identity, so that alert ends once such requests
/// have stopped for this long.
const UNIDENTIFIED_MS: u64 = 2 * 60 * 1000;
/// How long a refused join raises an alert. Kubernetes restarts a failing container at least this
/// often.
const JOIN_REFUSED_MS: u64 = 6 * 60 * 1000;
const ANOMALIES_MAX: usize = 1000;
/// The target of a refused join that has no token of this mesh, and so names no agent.
const UNNAMED: &str = "mesh";

/// An anomaly, and what its alert depends on.
#[derive(Clone)]
pub(crate) struct Finding {
    pub at_ms: u64,
    pub anomaly: Anomaly,
    /// The agent that it concerns. It ends when that agent is removed.
    pub agent: Option<String>,
    /// The id of the API key that its caller used. It ends when that key is revoked.
    pub api_key: Option<String>,
}

impl Finding {
    pub fn is_tool_change(&self) -> bool {
        self.anomaly.kind == super::tool_changes::KIND
    }
}

#[derive(Default)]
pub(crate) struct Findings {
    /// Oldest first.
    anomalies: VecDeque<Finding>,
    /// When a sidecar was last refused for lack of a valid join token, by its agent.
    refused_joins: BTreeMap<SmolStr, u64>,
    /// When a request without a valid identity was last denied.
    unidentified_ms: u64,
}

impl Findings {
    pub fn add(&mut self, finding: Finding) {
        if self.anomalies.len() == ANOMALIES_MAX {
            self.anomalies.pop_front();
        }
        self.anomalies.push_back(finding);
    }

    /// Takes the next event of the trail. `is_about_tool` tells whether an approval is that of a
    /// changed tool.
    pub fn note(&mut self, event: &AgentAuditEvent, is_about_tool: impl Fn(&str) -> bool) {
        let action = &event.spec.action;
        let target = action.target.as_str();
        // A sidecar must not raise or end an alert with events of its own.
        if event.metadata.recorded_by.is_some() {
            return;
        }
        if event.spec.agent.svid.is_empty()
            && event.spec.decision.outcome == DecisionOutcome::Denied
        {
            self.unidentified_ms = read_timestamp(&event.spec.timestamp).unwrap_or(0);
        }
        match action.kind {
            ActionType::Connect
                if action
                    .operation
                    .as_ref()
                    .is_some_and(|why| why.contains("join")) =>
            {
                let at_ms = read_timestamp(&event.spec.timestamp).unwrap_or(0);
                self.refused_joins.insert(action.target.clone(), at_ms);
            }
            _ if event.spec.decision.outcome != DecisionOutcome::Allowed => {}
            // If another sidecar without a name is still refused, its next attempt is noted.
            ActionType::Join => {
                let joined = target.strip_prefix("sidecar:").unwrap_or(target);
                self.refused_joins
                    .retain(|agent, _| agent != joined && agent != UNNAMED);
            }
            ActionType::Remove => self
                .refused_joins
                .retain(|agent, _| agent != target || agent == UNNAMED),
            ActionType::RevokeKey => self
                .anomalies
                .retain(|one| one.api_key.as_deref() != Some(target)),
            ActionType::RemoveUser => self.anomalies.retain(|one| one.anomaly.caller != target),
            ActionType::Approve if action.approval.as_deref().is_some_and(is_about_tool) => {
                let changed = super::tool_changes::subject(action);
                self.anomalies.retain(|one| {
                    !one.is_tool_change() || one.anomaly.target.as_ref() != Some(&changed)
                });
            }
            _ => {}
        }
    }

    /// Drops what is too old, and the anomalies that no longer stand.
    pub fn expire(&mut self, now_ms: u64, stands: impl Fn(&Anomaly) -> bool) {
        self.anomalies.retain(|one| {
            let quiet_ms = now_ms.saturating_sub(one.at_ms.max(self.unidentified_ms));
            let has_stopped =
                one.anomaly.is_of_unidentified_callers() && quiet_ms >= UNIDENTIFIED_MS;
            now_ms.saturating_sub(one.at_ms) < ANOMALY_MS && !has_stopped && stands(&one.anomaly)
        });
        self.refused_joins
            .retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < JOIN_REFUSED_MS);
    }

    /// The anomalies whose agent, if they have one, is still registered. Newest first.
    pub fn anomalies(&self, is_registered: impl Fn(&str) -> bool) -> Vec<Finding> {
        let newest_first = self.anomalies.iter().rev();
        let standing = newest_first.filter(|one| one.agent.as_deref().is_none_or(&is_registered));
        standing.cloned().collect()
    }

    /// The agents whose sidecars are refused, as far as they are known. `None` if no sidecar is.
    pub fn refused_joins(&self) -> Option<Vec<String>> {
        let agents = self.refused_joins.keys().filter(|agent| *agent != UNNAMED);
        (!self.refused_joins.is_empty()).then(|| agents.map(SmolStr::to_string).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An event at the epoch, from `TYPE TARGET OUTCOME`.
    fn event(summary: &str) -> AgentAuditEvent {
        let words: Vec<&str> = summary.split(' ').collect();
        let spec = json!({
            "timestamp": "1970-01-01T00:00:00.000Z",
            "agent": { "name": "root", "svid": "root", "cluster": "eu" },
            "action": {
                "type": words[0], "target": words[1], "method": "m", "input_hash": "",
                "tool": "pay", "operation": "the join token has expired", "approval": "apr-1",
            },
            "decision": { "outcome": words[2], "policy": "", "policies_checked": [], "latency_ms": 0 },
            "trace": { "trace_id": "", "span_id": "" },
        });
        AgentAuditEvent::new("evt-1", serde_json::from_value(spec).unwrap())
    }

    fn with_change() -> Findings {
        let change = event("TOOL_CHANGE bank ALLOWED");
        let mut findings = Findings::default();
        findings.add(Finding {
            at_ms: 0,
            anomaly: crate::monitor::tool_changes::anomaly_of(&change).unwrap(),
            agent: Some("bank".to_owned()),
            api_key: Some("key-1".to_owned()),
        });
        findings
    }

    #[test]
    fn an_anomaly_ends_with_its_key_its_user_or_the_decision_about_its_tool() {
        for (summary, is_about_tool, left) in [
            ("REVOKE_KEY key-1 ALLOWED", false, 0),
            ("REVOKE_KEY key-1 DENIED", false, 1),
            ("REVOKE_KEY key-2 ALLOWED", false, 1),
            ("REMOVE_USER root ALLOWED", false, 0),
            ("APPROVE bank ALLOWED", true, 0),
            ("APPROVE bank ALLOWED", false, 1),
            ("APPROVE shop ALLOWED", true, 1),
        ] {
            let mut findings = with_change();
            findings.note(&event(summary), |_| is_about_tool);
            assert_eq!(findings.anomalies(|_| true).len(), left, "{summary}");
        }
    }

    #[test]
    fn an_anomaly_ends_with_its_agent_or_after_an_hour_but_not_on_a_sidecars_word() {
        let mut findings = with_change();
        let mut forged = event("REVOKE_KEY key-1 ALLOWED");
        forged.metadata.recorded_by = Some("liar".to_owned());
        findings.note(&forged, |_| true);
        findings.expire(ANOMALY_MS - 1, |_| true);
        assert_eq!(findings.anomalies(|_| true).len(), 1);
        assert!(findings.anomalies(|_| false).is_empty());
        findings.expire(ANOMALY_MS, |_| true);
        assert!(findings.anomalies(|_| true).is_empty());
    }

    #[test]
    fn an_anomaly_of_callers_without_an_identity_ends_when_their_requests_stop() {
        let mut findings = with_change();
        findings.anomalies[0].anomaly.kind = "blocked_caller".to_owned();
        findings.anomalies[0].anomaly.caller = "unknown".to_owned();
        let mut refused = event("INVOKE bank DENIED");
        refused.spec.agent.svid = SmolStr::default();
        refused.spec.timestamp = "1970-01-01T00:01:00.000Z".into();
        findings.note(&refused, |_| false);
        findings.expire(60_000 + UNIDENTIFIED_MS - 1, |_| true);
        assert_eq!(findings.anomalies(|_| true).len(), 1);
        findings.expire(60_000 + UNIDENTIFIED_MS, |_| true);
        assert!(findings.anomalies(|_| true).is_empty());
    }

    #[test]
    fn a_refused_join_names_its_agent_until_that_joins_or_is_removed() {
        let mut findings = Findings::default();
        for (summary, expected) in [
            ("CONNECT mesh DENIED", Some("")),
            ("CONNECT bank DENIED", Some("bank")),
            ("CONNECT shop DENIED", Some("bank shop")),
            ("JOIN sidecar:bank ALLOWED", Some("shop")),
            ("REMOVE shop ALLOWED", None),
        ] {
            findings.note(&event(summary), |_| false);
            let agents = findings.refused_joins().map(|agents| agents.join(" "));
            assert_eq!(agents.as_deref(), expected, "{summary}");
        }
    }
}
