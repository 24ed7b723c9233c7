//! A request in flight. Its outcome is recorded and its reservation settled exactly once, even
//! if it is cancelled or panics.

mod cause;
mod chain;
mod owners;
mod results;

use crate::request_path::admission::reflexes::ReflexState;
use crate::request_path::response::McpResponse;
use crate::request_path::{AuditContext, Exchange, Reauthorization, Refusal};
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::delegation::{CallGuard, ChainEffects, Reserved};
use kgents_ports::metrics::Interaction as Labels;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::spans::{Finished, sink};
use kgents_ports::{Effects, LogPosition, ResponseRules};
use kgents_types::audit::{ActionType, Reason};
use kgents_types::result_metadata::UsageMeter;
use kgents_types::{
    Cause, Failure, FailureKind, McpCall, Payload, ReplyHead, ResultMetadata, TaskState,
};
use std::sync::Arc;
use std::time::SystemTime;
use tracing::Span;

/// A request whose outcome is not recorded yet. Dropping it records a cancellation.
pub struct Interaction {
    pub(crate) exchange: Exchange,
    pub(crate) context: AuditContext,
    /// Decides when its stream must end.
    pub reauthorization: Reauthorization,
    /// The replica that answered. Before the call, the one that an MCP `requestState` names.
    pub(crate) replica: Option<ReplicaId>,
    /// Set once the request has been forwarded to an MCP server.
    pub(crate) mcp_response: Option<McpResponse>,
    /// What its request reflexes have left for later ones.
    pub(crate) reflex_state: ReflexState,
    /// The reflexes that see its response, from its admission until its response ends.
    pub(crate) response_rules: Option<Box<dyn ResponseRules>>,
    /// Keeps the token that the agent got valid.
    pub open_call: Option<Arc<CallGuard>>,
    /// Its reservation under the request's cap.
    pub(crate) under_cap: Option<Reserved>,
    /// The changes of its request, to be stored with the outcome.
    chain_effects: ChainEffects,
    /// Total token usage, once the agent has reported it.
    tokens: Option<u64>,
    /// The most tokens that its agent may report.
    pub(crate) claim_tokens_max: u64,
    /// Adds up the agent's reports.
    usage: UsageMeter,
    /// Tokens to charge if the agent reports no usage.
    unreported_tokens: u64,
    /// A new task's owner, to be stored with the outcome.
    task: Option<TaskOwner>,
    /// The owners of new conversations, to be stored with the outcome.
    conversations: Vec<TaskOwner>,
    /// Whether the task's owner was recorded.
    has_task: bool,
    /// Whether a response has named the conversation.
    has_context: bool,
    /// The latest record of this call's agent as the holder of its conversation.
    holder: Option<TaskOwner>,
    /// Whether the request may have reached an agent.
    called_upstream: bool,
    /// The span of the upstream call, open until the outcome is known.
    invoke_span: Span,
    /// The event of a traced interaction, and when it was appended.
    traced: Option<Box<(AgentAuditEvent, SystemTime)>>,
    /// The reason to record if the agent's response says that its tool or task failed.
    pub(crate) reported_failure: Option<Reason>,
    /// The facts behind its failure, for the audit event.
    cause: Option<Box<kgents_audit::Cause>>,
    /// The words of its failure.
    failure_text: Option<Box<kgents_ports::FailureText>>,
    open: bool,
}

impl Interaction {
    pub(crate) fn begin(exchange: &Exchange, mut context: AuditContext) -> Self {
        exchange.metrics.active.inc();
        context.deciders = exchange.policy.replaced_deciders();
        Self {
            exchange: exchange.clone(),
            context,
            reauthorization: Reauthorization::default(),
            replica: None,

            mcp_response: None,
            reflex_state: ReflexState::default(),
            response_rules: None,
            open_call: None,
            under_cap: None,
            chain_effects: ChainEffects::default(),
            tokens: None,
            claim_tokens_max: exchange.limits.claim_tokens_max,
            usage: UsageMeter::default(),
            unreported_tokens: 0,
            task: None,
            conversations: Vec::new(),
            has_task: false,
            has_context: false,
            holder: None,
            called_upstream: false,
            invoke_span: Span::none(),
            traced: None,
            reported_failure: None,
            cause: None,
            failure_text: None,
            open: true,
        }
    }

    /// The exchange that serves this request.
    pub const fn exchange(&self) -> &Exchange {
        &self.exchange
    }

    /// The facts that are known about the request so far.
    pub const fn context(&self) -> &AuditContext {
        &self.context
    }

    /// Builds the response headers.
    pub fn head(&self) -> ReplyHead {
        self.context.head(&self.exchange.cluster)
    }

    /// Sets the number of tokens to charge.
    pub const fn used(&mut self, tokens: u64) {
        self.tokens = Some(tokens);
    }

    /// Caps reported usage at `claim_tokens_max`. A larger claim is noted in the audit event, where
    /// it raises an anomaly.
    pub fn bound_claim(&mut self, claimed: u64) -> u64 {
        let tokens_max = self.claim_tokens_max;
        self.context.processing.claimed_tokens = (claimed > tokens_max).then_some(claimed);
        claimed.min(tokens_max)
    }

    /// Marks the start of the upstream call.
    pub fn note_upstream_call(&mut self, span: Span) {
        self.called_upstream = true;
        self.invoke_span = span;
    }

    /// Records the token usage, task and conversation in a response or stream event.
    pub fn note(&mut self, facts: &ResultMetadata, payload: &Payload) {
        if let Some(task) = &facts.task_id
            && facts.terminal
            && facts.state.is_some()
        {
            self.end_task(task);
        }
        if facts.state == Some(TaskState::Failed) {
            self.note_failed_task(payload);
        }
        if !self.context.action.is_message {
            return;
        }
        self.open_call.iter().for_each(|call| call.observe(facts));
        if let Some(claimed) = self.usage.add(facts) {
            self.tokens = Some(self.bound_claim(claimed));
        }
        if !self.has_context
            && let Some(context) = &facts.context_id
        {
            self.own_conversation(context);
        }
        self.record_conversation(facts, payload);
        if let Some(task) = &facts.task_id {
            self.own(task);
        }
    }

    /// Notes whether the last event of a tool call says that the tool failed.
    pub(crate) fn note_tool_result(&mut self, event: &Payload) {
        let is_call =
            self.context.action.tool.is_some() && self.context.action.kind != ActionType::HoldCall;
        if is_call && McpCall::is_tool_error(event) {
            self.reported_failure = Some(Reason::ToolError);
            self.note_reported_text(event);
        }
    }

    /// Records that the agent has answered. Returns the log position to wait on for durability.
    pub fn succeed(&mut self) -> Result<LogPosition, Failure> {
        match self.reported_failure.clone() {
            None => self.close(DecisionOutcome::Allowed, None),
            reason => self.close(DecisionOutcome::Failed, reason),
        }
    }

    /// Records `failure`. Returns the log position to wait on for durability.
    pub fn fail(&mut self, failure: &Failure) -> Result<LogPosition, Failure> {
        // In these cases the mesh stops reading before the agent can report its usage.
        // `Unavailable` always comes from the mesh, never from an agent.
        let is_abandoned = matches!(
            failure.kind,
            FailureKind::TimedOut | FailureKind::Internal | FailureKind::Unavailable
        );
        if is_abandoned && !failure.is_undelivered {
            self.charge_reservation();
        }
        if self.called_upstream && self.context.action.kind != ActionType::Infer {
            let seconds = failure
                .find_fact(RETRY_AFTER_FACT)
                .and_then(|seconds| seconds.parse().ok());
            self.context.decision.fault = failure.agent_fault().map(|fault| (fault, seconds));
        }
        self.note_failure(failure);
        let outcome = outcome_of(&self.context, failure);
        // The caller's error code keeps its client from blaming its own key. Views list the reason, so
        // that says what happened.
        let rejection = failure
            .cause()
            .filter(|cause| *cause == Cause::CredentialsRejected);
        let reason = rejection.map_or(failure.codes().reason, Cause::code);
        self.close(outcome, Some(reason.into()))
    }

    /// Records why the stream is revoked, and returns the failure to end it with.
    pub fn revoke(&mut self, refusal: Refusal) -> Failure {
        tracing::debug!(
            event = %self.context.event,
            caller_event = self.context.caller.caller_event(),
            held_event = self.context.caller.held_event(),
            code = refusal.failure.kind.code(),
            policy = refusal.policy(),
            "ending a stream that is no longer allowed"
        );
        self.charge_reservation();
        self.refuse(refusal)
    }

    /// Closes an interaction whose success event was already appended to the log.
    pub fn recorded(&mut self) {
        self.open = false;
        self.count(DecisionOutcome::Allowed);
        self.traced = self.context.timing.start_step().map(|now| {
            Box::new((
                self.context
                    .outcome(&self.exchange.cluster, DecisionOutcome::Allowed, None),
                now,
            ))
        });
    }

    /// Resolves when the record at `position` is durable.
    pub async fn kept(&self, place: LogPosition) -> Result<(), Failure> {
        self.exchange.audit.durable(place).await
    }

    /// Whether the outcome is not recorded yet.
    pub const fn is_open(&self) -> bool {
        self.open
    }

    /// Charges the whole reservation if the agent reported no usage. Otherwise a caller could avoid
    /// the charge by disconnecting early.
    fn charge_reservation(&mut self) {
        if self.called_upstream && self.tokens.is_none() {
            self.unreported_tokens = self.context.decision.reserved_tokens.unwrap_or(0);
        }
    }

    fn close(
        &mut self,
        outcome: DecisionOutcome,
        reason: Option<Reason>,
    ) -> Result<LogPosition, Failure> {
        self.open = false;
        self.close_response_rules();
        let used = self.end_chain();
        // A stream, and a call that is dropped, end outside their span.
        tracing::debug!(
            event = %self.context.event,
            caller_event = self.context.caller.caller_event(),
            held_event = self.context.caller.held_event(),
            approval = self.context.action.approval.as_deref(),
            ?outcome,
            reason = reason.as_ref().map(Reason::as_str),
            reserved_tokens = self.context.decision.reserved_tokens,
            reported_tokens = self.tokens,
            charged_tokens = used,
            "settled a call"
        );
        if self.exchange.audit.is_handed_over() {
            self.cancel_reflex_reports();
            self.exchange.metrics.active.dec();
            return Err(kgents_ports::stopping());
        }
        self.reflex_state.reports.run();
        self.invoke_span
            .record("result.success", outcome == DecisionOutcome::Allowed);
        if let Some(tokens) = self.tokens {
            self.exchange.metrics.tokens.inc_by(tokens);
            self.invoke_span.record("result.tokens", tokens);
        }
        self.invoke_span = Span::none();
        self.count(outcome);
        self.context.processing.tokens = self.tokens;
        let mut event = self
            .context
            .outcome(&self.exchange.cluster, outcome, reason);
        event.spec.decision.cause = self.cause.take();
        self.exchange
            .0
            .group_lists
            .shorten(&mut event, self.context.timing.began_ms);
        self.traced = self
            .context
            .timing
            .start_step()
            .map(|now| Box::new((event.clone(), now)));
        let effects = Effects {
            used,
            task: self.task.take(),
            conversations: std::mem::take(&mut self.conversations),
            chain: std::mem::take(&mut self.chain_effects),
            failure: self.failure_text.take(),
        };
        self.exchange.audit.conclude(event, effects)
    }

    fn count(&self, outcome: DecisionOutcome) {
        let metrics = &self.exchange.metrics;
        metrics.active.dec();
        let outcome = match outcome {
            DecisionOutcome::Allowed => "ALLOWED",
            DecisionOutcome::Denied => "DENIED",
            DecisionOutcome::Failed => "FAILED",
        };
        let labels = Labels {
            method: self.context.action.method.label(),
            outcome,
        };
        metrics.interactions.get_or_create(&labels).inc();
        let elapsed = self.context.timing.started.elapsed();
        let exemplar = self
            .context
            .timing
            .spans
            .as_ref()
            .map(|_| [("trace_id", self.context.trace.trace_id.to_string())]);
        metrics
            .duration
            .observe(elapsed.as_secs_f64(), exemplar, None);
    }
}

impl Drop for Interaction {
    fn drop(&mut self) {
        if self.open {
            self.charge_reservation();
            let reason = if std::thread::panicking() {
                Reason::Failure(FailureKind::Internal)
            } else {
                Reason::Cancelled
            };
            // Nothing waits for durability here; the next group commit includes the record.
            let _ = self.close(DecisionOutcome::Failed, Some(reason));
        }
        if let Some((event, appended)) = self.traced.take().map(|traced| *traced) {
            self.context.timing.end_step("audit.commit", Some(appended));
            if let Some((sink, timings)) = sink().zip(self.context.timing.spans.take()) {
                sink.record(Finished {
                    event,
                    parent_id: self.context.trace.parent_id.take().map(String::from),
                    timings: timings.into_inner(),
                });
            }
        }
    }
}

fn outcome_of(audit_context: &AuditContext, failure: &Failure) -> DecisionOutcome {
    match failure.kind {
        // The rate limit of a provider or an agent is no decision of the mesh.
        _ if failure.provider_error.is_some() || audit_context.decision.fault.is_some() => {
            DecisionOutcome::Failed
        }
        FailureKind::Unauthenticated
        | FailureKind::Denied
        | FailureKind::BudgetExhausted
        | FailureKind::LoopDetected
        | FailureKind::RateLimited => DecisionOutcome::Denied,
        // A denial, although the caller is told that the agent does not exist.
        FailureKind::UnknownAgent if audit_context.decision.is_hidden => DecisionOutcome::Denied,
        FailureKind::InvalidParams if Refusal::is_of_conversation(failure) => {
            DecisionOutcome::Denied
        }
        _ => DecisionOutcome::Failed,
    }
}
