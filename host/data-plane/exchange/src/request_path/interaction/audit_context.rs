//! Collects the facts about one request for its audit event and response headers.

use crate::request_path::operation_facts::kind;
use crate::request_path::{ActionType, Presented};
use kgents_audit::{
    Action, Agent, AgentAuditEvent, Decision, DecisionOutcome, Intent, Processing, Routing, Trace,
    event_name, timestamp,
};
use kgents_ports::activity::Activity;
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_ports::spans::{Step, Timings, sink};
use kgents_ports::trace::{Propagators, TraceContext, is_traceparent};
use kgents_ports::{PolicyDecision, Random};
use kgents_types::fault::AgentFault;
use kgents_types::{Call, Operation, Payload, ReplyHead, Target};
use parking_lot::Mutex;
use smol_str::SmolStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// The caller's name in the audit event of an unauthenticated request.
const UNKNOWN: &str = "unknown";
/// Recorded in place of a target that is not a valid agent name.
pub(crate) const NO_NAME: &str = "(not a name)";

/// The facts about one request that its audit event and response headers are made from.
/// Other crates only read it; they report their results to its [`Interaction`](super::Interaction).
pub struct AuditContext {
    /// The name of its audit event.
    pub event: SmolStr,
    /// The event of the same call at the caller's sidecar.
    pub(crate) caller_event: Option<String>,
    /// The caller, if authenticated.
    pub who: Option<Principal>,
    /// The id of the API key that the caller sent, even if it is revoked or expired.
    pub(crate) api_key: Option<String>,
    /// Wall-clock start, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// Monotonic start, from which latency is measured.
    pub started: Instant,
    /// The action type in the audit event.
    pub(crate) kind: ActionType,
    /// The agent's name, or `mesh`.
    pub target: SmolStr,
    /// The protocol method.
    pub(crate) method: &'static str,
    /// The operation that a built-in agent parsed from the message.
    pub(crate) operation: Option<String>,
    /// The tool, prompt, resource, skill and approval for the event. Its other fields are unused.
    pub(crate) action: Action,
    /// The tools, prompts or resources that were authorized.
    pub(crate) items: Vec<Arc<kgents_ports::Item>>,
    /// The keyed hash of the request.
    pub(crate) input_hash: SmolStr,
    /// Its trace context.
    pub trace: TraceContext,
    /// The agent's keep-alive comments; only for a stream, an MCP request or a model call.
    pub activity: Option<Activity>,
    /// How the agent was chosen.
    pub(crate) routing: Option<Routing>,
    /// The deciding policy result.
    pub judgement: Option<PolicyDecision>,
    /// The number of tokens reserved, if any.
    pub(crate) reserved: Option<u64>,
    /// The agent that answers, once known.
    pub agent: Option<SmolStr>,
    /// The declared data class, purpose and subject, and where the data was sent.
    pub processing: Processing,
    /// The encoder that routing used.
    pub(crate) encoder: Option<Arc<str>>,
    /// Why routing used less evidence than usual.
    pub(crate) degraded: Option<&'static str>,
    /// The deprecated agent that the message was meant for.
    pub(crate) deprecated: Option<String>,
    /// Whether the caller may not know that the target exists.
    pub(crate) hidden: bool,
    /// The agents that did not respond to a fan-out request.
    pub(crate) missing: Vec<String>,
    /// The A2A extensions that the agent activated.
    pub(crate) extensions: Option<String>,
    /// Further response headers of a model call.
    pub reply_headers: Vec<(String, String)>,
    /// How many similar refusals were left out of the audit log before this one.
    pub(crate) left_out: u64,
    /// The reflexes that caused the request; empty if a caller sent it.
    pub lineage: Lineage,
    /// What the call said about its chain. The resulting hop is in `trace`.
    pub presented: Presented,
    /// Whether the request is a message. Only a message can start a task or use tokens; reading
    /// a task repeats usage that was already charged.
    pub(crate) is_message: bool,
    /// The message's `contextId`.
    pub(crate) conversation: Option<String>,
    /// The message's push notification config.
    pub(crate) notified: Option<Payload>,
    /// Set if its spans are exported.
    pub(crate) timings: Option<Box<Mutex<Timings>>>,
    /// The time that the router took, in microseconds.
    pub(crate) routing_us: Option<u64>,
    /// How the agent failed, and its `Retry-After` in seconds.
    pub(crate) fault: Option<(AgentFault, Option<u32>)>,
    /// Set when an agent with its own timeout is called: the deadline, and that timeout.
    pub(crate) agent_timeout: Arc<OnceLock<(Instant, Duration)>>,
}

impl AuditContext {
    /// Collects the facts that are known when `call` arrives. A call without a valid `traceparent`
    /// continues that of its chain.
    pub(crate) fn open(
        call: &Call,
        chain_traceparent: Option<&str>,
        principal: Option<Principal>,
        input_hash: SmolStr,
        now_ms: u64,
        random: &dyn Random,
    ) -> Self {
        let mut trace_random = [0; 24];
        random.fill(&mut trace_random);
        let mut name_random = [0; 5];
        random.fill(&mut name_random);
        let message = match &call.operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message) => Some(message),
            _ => None,
        };
        let target = match &call.target {
            Target::Mesh => "mesh",
            // Keeps arbitrary caller input out of the audit log.
            Target::Agent(name) if !kgents_types::is_label(name) => NO_NAME,
            Target::Agent(name) => name,
        };
        let own = call.traceparent.as_deref();
        let own = own.filter(|it| Propagators::carry("traceparent") && is_traceparent(it));
        let parent = own.or(chain_traceparent);
        let mut trace = TraceContext::new(parent, trace_random).propagating(&call.propagated);
        if let Some(parent) = parent.filter(|_| sink().is_none()) {
            trace.forward(parent);
        }
        let is_traced = sink().is_some_and(|sink| {
            trace.sampled = sink.samples(&trace);
            trace.sampled
        });
        Self {
            event: event_name(now_ms, name_random),
            caller_event: None,
            processing: Processing {
                data_class: principal
                    .as_ref()
                    .and_then(|principal| principal.data_class())
                    .map(str::to_owned),
                purpose: crate::request_path::arrival::declared::purpose(call)
                    .filter(|_| principal.is_some()),
                ..Processing::default()
            },
            api_key: principal
                .as_ref()
                .and_then(Principal::api_key)
                .map(str::to_owned),
            who: principal,
            began_ms: now_ms,
            started: Instant::now(),
            kind: kind(&call.operation),
            target: target.into(),
            method: call.operation.name(),
            operation: None,
            action: Action::default(),
            items: Vec::new(),
            input_hash,
            timings: is_traced.then(|| {
                Box::new(Mutex::new(Timings {
                    start: SystemTime::now(),
                    steps: Vec::new(),
                }))
            }),
            routing_us: None,
            fault: None,
            agent_timeout: Arc::default(),
            trace,
            activity: (call.operation.streams()
                || matches!(call.operation, Operation::Mcp(_) | Operation::Infer(_)))
            .then(Activity::default),
            routing: None,
            judgement: None,
            reserved: None,
            agent: None,
            encoder: None,
            degraded: None,
            deprecated: None,
            hidden: false,
            missing: Vec::new(),
            extensions: None,
            reply_headers: Vec::new(),
            left_out: 0,
            lineage: Lineage::default(),
            presented: Presented::default(),
            is_message: message.is_some(),
            conversation: message.and_then(|message| message.context_id.clone()),
            notified: message.and_then(|message| message.push.clone()),
        }
    }

    /// Builds the write-ahead record that precedes the call.
    pub fn intent(&self) -> Intent {
        Intent {
            event: self.event.clone(),
            timestamp_ms: self.began_ms,
            svid: self.svid(),
            action: SmolStr::new_static(self.kind.name()),
            target: self.target.clone(),
            carried: None,
        }
    }

    /// Builds the audit event that records the outcome.
    pub fn outcome(
        &self,
        cluster: &str,
        outcome: DecisionOutcome,
        reason: Option<&str>,
    ) -> AgentAuditEvent {
        let name = self.who.as_ref().map_or(UNKNOWN, Principal::name);
        let judgement = self.judgement.as_ref();
        let home = self.who.as_ref().and_then(Principal::home_cluster);
        let mut event = AgentAuditEvent::new(
            self.event.clone(),
            kgents_audit::event::Spec {
                processing: Processing {
                    to_cluster: home
                        .map(|_| cluster.to_owned())
                        .or_else(|| self.processing.to_cluster.clone()),
                    ..self.processing.clone()
                },
                timestamp: timestamp(self.began_ms),
                agent: Agent {
                    name: name.into(),
                    svid: self.svid(),
                    cluster: home.map_or(cluster, |home| &home.name).into(),
                },
                action: Action {
                    kind: SmolStr::new_static(self.kind.name()),
                    target: self.target.clone(),
                    method: SmolStr::new_static(self.method),
                    operation: self.operation.clone(),
                    input_hash: self.input_hash.clone(),
                    ..self.action.clone()
                },
                decision: Decision {
                    outcome,
                    policy: judgement
                        .map_or_else(|| "default-deny".into(), |j| Arc::clone(&j.policy).into()),
                    policies_checked: judgement
                        .map(|j| j.checked.iter().cloned().map(SmolStr::from).collect())
                        .unwrap_or_default(),
                    latency_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(0),
                    reason: reason.map(|reason| with_count(reason, self.left_out)),
                    shadow: judgement.and_then(|j| j.shadow.as_deref().cloned()),
                    audit_required: judgement.is_some_and(|j| j.audit_required),
                    fault: self
                        .fault
                        .map(|(fault, _)| SmolStr::new_static(fault.name())),
                    retry_after_seconds: self.fault.and_then(|(_, seconds)| seconds),
                    cause: None,
                },
                routing: self.routing.clone(),
                trace: Trace {
                    trace_id: self.trace.trace_id.clone(),
                    span_id: self.trace.span_id.clone(),
                },
            },
        );
        event.metadata.caller_event.clone_from(&self.caller_event);
        event.metadata.api_key.clone_from(&self.api_key);
        if let Some(who) = &self.who {
            event.metadata.group_count = Some(who.groups().len());
            event.metadata.groups = who.groups().to_vec();
        }
        event.metadata.chain = self.chain(cluster, outcome).map(Box::new);
        event
    }

    /// The event's record of the chain, unless the call began a request without presenting one.
    fn chain(&self, cluster: &str, outcome: DecisionOutcome) -> Option<kgents_audit::Chain> {
        let hop = self.trace.hop.as_ref()?;
        let delegated = hop.callers.split_first().filter(|(_, via)| !via.is_empty());
        let has_parent = delegated.is_some() || self.presented.is_follow_up;
        if !has_parent && self.presented.invalid.is_none() {
            return None;
        }
        let via = delegated.into_iter().flat_map(|(_, via)| via);
        // A call that is refused with an ended chain shows in the tree of that chain's request.
        let ended = self.presented.ended.as_ref();
        let (request, parent) = match ended.filter(|_| outcome == DecisionOutcome::Denied) {
            Some(ended) if ended.event.is_empty() => (&*ended.request, Some(&ended.request)),
            Some(ended) => (&*ended.request, Some(&ended.event)),
            None => (&*hop.request, hop.parent.as_ref().filter(|_| has_parent)),
        };
        Some(kgents_audit::Chain {
            request: request.to_owned(),
            parent: parent.cloned(),
            on_behalf_of: delegated.map(|(origin, _)| Agent {
                name: origin.name().into(),
                svid: origin.shared_svid(),
                cluster: (origin.home_cluster().map_or(cluster, |home| &home.name)).into(),
            }),
            origin_groups: delegated.map_or_else(Vec::new, |(origin, _)| origin.groups().to_vec()),
            origin_groups_digest: None,
            via: via.map(|agent| agent.svid().to_owned()).collect(),
            invalid: self.presented.invalid.map(|it| it.code().to_owned()),
        })
    }

    /// Builds the response headers. They reveal nothing about an agent hidden from the caller.
    pub(super) fn head(&self, cluster: &str) -> ReplyHead {
        let routing = self.routing.as_ref().filter(|_| !self.hidden);
        ReplyHead {
            event: self.event.clone(),
            agent: self.agent.clone(),
            cluster: self.agent.as_ref().map(|_| {
                self.processing
                    .to_cluster
                    .as_deref()
                    .unwrap_or(cluster)
                    .into()
            }),
            method: routing.map(|routing| routing.method.clone()),
            confidence: routing.map(|routing| routing.confidence as f32),
            fallback: routing.is_some_and(|routing| routing.fallback),
            encoder: routing.and(self.encoder.as_deref()).map(str::to_owned),
            degraded: routing.and(self.degraded).map(str::to_owned),
            deprecated: self.deprecated.clone().filter(|_| !self.hidden),
            missing: self.missing.clone(),
            extensions: self.extensions.clone(),
            headers: self.reply_headers.clone(),
        }
    }

    /// Records how the target was chosen.
    pub(crate) fn routed(&mut self, method: &str, confidence: f32, fallback: bool) {
        self.routing = Some(Routing {
            method: method.into(),
            confidence: kgents_ports::rounded(confidence),
            fallback,
            latency_us: self.routing_us,
            rule: None,
        });
    }

    /// The start of a step, if spans are exported.
    pub fn start_step(&self) -> Option<SystemTime> {
        self.timings.as_ref().map(|_| SystemTime::now())
    }

    /// Ends a step, which becomes a child span.
    pub fn end_step(&self, name: &'static str, start: Option<SystemTime>) {
        if let Some((timings, start)) = self.timings.as_ref().zip(start) {
            timings.lock().steps.push(Step {
                name,
                start,
                end: SystemTime::now(),
            });
        }
    }

    /// The span that adds the request's ids to log lines. It has a cost, so it is enabled only for
    /// traced requests and at the debug level.
    pub(crate) fn log_span(&self) -> tracing::Span {
        let event = self.event.as_str();
        let method = self.method;
        let trace_id = self.trace.trace_id.as_str();
        let parent_id = self.trace.parent_id.as_deref();
        match self.timings {
            Some(_) => tracing::info_span!("exchange.run", event, method, trace_id, parent_id),
            None => tracing::debug_span!("exchange.run", event, method, trace_id, parent_id),
        }
    }

    fn svid(&self) -> SmolStr {
        self.who
            .as_ref()
            .map(Principal::shared_svid)
            .unwrap_or_default()
    }
}

/// Appends to `reason` the number of similar refusals that were not recorded.
pub(crate) fn with_count(reason: &str, left_out: u64) -> String {
    match left_out {
        0 => reason.to_owned(),
        count => format!("{reason} (and {count} more, not recorded one by one)"),
    }
}
