//! Collects the facts about one request for its audit event and response headers.

mod action;
mod caller;
mod decision;
mod reply;
mod routing;
mod timing;

pub use action::ActionFacts;
pub(crate) use action::NO_NAME;
pub use caller::CallerFacts;
pub(crate) use caller::HeldCall;
pub use decision::DecisionFacts;
pub(crate) use decision::with_count;
pub use reply::ReplyFacts;
pub use routing::RoutingFacts;
pub use timing::Timing;

use crate::request_path::Refusal;
use crate::request_path::arrival::declared::purpose;
use kgents_audit::event::Spec;
use kgents_audit::{
    AgentAuditEvent, DecisionOutcome, Intent, IntentDetails, Processing, Trace, event_name, groups,
    timestamp,
};
use kgents_ports::principal::Principal;
use kgents_ports::spans::sink;
use kgents_ports::trace::{Propagators, TraceContext, is_traceparent};
use kgents_ports::{PolicyDecision, Random};
use kgents_types::audit::Reason;
use kgents_types::{Call, Failure, ReplyHead};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The facts about one request that its audit event and response headers are made from. It holds no
/// port, so an admission step can take it.
pub struct AuditContext {
    /// The name of its audit event.
    pub event: SmolStr,
    /// Its trace context.
    pub trace: TraceContext,
    /// Its caller.
    pub caller: CallerFacts,
    /// What it does, and to which target.
    pub action: ActionFacts,
    /// How its agent was chosen.
    pub routing: RoutingFacts,
    /// What was decided about it.
    pub decision: DecisionFacts,
    /// The declared data class, purpose and subject, and where the data was sent.
    pub processing: Processing,
    /// Its further response headers.
    pub reply: ReplyFacts,
    /// Its times.
    pub timing: Timing,
    /// The digests of the replaced deciders at its arrival.
    pub deciders: Option<Arc<BTreeMap<String, String>>>,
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
        let own = call.traceparent.as_deref();
        let own = own.filter(|header| Propagators::carry("traceparent") && is_traceparent(header));
        let parent = own.or(chain_traceparent);
        let mut trace = TraceContext::new(parent, trace_random).propagating(&call.propagated);
        if let Some(parent) = parent.filter(|_| sink().is_none()) {
            trace.forward(parent);
        }
        let is_traced = sink().is_some_and(|sink| {
            trace.sampled = sink.samples(&trace);
            trace.sampled
        });
        let data_class = principal.as_ref().and_then(Principal::data_class);
        Self {
            event: event_name(now_ms, name_random),
            trace,
            processing: Processing {
                data_class: data_class.map(str::to_owned),
                purpose: purpose(call).filter(|_| principal.is_some()),
                ..Processing::default()
            },
            caller: CallerFacts::new(principal),
            action: ActionFacts::new(call, input_hash),
            routing: RoutingFacts::default(),
            decision: DecisionFacts::default(),
            reply: ReplyFacts::default(),
            timing: Timing::start(call, now_ms, is_traced),
            deciders: None,
        }
    }

    /// Builds the write-ahead record that precedes the call.
    pub fn intent(&self, cluster: &str) -> Intent {
        Intent {
            event: self.event.clone(),
            timestamp_ms: self.timing.began_ms,
            svid: self.caller.svid(),
            action: self.action.kind.clone(),
            target: self.action.target.clone(),
            trace_id: Some(self.trace.trace_id.clone()),
            details: Some(Box::new(self.intent_details(cluster))),
            carried: None,
        }
    }

    fn intent_details(&self, cluster: &str) -> IntentDetails {
        let hop = self.trace.hop.as_ref();
        let mut chain =
            hop.and_then(|hop| self.caller.chain(hop, cluster, DecisionOutcome::Failed));
        if let Some(chain) = &mut chain
            && let Some(digest) = groups::digest(&chain.origin_groups)
        {
            chain.origin_groups.clear();
            chain.origin_groups_digest = Some(digest);
        }
        let principal = self.caller.principal.as_ref();
        let home = principal.and_then(Principal::home_cluster);
        IntentDetails {
            method: self.action.method.clone(),
            input_hash: self.action.input_hash.clone(),
            tool: self.action.tool.clone(),
            approval: self.action.approval.clone(),
            task: self.processing.task.clone(),
            subject: self.processing.subject.clone(),
            api_key: self.caller.api_key.clone(),
            cluster: home.map(|home| home.name.as_str().into()),
            chain: chain.map(Box::new),
        }
    }

    /// Builds the audit event that records the outcome.
    pub fn outcome(
        &self,
        cluster: &str,
        outcome: DecisionOutcome,
        reason: Option<Reason>,
    ) -> AgentAuditEvent {
        let principal = self.caller.principal.as_ref();
        let mut processing = self.processing.clone();
        if principal.and_then(Principal::home_cluster).is_some() {
            processing.to_cluster = Some(cluster.to_owned());
        }
        let latency = self.timing.started.elapsed();
        let spec = Spec {
            processing,
            timestamp: timestamp(self.timing.began_ms),
            agent: self.caller.record(cluster),
            action: self.action.record(),
            decision: self.decision.record(outcome, reason, latency),
            routing: self.routing.chosen.clone(),
            trace: Trace {
                trace_id: self.trace.trace_id.clone(),
                span_id: self.trace.span_id.clone(),
            },
        };
        let mut event = AgentAuditEvent::new(self.event.clone(), spec);
        event.metadata.caller_event.clone_from(&self.caller.event);
        event.metadata.api_key.clone_from(&self.caller.api_key);
        event.metadata.deciders = self.deciders.as_deref().cloned().unwrap_or_default();
        if let Some(principal) = principal {
            event.metadata.group_count = Some(principal.groups().len());
            event.metadata.groups = principal.groups().to_vec();
        }
        if let Some(hop) = &self.trace.hop {
            event.metadata.chain = self.caller.chain(hop, cluster, outcome).map(Box::new);
        }
        event
    }

    /// Builds the response headers. They reveal nothing about an agent hidden from the caller.
    pub(crate) fn head(&self, cluster: &str) -> ReplyHead {
        let is_visible = !self.decision.is_hidden;
        let routing = self.routing.chosen.as_ref().filter(|_| is_visible);
        let cluster = self.processing.to_cluster.as_deref().unwrap_or(cluster);
        ReplyHead {
            event: self.event.clone(),
            agent: self.action.agent.clone(),
            cluster: self.action.agent.as_ref().map(|_| cluster.into()),
            method: routing.map(|routing| routing.method.as_str().into()),
            confidence: routing.map(|routing| routing.confidence as f32),
            fallback: routing.is_some_and(|routing| routing.fallback),
            encoder: routing
                .and(self.routing.encoder.as_deref())
                .map(str::to_owned),
            degraded: routing.and(self.routing.degraded).map(str::to_owned),
            deprecated: self.routing.deprecated.clone().filter(|_| is_visible),
            missing: self.reply.missing.clone(),
            extensions: self.reply.extensions.clone(),
            headers: self.reply.headers.clone(),
        }
    }

    /// Records the decision behind a refusal, and returns the failure for the caller.
    pub(crate) fn refuse(&mut self, refusal: Refusal) -> Failure {
        if let Some((decision, is_hidden)) = refusal.decision.map(|decision| *decision) {
            self.decision.judgement = Some(decision);
            self.decision.is_hidden = is_hidden;
        }
        refusal.failure
    }

    /// The inverse of [`Self::refuse`], for a step that records each of its decisions at once.
    pub(crate) fn refusal(&self, failure: Failure) -> Refusal {
        let denial = self
            .decision
            .judgement
            .as_ref()
            .filter(|decision| !decision.allowed);
        let decision = denial.map(|denial| Box::new((denial.clone(), self.decision.is_hidden)));
        Refusal { failure, decision }
    }

    /// Records the result of a policy check.
    pub(crate) fn record(
        &mut self,
        checked: Result<PolicyDecision, Refusal>,
    ) -> Result<(), Failure> {
        let decision = checked.map_err(|refusal| self.refuse(refusal))?;
        self.decision.judgement = Some(decision);
        Ok(())
    }

    /// Names what the request acts on.
    pub fn set_target(&mut self, target: impl AsRef<str>) {
        self.action.target = target.as_ref().into();
    }

    /// Describes a model call. It counts as sent once it names a provider.
    pub fn set_inference(&mut self, inference: kgents_audit::Inference) {
        self.processing.sent |= inference.provider.is_some();
        self.processing.inference = Some(inference);
    }

    /// The model or alias that a model call is for, once it is resolved.
    pub(crate) fn model(&self) -> Option<&str> {
        let inference = self.processing.inference.as_ref()?;
        Some(inference.alias.as_ref().unwrap_or(&inference.model))
    }

    /// Records the latency of a routing call that began at `started`.
    pub(crate) fn end_routing(&mut self, started: Instant) {
        let elapsed = started.elapsed();
        self.routing.latency_us = u64::try_from(elapsed.as_micros()).ok();
        let now = self.timing.start_step();
        let start = now.and_then(|now| now.checked_sub(elapsed));
        self.timing.end_step("router.resolve", start);
    }

    /// The span that adds the request's ids to log lines. It has a cost, so it is enabled only for
    /// traced requests and at the debug level.
    pub(crate) fn log_span(&self) -> tracing::Span {
        let event = self.event.as_str();
        let method = self.action.method.label();
        let trace_id = self.trace.trace_id.as_str();
        let parent_id = self.trace.parent_id.as_deref();
        let caller = &self.caller;
        match self.timing.spans {
            Some(_) => tracing::info_span!(
                "exchange.run",
                event,
                caller_event = caller.caller_event(),
                held_event = caller.held_event(),
                method,
                trace_id,
                parent_id
            ),
            None => tracing::debug_span!(
                "exchange.run",
                event,
                caller_event = caller.caller_event(),
                held_event = caller.held_event(),
                method,
                trace_id,
                parent_id
            ),
        }
    }
}
