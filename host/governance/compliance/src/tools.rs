//! Counts the calls of each MCP tool, and the approvals of calls.

use std::collections::{BTreeMap, HashMap};

use jiff::civil::Date;
use kgents_audit::DecisionOutcome;
use kgents_types::AdminOperation;
use kgents_types::audit::{ActionType, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::anomalies::entry;
use crate::period::Period;
use crate::trails::Row;

/// The most tools that one party adds to the list. A caller can make up any number of names.
const TOOLS_MAX: usize = 1000;
/// The list has room for the tools of this many such parties.
const SHARES: usize = 4;
/// The first report version with shares. Earlier ones list `TOOLS_MAX` tools in all.
const SHARES_SINCE: u32 = 7;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CallCounts {
    /// All calls, including the denied and the failed.
    pub calls: u64,
    pub denials: u64,
    pub failures: u64,
}

impl CallCounts {
    fn add(&mut self, row: &Row<'_>) {
        self.calls += 1;
        self.denials += u64::from(row.is_denial());
        self.failures += u64::from(row.event.spec.decision.outcome == DecisionOutcome::Failed);
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ToolCounts")]
pub(crate) struct Tools {
    pub total: CallCounts,
    /// Sorted by agent and tool. A list, because the keys of a report become unescaped CSV cells.
    pub by_tool: Vec<ToolCalls>,
    /// The calls of the tools beyond `TOOLS_MAX`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlisted: Option<CallCounts>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ToolCalls {
    pub agent: String,
    pub tool: String,
    #[serde(flatten)]
    pub counts: CallCounts,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ToolCounter {
    total: CallCounts,
    /// By agent and tool.
    #[serde(with = "kgents_audit::pairs")]
    by_tool: BTreeMap<(String, String), CallCounts>,
    unlisted: Option<CallCounts>,
    /// The number of tools that each party has added.
    added: HashMap<String, usize>,
}

impl ToolCounter {
    /// Counts an event of the period, if it is a tool call.
    pub fn add(&mut self, row: &Row<'_>, version: u32) {
        let action = &row.event.spec.action;
        let is_call = row.is_interaction && action.kind == ActionType::Invoke;
        let Some(tool) = action.tool.as_ref().filter(|_| is_call) else {
            return;
        };
        self.total.add(row);
        let key = (action.target.to_string(), tool.clone());
        let party = (version >= SHARES_SINCE).then(|| row.event.party());
        if self.by_tool.contains_key(&key) || self.take_room(party.unwrap_or_default()) {
            self.by_tool.entry(key).or_default().add(row);
        } else {
            self.unlisted.get_or_insert_default().add(row);
        }
    }

    fn take_room(&mut self, party: &str) -> bool {
        if self.by_tool.len() >= SHARES * TOOLS_MAX {
            return false;
        }
        let added = entry(&mut self.added, party, || 0);
        *added += 1;
        *added <= TOOLS_MAX
    }

    /// Returns `None` if no event named a tool.
    pub fn finish(self) -> Option<Tools> {
        let by_tool: Vec<ToolCalls> = self
            .by_tool
            .into_iter()
            .map(|((agent, tool), counts)| ToolCalls {
                agent,
                tool,
                counts,
            })
            .collect();
        (!by_tool.is_empty()).then_some(Tools {
            total: self.total,
            by_tool,
            unlisted: self.unlisted,
        })
    }
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ApprovalCounts {
    pub requested: u64,
    pub approved: u64,
    /// Denied by a reviewer, rather than withdrawn by the caller.
    pub denied: u64,
}

/// Joins the events of each approval. A wait is recorded when it ends, so it can follow its decision.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ApprovalTracker {
    /// By approval id: the day of its first call, and the caller with the original caller.
    requests: HashMap<String, (Date, [String; 2])>,
    decisions: Vec<Decision>,
}

#[derive(Serialize, Deserialize)]
struct Decision {
    approval: String,
    day: Date,
    by: String,
    is_approved: bool,
}

impl ApprovalTracker {
    /// Adds an event of any day.
    pub fn add(&mut self, row: &Row<'_>, day: Date) {
        let spec = &row.event.spec;
        // Only a nucleus keeps approvals.
        let (Some(id), None) = (&spec.action.approval, &row.event.metadata.recorded_by) else {
            return;
        };
        match spec.action.kind {
            // A call that cannot wait requests its approval in a denied `INVOKE`.
            ActionType::HoldCall | ActionType::Invoke => {
                let (first, _) = self
                    .requests
                    .entry(id.clone())
                    .or_insert_with(|| (day, [row.caller(), row.origin()].map(str::to_owned)));
                *first = day.min(*first);
            }
            ActionType::Approve if spec.decision.outcome == DecisionOutcome::Allowed => {
                self.decisions.push(Decision {
                    approval: id.clone(),
                    day,
                    by: row.caller().to_owned(),
                    is_approved: spec.action.method == Method::Admin(AdminOperation::GrantApproval),
                });
            }
            _ => {}
        }
    }

    /// Returns `None` if the period has no request and no decision.
    pub fn finish(&self, period: &Period) -> Option<ApprovalCounts> {
        let requested = self.requests.values().filter(|(day, _)| period.has(*day));
        let mut counts = ApprovalCounts {
            requested: requested.count() as u64,
            ..ApprovalCounts::default()
        };
        for decision in self
            .decisions
            .iter()
            .filter(|decision| period.has(decision.day))
        {
            if let Some((_, callers)) = self.requests.get(&decision.approval) {
                counts.approved += u64::from(decision.is_approved);
                counts.denied +=
                    u64::from(!decision.is_approved && !callers.contains(&decision.by));
            }
        }
        (counts != ApprovalCounts::default()).then_some(counts)
    }
}

#[cfg(test)]
mod tests {
    use kgents_audit::AgentAuditEvent;
    use kgents_audit::calls::Calls;
    use serde_json::{Value, json};

    use super::*;

    /// An event about `bank/refund`, from `CALLER TYPE METHOD OUTCOME [APPROVAL]`.
    fn event(summary: &str) -> AgentAuditEvent {
        let words: Vec<&str> = summary.split(' ').collect();
        serde_json::from_value(json!({
            "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent",
            "metadata": { "name": "evt" },
            "spec": {
                "timestamp": "2025-12-01T00:00:00.000Z",
                "agent": { "name": words[0], "svid": words[0], "cluster": "eu" },
                "action": { "type": words[1], "target": "bank", "method": words[2],
                    "tool": "refund", "approval": words.get(4), "input_hash": "" },
                "decision": { "outcome": words[3], "policy": "p", "policies_checked": [], "latency_ms": 1 },
                "trace": { "trace_id": "0", "span_id": "0" },
            },
        }))
        .unwrap()
    }

    fn count(events: &[AgentAuditEvent]) -> Value {
        count_as(SHARES_SINCE, events)
    }

    fn count_as(version: u32, events: &[AgentAuditEvent]) -> Value {
        let period = Period::parse(Some("2025-12-01"), Some("2025-12-01"), "UTC").unwrap();
        let mut tools = ToolCounter::default();
        let mut approvals = ApprovalTracker::default();
        let mut calls = Calls::default();
        let mut interactions = 0_u64;
        for event in events {
            let row = Row::new(event, ("eu", 0), &mut calls, |_| false).unwrap();
            interactions += u64::from(row.is_interaction);
            tools.add(&row, version);
            approvals.add(&row, period.day_of(row.time));
        }
        json!({ "interactions": interactions, "tools": tools.finish(), "approvals": approvals.finish(&period) })
    }

    #[test]
    fn a_held_call_counts_once_also_if_a_sidecar_relayed_it() {
        let mut wait = event("ada HOLD_CALL tools/call ALLOWED a");
        wait.metadata.caller_event = Some("evt".to_owned());
        let mut relayed = event("ada INVOKE tools/call ALLOWED");
        relayed.metadata.recorded_by = Some("sidecar".to_owned());
        let counted = count(&[
            event("ada INVOKE tools/call ALLOWED a"),
            wait,
            relayed,
            event("nucleus TOOL_CHANGE ToolChange ALLOWED"),
        ]);
        assert_eq!(counted["interactions"], 1);
        assert_eq!(counted["tools"]["total"]["calls"], 1);
    }

    #[test]
    fn an_approval_is_requested_once_and_a_withdrawal_is_no_denial() {
        let events = [
            "ada HOLD_CALL tools/call FAILED a",
            "ada APPROVE GrantApproval DENIED a",
            "grace APPROVE GrantApproval ALLOWED a",
            "ada INVOKE tools/call ALLOWED a",
            "grace APPROVE DenyApproval ALLOWED b",
            "ada HOLD_CALL tools/call DENIED b",
            "ada HOLD_CALL SendMessage ALLOWED c",
            "ada APPROVE DenyApproval ALLOWED c",
        ];
        assert_eq!(
            count(&events.map(event))["approvals"],
            json!({ "requested": 3, "approved": 1, "denied": 1 })
        );
    }

    #[test]
    fn tools_beyond_the_limit_are_counted_together() {
        let mut events = vec![event("ada INVOKE tools/call FAILED")];
        events.extend((0..=TOOLS_MAX).map(|number| {
            let mut denied = event("ada INVOKE tools/call DENIED");
            denied.spec.action.tool = Some(format!("tool-{number}"));
            denied
        }));
        events.push(event("ada INVOKE tools/call ALLOWED"));
        let tools = count(&events)["tools"].clone();
        assert_eq!(tools["by_tool"].as_array().unwrap().len(), TOOLS_MAX);
        assert_eq!(
            tools["by_tool"][0],
            json!({ "agent": "bank", "tool": "refund", "calls": 2, "denials": 0, "failures": 1 })
        );
        assert_eq!(tools["unlisted"]["denials"], 2);
        assert!(count(&[])["tools"].is_null());
    }

    #[test]
    fn made_up_tools_leave_room_for_those_of_other_callers() {
        let made_up = (0..SHARES * TOOLS_MAX).map(|number| {
            let mut call = event("eve INVOKE tools/call ALLOWED");
            call.spec.action.tool = Some(format!("tool-{number}"));
            call
        });
        let honest = event("ada INVOKE tools/call ALLOWED");
        let events: Vec<_> = made_up.chain([honest]).collect();
        let first = |version| count_as(version, &events)["tools"]["by_tool"][0]["tool"].clone();
        assert_eq!(first(SHARES_SINCE), "refund");
        assert_eq!(first(SHARES_SINCE - 1), "tool-0");
    }
}
