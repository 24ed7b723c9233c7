//! One process's record of a call, reduced to what a tree needs.

use std::collections::HashSet;

use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Intent};
use kgents_types::audit::{ActionType, Method, Reason};
use kgents_types::caller::{CallerRef, PrincipalKind};
use kgents_types::{Cause, FailureKind, NucleusOperation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Facts, short};

/// The kind of a call's target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CallKind {
    /// An A2A agent.
    Agent,
    /// An MCP server.
    Tool,
    /// A language model.
    Model,
}

/// How a call ended. The first three are those of audit events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum CallOutcome {
    /// Allowed and completed.
    Allowed,
    /// Refused.
    Denied,
    /// Allowed, but failed.
    Failed,
    /// It waited for approval. The approved call has an event of its own.
    Held,
    /// A nucleus is serving it.
    Running,
    /// Its outcome is in none of the records that were read.
    #[default]
    Unknown,
}

/// The source of a part, in order of preference.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "CallRecordSource")]
pub enum Source {
    /// The nucleus of the caller's cluster.
    Nucleus,
    /// The nucleus of the callee's cluster.
    OtherCluster,
    /// A nucleus's table of open calls.
    OpenCall,
    /// The caller's sidecar.
    CallerSidecar,
    /// The callee's sidecar.
    CalleeSidecar,
    /// An intent, which has no outcome.
    Intent,
    /// A call that names it as its parent.
    #[default]
    Child,
}

/// One record of a call. Clusters exchange these.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "CallRecord")]
pub struct Part {
    /// The name of its event.
    pub event: String,
    /// The same call's event in the previous process.
    pub caller_event: Option<String>,
    /// The request's first event, as far as this record knows.
    pub request: String,
    /// The event of the call that the caller was serving.
    pub parent: Option<String>,
    /// The SPIFFE IDs of the original caller and the agents since, without the caller.
    pub earlier: Vec<String>,
    /// The caller's name.
    pub caller: String,
    /// The caller's SPIFFE ID.
    pub svid: String,
    /// The agent, the server, or `model:NAME`.
    pub target: String,
    /// The MCP tool, prompt or resource.
    pub tool: Option<String>,
    /// `None` for another operation of the request, such as reading a task, unless it was refused.
    pub kind: Option<CallKind>,
    /// The source of this record.
    pub source: Source,
    /// The outcome.
    pub outcome: CallOutcome,
    /// The code of a denial or failure.
    pub reason: Option<String>,
    /// The policy or rule that denied it.
    pub policy: Option<String>,
    /// Its start, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// From its start to its end, or to now if it is running.
    pub duration_ms: Option<u64>,
    /// The token usage: reported by an agent, or metered for a model.
    pub tokens: u64,
    /// In millionths of the currency.
    pub cost_micros: u64,
    /// The clusters of the original caller, the caller and the callee, as far as they are known.
    pub clusters: Vec<String>,
    /// Whether the callee is in another cluster than the caller.
    pub crosses_clusters: bool,
    /// Why it ended as it did; absent without an outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub facts: Option<Box<Facts>>,
}

impl Part {
    /// The part of an event in the trail of `cluster`; `None` if it belongs to no request.
    pub fn of_event(event: &AgentAuditEvent, cluster: &str) -> Option<Self> {
        let part = Self::of_any_event(event, cluster);
        (part.kind.is_some() || !part.earlier.is_empty()).then_some(part)
    }

    /// Like [`Self::of_event`], also for an operation that belongs to no request.
    pub fn of_any_event(event: &AgentAuditEvent, cluster: &str) -> Self {
        let metadata = &event.metadata;
        let spec = &event.spec;
        let action = &spec.action;
        let processing = &spec.processing;
        let chain = metadata.chain.as_deref();
        let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
        let mut items = [&action.tool, &action.prompt, &action.resource].into_iter();
        let tool = items.find_map(Option::as_deref).map(short);
        // An MCP client that is refused when it connects never gets to its call.
        let is_refusal = origin.is_some() && is_refusal(event);
        let is_mcp = action.kind == ActionType::Describe
            && action.method != Method::Nucleus(NucleusOperation::DescribeAgent);
        let refused = is_refusal.then_some(if is_mcp {
            CallKind::Tool
        } else {
            CallKind::Agent
        });
        let kind = kind_of(&action.kind, tool.is_some()).or(refused);
        let caller_event = Self::caller_event_of(event).map(short);
        let own = caller_event.as_deref().unwrap_or(&metadata.name);
        let via = chain.and_then(|chain| chain.via.split_last());
        let earlier = origin.map(|origin| origin.svid.as_str()).into_iter();
        let earlier = earlier.chain(
            via.into_iter()
                .flat_map(|(_, before)| before)
                .map(String::as_str),
        );
        let clusters = [
            origin.map(|origin| origin.cluster.as_str()),
            Some(spec.agent.cluster.as_str()),
            processing.to_cluster.as_deref(),
        ];
        let outcome = match spec.decision.outcome {
            DecisionOutcome::Allowed if action.kind == ActionType::HoldCall => CallOutcome::Held,
            DecisionOutcome::Allowed => CallOutcome::Allowed,
            DecisionOutcome::Denied => CallOutcome::Denied,
            DecisionOutcome::Failed => CallOutcome::Failed,
        };
        let (caller, svid) = event.attributed_caller();
        let inference = processing.inference.as_ref();
        let counts_tokens = kind != Some(CallKind::Model) || inference.is_some();
        Self {
            event: short(&metadata.name),
            request: short(chain.map_or(own, |chain| &chain.request)),
            parent: chain.and_then(|chain| chain.parent.as_deref()).map(short),
            earlier: earlier.take(super::DEPTH_MAX).map(short).collect(),
            caller: short(caller),
            svid: short(svid),
            target: short(&action.target),
            source: match (&metadata.recorded_by, &caller_event) {
                (None, _) if spec.agent.cluster == cluster => Source::Nucleus,
                (None, _) => Source::OtherCluster,
                (Some(_), None) => Source::CallerSidecar,
                (Some(_), Some(_)) => Source::CalleeSidecar,
            },
            reason: spec
                .decision
                .reason
                .as_ref()
                .map(|reason| short(reason.as_str())),
            policy: (outcome == CallOutcome::Denied).then(|| short(&spec.decision.policy)),
            start_ms: read_timestamp(&spec.timestamp).unwrap_or(0),
            duration_ms: Some(spec.decision.latency_ms),
            tokens: processing.tokens.filter(|_| counts_tokens).unwrap_or(0),
            cost_micros: inference.and_then(|call| call.cost_micros).unwrap_or(0),
            clusters: clusters.into_iter().flatten().map(short).collect(),
            crosses_clusters: processing.to_cluster.is_some(),
            facts: Some(Box::new(Facts::of(event, cluster))),
            caller_event,
            tool,
            kind,
            outcome,
        }
    }

    /// The part of an intent in the trail of `cluster`; `None` unless it announces a call.
    pub fn of_intent(intent: &Intent, cluster: &str) -> Option<Self> {
        let known = Self::of_any_event(&intent.interrupted_event(cluster), cluster);
        Some(Self {
            event: known.event,
            request: known.request,
            parent: known.parent,
            earlier: known.earlier,
            caller: name_of(&intent.svid),
            svid: short(&intent.svid),
            target: known.target,
            tool: known.tool,
            kind: Some(known.kind?),
            source: Source::Intent,
            start_ms: intent.timestamp_ms,
            ..Self::default()
        })
    }

    /// An event's `callerEvent`, without a receipt; `None` if its caller is unverified.
    pub fn caller_event_of(event: &AgentAuditEvent) -> Option<&str> {
        let metadata = &event.metadata;
        let text = metadata
            .caller_event
            .as_ref()
            .filter(|_| !metadata.caller_unverified);
        text?.split('.').next()
    }

    /// Drops the records of sidecars that name a request of a nucleus without having taken part in it.
    /// Sidecars choose the names in their records, and prove only the callers.
    pub(super) fn retain_members(parts: &mut Vec<Self>, request: &str) {
        // An open call has the name that a relaying sidecar chose, and such a caller is an agent.
        let is_first = |part: &Self| {
            let is_agent =
                CallerRef::of(&part.svid).is_some_and(|id| id.kind() == PrincipalKind::Agent);
            part.event == request
                && (part.source < Source::OpenCall
                    || (part.source == Source::OpenCall && !is_agent))
        };
        if !parts.iter().any(is_first) {
            return;
        }
        let is_of_nucleus = |part: &Self| part.source <= Source::OpenCall;
        // A cluster leaves out the callers of a third one.
        let starts = parts
            .iter()
            .filter(|part| is_first(part) || (is_of_nucleus(part) && part.crosses_clusters));
        let origins: HashSet<_> = starts.map(|part| part.origin().to_owned()).collect();
        let is_proven = |part: &Self| is_of_nucleus(part) || origins.contains(part.origin());
        let mut callers = HashSet::new();
        let mut targets = HashSet::new();
        for part in parts.iter().filter(|part| is_proven(part)) {
            callers.insert(part.svid.clone());
            targets.insert(part.target.clone());
        }
        // A call that is refused for an ended chain has no earlier callers.
        let is_late = |part: &Self| {
            let agent = part
                .caller
                .rsplit_once('.')
                .map_or(&*part.caller, |(name, _)| name);
            part.outcome == CallOutcome::Denied && targets.contains(agent)
        };
        parts.retain(|part| {
            is_proven(part)
                || (part.earlier.is_empty() && (callers.contains(&part.svid) || is_late(part)))
        });
    }

    /// The SPIFFE ID of the original caller.
    fn origin(&self) -> &str {
        self.earlier.first().unwrap_or(&self.svid)
    }

    /// The part that says best which request `event` belongs to.
    pub fn naming<'a>(parts: &'a [Self], event: &str) -> Option<&'a Self> {
        let rank = |part: &Self| {
            let is_linked = [&part.caller_event, &part.parent]
                .into_iter()
                .any(|link| link.as_deref() == Some(event));
            match (part.event == event, is_linked) {
                (true, _) if part.source != Source::Intent => Some(0),
                (_, true) if part.request != event => Some(1),
                _ if is_linked || (part.request == event && part.event != event) => Some(2),
                (is_own, _) => is_own.then_some(3),
            }
        };
        let ranked = parts.iter().filter_map(|part| Some((rank(part)?, part)));
        let best = ranked.min_by_key(|(rank, part)| (*rank, part.source));
        best.map(|(_, part)| part)
    }

    /// The parent call, inferred from this part's chain.
    pub(super) fn parent_part(&self) -> Option<Self> {
        let svid = self.earlier.last()?;
        Some(Self {
            event: self.parent.clone()?,
            request: self.request.clone(),
            parent: (self.earlier.len() == 2).then(|| self.request.clone()),
            caller: name_of(svid),
            svid: svid.clone(),
            target: self.caller.clone(),
            kind: Some(CallKind::Agent),
            start_ms: self.start_ms,
            ..Self::default()
        })
    }
}

/// Whether the mesh denied an operation, or could not reach or use its target.
fn is_refusal(event: &AgentAuditEvent) -> bool {
    let decision = &event.spec.decision;
    let reason = &decision.reason;
    decision.outcome == DecisionOutcome::Denied
        || reason.as_ref().map(Reason::as_str) == Some(Cause::CredentialsRejected.code())
        || matches!(
            reason,
            Some(
                Reason::Failure(FailureKind::Unreachable)
                    | Reason::Failure(FailureKind::UnknownAgent)
            )
        )
}

fn kind_of(action: &ActionType, has_tool: bool) -> Option<CallKind> {
    match action {
        ActionType::Infer => Some(CallKind::Model),
        ActionType::Invoke | ActionType::HoldCall if has_tool => Some(CallKind::Tool),
        ActionType::Invoke | ActionType::HoldCall => Some(CallKind::Agent),
        _ => None,
    }
}

/// The name that an event of this caller would have.
fn name_of(svid: &str) -> String {
    short(CallerRef::of(svid).map_or(svid, CallerRef::name))
}
