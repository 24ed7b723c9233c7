//! Attributes calls, tokens and cost to the caller that began each request.

use std::cmp::Reverse;
use std::collections::HashMap;

use kgents_audit::DecisionOutcome;
use kgents_types::audit::ActionType;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::anomalies::entry;
use crate::trails::Row;

/// The most callers to list.
const CALLERS_MAX: usize = 1000;

/// What requests have used, with all the calls that they caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Usage {
    pub requests: u64,
    /// Calls of agents, tools and models that were not refused, with each request's first.
    pub calls: u64,
    /// The tokens that agents reported. An agent may include its model calls, so the two kinds of
    /// tokens cannot be added.
    pub agent_tokens: u64,
    pub model_tokens: u64,
    /// In millionths of the currency.
    pub cost_micros: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Spending {
    /// Sorted by cost, tokens and calls, largest first.
    pub by_original_caller: Vec<CallerUsage>,
    /// The sum of the callers beyond `CALLERS_MAX`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlisted: Option<Usage>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CallerUsage {
    pub caller: String,
    #[serde(flatten)]
    pub usage: Usage,
}

impl Usage {
    /// What one event adds. Only the nucleus's event of a model call has its cost, so that counts
    /// even if a sidecar's event came first.
    fn of(row: &Row<'_>) -> Self {
        let spec = &row.event.spec;
        let processing = &row.event.spec.processing;
        let is_refused = spec.decision.outcome == DecisionOutcome::Denied && !processing.sent;
        let is_call = row.is_interaction
            && !is_refused
            && matches!(spec.action.kind, ActionType::Invoke | ActionType::Infer);
        let is_first = row.chain().is_none_or(|chain| chain.on_behalf_of.is_none());
        let tokens = |counts: bool| processing.tokens.filter(|_| counts).unwrap_or(0);
        let inference = processing.inference.as_ref();
        Self {
            requests: u64::from(is_call && is_first),
            calls: u64::from(is_call),
            agent_tokens: tokens(is_call && spec.action.kind == ActionType::Invoke),
            model_tokens: tokens(inference.is_some()),
            cost_micros: inference.and_then(|call| call.cost_micros).unwrap_or(0),
        }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            calls: self.calls + other.calls,
            agent_tokens: self.agent_tokens.saturating_add(other.agent_tokens),
            model_tokens: self.model_tokens.saturating_add(other.model_tokens),
            cost_micros: self.cost_micros.saturating_add(other.cost_micros),
        }
    }
}

impl Row<'_> {
    /// The agent tokens, model tokens and cost in millionths that a report counts for the event.
    pub fn spending(&self) -> [u64; 3] {
        let usage = Usage::of(self);
        [usage.agent_tokens, usage.model_tokens, usage.cost_micros]
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SpendingCounter(HashMap<String, Usage>);

impl SpendingCounter {
    /// Counts an event of the period.
    pub fn add(&mut self, row: &Row<'_>) {
        let usage = Usage::of(row);
        if usage != Usage::default() {
            let sum = entry(&mut self.0, row.origin(), Usage::default);
            *sum = sum.plus(usage);
        }
    }

    /// Returns `None` if there was no call.
    pub fn finish(self) -> Option<Spending> {
        let mut all: Vec<_> = self.0.into_iter().collect();
        all.sort_by_cached_key(|(caller, usage)| {
            let size = (
                usage.cost_micros,
                usage.model_tokens,
                usage.agent_tokens,
                usage.calls,
            );
            (Reverse(size), caller.clone())
        });
        let rest = all.split_off(all.len().min(CALLERS_MAX));
        let listed = all
            .into_iter()
            .map(|(caller, usage)| CallerUsage { caller, usage });
        let spending = Spending {
            by_original_caller: listed.collect(),
            unlisted: rest.into_iter().map(|(_, usage)| usage).reduce(Usage::plus),
        };
        (!spending.by_original_caller.is_empty()).then_some(spending)
    }
}

#[cfg(test)]
mod tests {
    use kgents_audit::AgentAuditEvent;
    use kgents_audit::calls::Calls;
    use serde_json::{Value, json};

    use super::*;

    /// A call by `planner` on behalf of `origin`, with further metadata.
    fn call(origin: &str, mut metadata: Value, processing: Value) -> AgentAuditEvent {
        let agent = |name| json!({ "name": name, "svid": name, "cluster": "eu" });
        metadata["name"] = "evt".into();
        metadata["chain"] = json!({ "request": "first", "onBehalfOf": agent(origin) });
        let kind = processing.get("inference").map_or("INVOKE", |_| "INFER");
        serde_json::from_value(json!({
            "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "metadata": metadata,
            "spec": {
                "timestamp": "2025-12-01T00:00:00.000Z", "agent": agent("planner"),
                "action": { "type": kind, "target": "bank", "method": "m", "input_hash": "" },
                "decision": { "outcome": "ALLOWED", "policy": "p", "policies_checked": [], "latency_ms": 1 },
                "trace": { "trace_id": "0", "span_id": "0" }, "processing": processing,
            },
        }))
        .unwrap()
    }

    fn count(events: &[AgentAuditEvent]) -> Value {
        let mut counter = SpendingCounter::default();
        let mut calls = Calls::default();
        for event in events {
            counter.add(&Row::new(event, ("eu", 0), &mut calls, |_| false).unwrap());
        }
        json!(counter.finish())
    }

    #[test]
    fn a_relayed_model_call_counts_once_with_its_cost_in_either_order() {
        let used = json!({ "tokens": 7, "inference": { "cost_micros": 3 } });
        let nucleus = call("ada", json!({ "callerEvent": "evt" }), used);
        let mut sidecar = call("ada", json!({ "recordedBy": "s" }), json!({ "tokens": 7 }));
        sidecar.spec.action.kind = "INFER".into();
        let expected = json!([{
            "caller": "ada", "requests": 0, "calls": 1, "agent_tokens": 0, "model_tokens": 7, "cost_micros": 3,
        }]);
        for events in [[nucleus.clone(), sidecar.clone()], [sidecar, nucleus]] {
            assert_eq!(count(&events)["by_original_caller"], expected);
        }
    }

    #[test]
    fn an_unverified_call_is_not_attributed_and_a_refused_one_not_counted() {
        let metadata = json!({ "recordedBy": "s", "callerUnverified": true });
        let mut refused = call("ada", json!({}), json!({}));
        refused.spec.decision.outcome = DecisionOutcome::Denied;
        let counted = count(&[call("ada", metadata, json!({ "tokens": 7 })), refused]);
        let callers = counted["by_original_caller"].as_array().unwrap();
        assert_eq!(callers.len(), 1);
        assert_eq!(callers[0]["caller"], "(unverified)");
    }

    #[test]
    fn the_smallest_callers_beyond_the_limit_are_counted_together() {
        let events = (1..=CALLERS_MAX + 2)
            .map(|tokens| call(&tokens.to_string(), json!({}), json!({ "tokens": tokens })));
        let counted = count(&events.collect::<Vec<_>>());
        assert_eq!(counted["by_original_caller"][0]["caller"], "1002");
        assert_eq!(counted["unlisted"]["agent_tokens"], 3);
        assert!(count(&[]).is_null());
    }
}
