//! A request in flight. Its outcome is recorded and its reservation settled exactly once, even
//! if it is cancelled or panics.

use super::Exchange;
use super::audit_context::AuditContext;
use super::reauthorize::{Reauthorization, Revocation};
use crate::metrics::Interaction as Labels;
use crate::ownership::TaskOwner;
use crate::ports::{Effects, LogPosition};
use crate::spans::{Finished, sink};
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_types::{Failure, FailureKind, ResultMetadata};
use std::ops::{Deref, DerefMut};
use std::time::SystemTime;
use tracing::Span;

/// Why a call has no other outcome: nobody waits for it any more.
const CANCELLED: &str = "CANCELLED";

/// A case with its outcome still to come. Dropping it is an outcome too.
pub struct Interaction {
    pub(super) exchange: Exchange,
    case: AuditContext,
    /// Tells when its stream must end.
    pub reauthorization: Reauthorization,
    /// Tokens used in all, once the agent has told.
    tokens: Option<u64>,
    /// Tokens that count as used although nobody told of them.
    untold: u64,
    /// A task that began, and that the trail has to carry.
    task: Option<TaskOwner>,
    /// Conversations that began, and that the trail has to carry.
    conversations: Vec<TaskOwner>,
    /// Whether the task of this interaction was looked at.
    has_task: bool,
    /// Whether its conversation was.
    has_context: bool,
    /// Whether an agent may be at work for it.
    dialled: bool,
    /// The span of the call, open until it is known how that went.
    invoke: Span,
    /// The event of a traced interaction, and when it was appended.
    traced: Option<Box<(AgentAuditEvent, SystemTime)>>,
    open: bool,
}

impl Interaction {
    pub(super) fn begin(exchange: &Exchange, case: AuditContext) -> Self {
        exchange.metrics.active.inc();
        Self {
            exchange: exchange.clone(),
            case,
            reauthorization: Reauthorization::default(),
            tokens: None,
            untold: 0,
            task: None,
            conversations: Vec::new(),
            has_task: false,
            has_context: false,
            dialled: false,
            invoke: Span::none(),
            traced: None,
            open: true,
        }
    }

    /// Its exchange.
    pub const fn exchange(&self) -> &Exchange {
        &self.exchange
    }

    /// Sets the tokens that it is charged.
    pub const fn used(&mut self, tokens: u64) {
        self.tokens = Some(tokens);
    }

    /// The part of a reported usage that is believed. A larger claim is noted in the audit event,
    /// where it raises an anomaly.
    pub fn bound_claim(&mut self, claimed: u64) -> u64 {
        let tokens_max = self.exchange.limits.claim_tokens_max;
        self.case.processing.claimed_tokens = (claimed > tokens_max).then_some(claimed);
        claimed.min(tokens_max)
    }

    /// Notes the owner of an id of stored state. The outcome's record makes it durable.
    pub fn own_state(&mut self, owner: TaskOwner) {
        if self.exchange.evidence.own(&owner) {
            self.conversations.push(owner);
        }
    }

    /// An agent is called from here on.
    pub fn dial(&mut self, span: Span) {
        self.dialled = true;
        self.invoke = span;
    }

    /// Takes in what an answer, or one event of it, tells: tokens used, and a
    /// task that has an owner from now on.
    pub fn note(&mut self, facts: &ResultMetadata) {
        if !self.case.is_message {
            return;
        }
        // An agent may tell its usage more than once; the last is the total.
        if let Some(claimed) = facts.tokens {
            self.tokens = Some(self.bound_claim(claimed));
        }
        if !self.has_context
            && let Some(context) = &facts.context_id
        {
            self.own_conversation(context);
        }
        self.converse(facts);
        if let Some(task) = &facts.task_id {
            self.own(task);
        }
    }

    /// Notes that a task began, which is its caller's from now on.
    pub fn own(&mut self, task: &str) {
        if self.has_task {
            return;
        }
        if let (Some(who), Some(agent)) = (&self.case.who, &self.case.agent) {
            self.has_task = true;
            self.case.processing.task = Some(task.to_owned());
            let owner = TaskOwner {
                agent: agent.clone(),
                task: task.to_owned(),
                caller: crate::ownership::caller(who),
            };
            self.task = self.exchange.evidence.own(&owner).then_some(owner);
        }
    }

    /// Notes that a conversation is its caller's from now on: one that nobody else had, or
    /// that the agent gave.
    pub fn own_conversation(&mut self, context: &str) {
        if let (Some(who), Some(agent)) = (&self.case.who, &self.case.agent) {
            let owner = TaskOwner::of_conversation(agent, context, crate::ownership::caller(who));
            let news = owner.filter(|owner| self.exchange.evidence.own(owner));
            self.conversations.extend(news);
        }
    }

    /// Remembers who answers in a conversation, for its next question. Where the answer
    /// names none it is the caller's own, unless a later event tells another. Who takes what
    /// nobody takes has no conversation by that: the next question is anybody's again.
    pub fn converse(&mut self, facts: &ResultMetadata) {
        let is_fallback = self.case.routing.as_ref().is_some_and(|it| it.fallback);
        if self.has_context || is_fallback {
            return;
        }
        let context = facts.context_id.as_ref().or(self.case.context.as_ref());
        if let (Some(context), Some(who), Some(agent)) = (context, &self.case.who, &self.case.agent)
        {
            self.has_context = facts.context_id.is_some();
            let (evidence, caller) = (&self.exchange.evidence, crate::ownership::caller(who));
            evidence.answered(&caller, context, agent);
        }
    }

    /// It ended well: recorded when this returns, durable at the place.
    pub fn succeed(&mut self) -> Result<LogPosition, Failure> {
        self.close(DecisionOutcome::Allowed, None)
    }

    /// It ended with this failure.
    pub fn fail(&mut self, failure: &Failure) -> Result<LogPosition, Failure> {
        // After that nobody listens to what the agent may still tell. No agent fails as
        // `Unavailable`: it is the mesh that cannot go on.
        let unheard = matches!(
            failure.kind,
            FailureKind::TimedOut | FailureKind::Internal | FailureKind::Unavailable
        );
        if unheard {
            self.count_as_used();
        }
        let outcome = outcome_of(&self.case, failure);
        self.close(outcome, Some(failure.codes().reason))
    }

    /// Notes why its stream is cut off, and returns the failure to end it with.
    pub fn revoke(&mut self, revocation: Revocation) -> Failure {
        self.count_as_used();
        if let Some((decision, is_hidden)) = revocation.denial.map(|denial| *denial) {
            (self.case.judgement, self.case.hidden) = (Some(decision), is_hidden);
        }
        revocation.failure
    }

    /// It ended well, and the record of that is appended already.
    pub fn recorded(&mut self) {
        self.open = false;
        self.count(DecisionOutcome::Allowed);
        self.traced = self.start_step().map(|now| {
            Box::new((
                self.outcome(&self.exchange.cluster, DecisionOutcome::Allowed, None),
                now,
            ))
        });
    }

    /// Resolves when the record cannot be lost any more.
    pub async fn kept(&self, place: LogPosition) -> Result<(), Failure> {
        self.exchange.audit.durable(place).await
    }

    /// Whether its outcome is still to come.
    pub const fn is_open(&self) -> bool {
        self.open
    }

    /// What an agent does not report counts as used, or hanging up early would
    /// be a way not to pay.
    fn count_as_used(&mut self) {
        if self.dialled && self.tokens.is_none() {
            self.untold = self.case.reserved.unwrap_or(0);
        }
    }

    fn close(
        &mut self,
        outcome: DecisionOutcome,
        reason: Option<&str>,
    ) -> Result<LogPosition, Failure> {
        self.open = false;
        self.invoke
            .record("result.success", outcome == DecisionOutcome::Allowed);
        if let Some(tokens) = self.tokens {
            self.exchange.metrics.tokens.inc_by(tokens);
            self.invoke.record("result.tokens", tokens);
        }
        self.invoke = Span::none();
        self.count(outcome);
        self.case.processing.tokens = self.tokens;
        let event = self.case.outcome(&self.exchange.cluster, outcome, reason);
        self.traced = self.start_step().map(|now| Box::new((event.clone(), now)));
        let effects = Effects {
            used: self.tokens.unwrap_or(self.untold),
            task: self.task.take(),
            conversations: std::mem::take(&mut self.conversations),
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
            method: self.case.method,
            outcome,
        };
        metrics.interactions.get_or_create(&labels).inc();
        let elapsed = self.case.started.elapsed();
        let exemplar = self
            .timings
            .as_ref()
            .map(|_| [("trace_id", self.trace.trace_id.clone())]);
        metrics
            .duration
            .observe(elapsed.as_secs_f64(), exemplar, None);
    }
}

impl Drop for Interaction {
    fn drop(&mut self) {
        if self.open {
            self.count_as_used();
            let reason = if std::thread::panicking() {
                FailureKind::Internal.code()
            } else {
                CANCELLED
            };
            // Nobody waits for this to be durable. The next group takes it along.
            let _ = self.close(DecisionOutcome::Failed, Some(reason));
        }
        if let Some((event, appended)) = self.traced.take().map(|traced| *traced) {
            self.end_step("audit.commit", Some(appended));
            if let Some((sink, timings)) = sink().zip(self.case.timings.take()) {
                sink.record(Finished {
                    event,
                    parent_id: self.case.trace.parent_id.take(),
                    timings,
                });
            }
        }
    }
}

impl Deref for Interaction {
    type Target = AuditContext;

    fn deref(&self) -> &AuditContext {
        &self.case
    }
}

impl DerefMut for Interaction {
    fn deref_mut(&mut self) -> &mut AuditContext {
        &mut self.case
    }
}

fn outcome_of(case: &AuditContext, failure: &Failure) -> DecisionOutcome {
    match failure.kind {
        FailureKind::Unauthenticated
        | FailureKind::Denied
        | FailureKind::BudgetExhausted
        | FailureKind::RateLimited => DecisionOutcome::Denied,
        // Refused to see it, which the caller is told as "there is none".
        FailureKind::UnknownAgent if case.hidden => DecisionOutcome::Denied,
        _ => DecisionOutcome::Failed,
    }
}
