//! Reads the distinct requests of a period from the audit trail.

use std::collections::HashMap;

use crate::context::unavailable;
use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::groups::{LongLists, REPEAT_MS, Recorded};
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Position, Record};
use kgents_types::audit::{Method, Reason};
use kgents_types::{Failure, FailureKind};

use super::needs::Needs;
use super::usage::Usage;
use crate::review::Handles;

/// Maximum distinct requests to evaluate; further ones count as not reproducible.
const DISTINCT_MAX: usize = 50_000;
/// Maximum sidecar events waiting for the other end's event. Beyond that, a call may count twice.
const UNPAIRED_MAX: usize = 1 << 18;
/// The methods of events that the mesh records about itself, without evaluating a policy.
const NOTICES: [Method; 8] = [
    Method::Sidecar,
    Method::Federation,
    Method::Retention,
    Method::Proposal,
    Method::GatewayKey,
    Method::ToolChange,
    Method::DeciderChange,
    Method::PolicyChange,
];
/// The mesh's own rules that an event names in place of a policy.
const RULES: [&str; 12] = [
    "invalid-chain",
    "request-stopped",
    "loop-limit",
    "request-cap",
    "stale-chain",
    "not-connected",
    "task-cancelled",
    "removed-user",
    "conversation-owner",
    "no-receipt",
    "no-sidecar",
    "forged-receipt",
];

/// A request, as far as its event shows it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Request {
    /// A SPIFFE ID; empty for the anonymous caller.
    pub caller: String,
    /// The cluster and region of a caller from another cluster.
    pub home: Option<(String, Option<String>)>,
    /// The SPIFFE IDs of the callers before it, the original caller first.
    pub earlier: Vec<String>,
    /// The original caller's cluster, if that is another one.
    pub origin_cluster: Option<String>,
    /// The caller's groups, and those of the original caller.
    pub groups: [Recorded; 2],
    pub data_class: Option<String>,
    /// The region of the provider that received a model call.
    pub region: Option<String>,
    pub needs: Needs,
    pub usage: Usage,
    /// Whether policies permitted it, even if a reviewer, the budget or the agent then did not.
    pub was_allowed: bool,
    /// Whether policies required an approval.
    pub was_held: bool,
}

/// A request with its count and first event.
type Counted = (Request, u64, String);

/// Counts requests. A call that both ends recorded counts once, as the end that was denied, else
/// knew the chain, else needed more permissions.
#[derive(Default)]
struct Tally {
    places: HashMap<Request, usize>,
    requests: Vec<Counted>,
    lists: LongLists,
    calls: Calls,
    /// The index in `requests` of each call's first event, by the name of the caller's event.
    unpaired: HashMap<String, usize>,
    left_out: u64,
}

/// Returns the distinct requests since `since_ms`, and the long lists of groups that they refer to.
pub(super) fn since(
    handles: &Handles,
    since_ms: u64,
    left_out: &mut u64,
) -> Result<(Vec<Counted>, LongLists), Failure> {
    let log = &handles.log;
    let since = kgents_audit::timestamp(since_ms);
    let is_over = |number| {
        log.signed_ms(number)
            .is_ok_and(|at| at.is_some_and(|at| at < since_ms.saturating_sub(REPEAT_MS)))
    };
    let first = log
        .segments()
        .iter()
        .rev()
        .find_map(|segment| segment.end.filter(|_| is_over(segment.number)));
    let mut tally = Tally::default();
    for item in log.replay(Position::at(first.unwrap_or(0))) {
        if let (_, Record::Outcome(outcome)) = item.map_err(unavailable)? {
            if outcome.event.spec.timestamp >= since {
                tally.add(&outcome.event, handles.context.cluster());
            } else {
                _ = tally.lists.read(&outcome.event);
            }
        }
    }
    *left_out += tally.left_out;
    tally.requests.retain(|(_, count, _)| *count > 0);
    Ok((tally.requests, tally.lists))
}

impl Tally {
    fn add(&mut self, event: &AgentAuditEvent, cluster: &str) {
        let spec = &event.spec;
        let metadata = &event.metadata;
        if NOTICES.contains(&spec.action.method) {
            self.left_out += u64::from(spec.decision.outcome == DecisionOutcome::Denied);
            return;
        }
        if metadata.caller_unverified {
            self.left_out += 1;
            return;
        }
        let request = request(event, cluster, &mut self.lists);
        let call = metadata.caller_event.as_deref().unwrap_or(&metadata.name);
        let is_first = self.calls.pair(event) == Pairing::First;
        let other_end = (!is_first).then(|| self.unpaired.remove(call)).flatten();
        if let Some((other, count, _)) = other_end.and_then(|place| self.requests.get_mut(place)) {
            let size = |request: &Request| {
                (
                    !request.was_allowed,
                    request.earlier.len(),
                    request.needs.required.len(),
                )
            };
            if request
                .as_ref()
                .is_none_or(|request| size(request) <= size(other))
            {
                return;
            }
            *count = count.saturating_sub(1);
        }
        let Some(place) = request.and_then(|request| self.count(request, &metadata.name)) else {
            self.left_out += 1;
            return;
        };
        let may_pair = metadata.caller_event.is_some() || metadata.recorded_by.is_some();
        if is_first && may_pair {
            if self.unpaired.len() >= UNPAIRED_MAX {
                self.unpaired.clear();
            }
            self.unpaired.insert(call.to_owned(), place);
        }
    }

    fn count(&mut self, request: Request, event: &str) -> Option<usize> {
        let place = self
            .places
            .get(&request)
            .copied()
            .unwrap_or(self.requests.len());
        if place == self.requests.len() && place < DISTINCT_MAX {
            self.places.insert(request.clone(), place);
            self.requests.push((request, 0, event.to_owned()));
        }
        self.requests.get_mut(place)?.1 += 1;
        Some(place)
    }
}

fn request(event: &AgentAuditEvent, cluster: &str, lists: &mut LongLists) -> Option<Request> {
    let spec = &event.spec;
    let groups = lists.read(event);
    let reason = spec.decision.reason.as_ref();
    let home = (spec.agent.cluster != cluster).then(|| {
        (
            spec.agent.cluster.to_string(),
            spec.processing.from_region.clone(),
        )
    });
    let usage = Usage::of(spec);
    let was_held = usage != Usage::Exempt && spec.action.approval.is_some();
    let chain = event.metadata.chain.as_deref();
    let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
    // The last agent is the caller.
    let between = chain.and_then(|chain| Some(chain.via.split_last()?.1));
    let earlier = origin.map(|origin| origin.svid.to_string()).into_iter();
    let earlier = earlier.chain(between.unwrap_or_default().to_vec());
    // A count of similar refusals can follow the code.
    let is_unauthenticated = reason.is_some_and(|reason| {
        reason
            .as_str()
            .starts_with(FailureKind::Unauthenticated.code())
    });
    let is_decided_by_policy =
        !is_unauthenticated && !RULES.contains(&spec.decision.policy.as_str());
    is_decided_by_policy.then(|| Request {
        earlier: earlier.collect(),
        origin_cluster: origin
            .map(|origin| origin.cluster.to_string())
            .filter(|name| name != cluster),
        caller: spec.agent.svid.to_string(),
        needs: Needs::of(spec, home.is_some()),
        home,
        groups,
        data_class: spec.processing.data_class.clone(),
        region: spec
            .processing
            .to_region
            .clone()
            .filter(|_| spec.processing.inference.is_some()),
        usage,
        was_held,
        was_allowed: was_held
            || spec.decision.outcome != DecisionOutcome::Denied
            || matches!(
                reason,
                Some(Reason::Failure(
                    FailureKind::BudgetExhausted | FailureKind::RateLimited
                ))
            ),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn event(metadata: Value, method: &str) -> AgentAuditEvent {
        let spec = json!({
            "timestamp": "t", "agent": { "name": "a", "svid": "s", "cluster": "c" },
            "action": { "type": "INVOKE", "target": "b", "method": "SendMessage", "input_hash": "" },
            "decision": { "outcome": "ALLOWED", "policy": "p", "policies_checked": [], "latency_ms": 1 },
            "routing": { "method": method, "confidence": 1.0, "fallback": false },
            "trace": { "trace_id": "0", "span_id": "1" },
        });
        let event = json!({ "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "metadata": metadata, "spec": spec });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn a_denied_approval_or_a_failed_tool_was_permitted_by_policy() {
        use DecisionOutcome::{Denied, Failed};
        for (kind, outcome, reason, approval, expected) in [
            ("HOLD_CALL", Denied, "DENIED", Some("a"), (true, true)),
            ("INVOKE", Denied, "DENIED", Some("a"), (true, true)),
            ("INVOKE", Failed, "TOOL_ERROR", None, (true, false)),
            ("INVOKE", Failed, "TASK_FAILED", None, (true, false)),
            ("INVOKE", Denied, "DENIED", None, (false, false)),
        ] {
            let mut event = event(json!({ "name": "1" }), "exact");
            let spec = &mut event.spec;
            spec.action.kind = kind.into();
            spec.action.tool = Some("refund".to_owned());
            spec.action.approval = approval.map(str::to_owned);
            spec.decision.outcome = outcome;
            spec.decision.reason = Some(Reason::from(reason));
            let found = request(&event, "c", &mut LongLists::default()).unwrap();
            assert_eq!(
                (found.was_allowed, found.was_held),
                expected,
                "{kind} {reason}"
            );
            assert_eq!(found.usage, Usage::Tool("refund".to_owned()));
            assert!(found.needs.is_complete, "{kind}");
        }
    }

    #[test]
    fn a_chain_is_rebuilt_and_a_refusal_by_its_rules_is_left_out() {
        let origin = json!({ "name": "ada", "svid": "u", "cluster": "other" });
        let chain = json!({ "request": "0", "onBehalfOf": origin, "via": ["b", "s"] });
        let mut event = event(json!({ "name": "1", "chain": chain }), "exact");
        let found = request(&event, "c", &mut LongLists::default()).unwrap();
        assert_eq!(found.earlier, ["u", "b"]);
        assert_eq!(found.origin_cluster.as_deref(), Some("other"));
        for rule in RULES {
            event.spec.decision.policy = rule.into();
            assert!(
                request(&event, "c", &mut LongLists::default()).is_none(),
                "{rule}"
            );
        }
    }

    #[test]
    fn a_call_between_sidecars_counts_once_with_its_routing() {
        let caller = event(json!({ "name": "1", "recordedBy": "a" }), "search");
        let callee = event(
            json!({ "name": "2", "recordedBy": "b", "callerEvent": "1" }),
            "exact",
        );
        for events in [[&caller, &callee], [&callee, &caller]] {
            let mut tally = Tally::default();
            events.iter().for_each(|event| tally.add(event, "c"));
            let counted = tally.requests.iter().filter(|(_, count, _)| *count > 0);
            let counted: Vec<_> = counted
                .map(|(one, count, _)| (one.needs.required[0].0.name(), *count))
                .collect();
            assert_eq!(counted, [("ask", 1)]);
        }
    }
}
