//! Forwards a message to the agent that it names, or to the one that the router picks.

use super::interaction::Interaction;
use super::request_rules::{LEASE_ATTEMPTS, rule};
use super::subscription::began;
use super::{Done, Exchange};
use crate::ownership::caller;
use crate::ports::Route;
use crate::ports::RouteOverride;
use crate::ports::RouteRequest;
use crate::ports::{Action, Answer, CallContext, CallOrigin, PolicyRequest, Resource};
use crate::principal::Principal;
use futures_util::StreamExt;
use futures_util::stream;
use kgents_directory::Agent;
use kgents_types::{Call, Failure, FailureKind, Message, Operation, ResultMetadata, Target};
use std::sync::{Arc, OnceLock};
use tracing::Instrument;

impl Exchange {
    /// Routes, authorizes and forwards a message.
    pub async fn message(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        message: &Message,
    ) -> Result<Done, Failure> {
        let led = self.run_pre_route_rules(it, who, call)?;
        let agent = self.find(it, who, call, message, led.as_ref()).await?;
        it.target.clone_from(&agent.name);
        self.authorize_agent(it, who, &agent, Action::Invoke)?;
        self.run_post_route_rules(it, who, call, &agent.name)
            .await?;
        it.agent = Some(agent.name.clone());
        if agent.card.deprecated().is_some() {
            it.deprecated = Some(agent.name.clone());
        }
        for task in message.task_id.iter().chain(&message.reference_task_ids) {
            self.check_owner(who, &agent, task)?;
        }
        self.check_rate_limit(it, who, &agent).await?;
        if agent.is_builtin() {
            self.note_sent(&mut it.processing, who, &agent);
            let done = self
                .control
                .builtin(self, it, who, (&agent.name, message), call)
                .await?;
            if let Done::Once(payload) = &done {
                it.converse(&ResultMetadata::of(payload));
            }
            return Ok(done);
        }
        if let Some(context) = &message.context_id {
            self.check_conversation(who, &agent, context)?;
            // Before the agent has it: nobody may come in between.
            it.own_conversation(context);
        }
        let whole = without_stream(call, &agent)?;
        let call = whole.as_ref().unwrap_or(call);
        self.reserve(it, who, &agent).await?;
        let aimed = self.select_mcp_tool(call, &agent);
        let call = aimed.as_ref().unwrap_or(call);
        self.forward(it, who, call, &agent).await
    }

    /// Where to: the agent that was named, the one that has the task, or the
    /// one the router finds.
    async fn find(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        message: &Message,
        led: Option<&RouteOverride>,
    ) -> Result<Arc<Agent>, Failure> {
        if let Target::Agent(name) = &call.target {
            let (agent, method, confidence) = self.router.by_name(name)?;
            it.routed(method, confidence, false);
            return Ok(agent);
        }
        if let Some(task) = &message.task_id {
            let agent = self.owner_of(who, task)?;
            it.routed("exact", 1.0, false);
            return Ok(agent);
        }
        self.authorize(
            it,
            who,
            PolicyRequest::new(Action::Ask, Resource::Mesh),
            "the mesh",
        )?;
        let asking = RouteRequest {
            text: &message.text,
            context: message.context_id.as_deref(),
            rule: led.map(rule),
            explain: false,
            event: &it.event,
            without: None,
        };
        let asked = tokio::time::Instant::now();
        let routed = Arc::clone(&self.router).route(who, &asking).await?;
        it.end_routing(asked);
        self.decided(it, who, &message.text, &routed);
        it.deprecated.clone_from(&routed.instead_of);
        if let Some(context) = message.context_id.as_deref()
            && routed.ends_conversation
        {
            self.evidence.ended(&caller(who), context);
        }
        match routed.agent {
            Some(agent) => Ok(agent),
            None => {
                self.permit_denied(it, who, &routed)?;
                Err(nobody(&routed))
            }
        }
    }

    /// Fails as who calls it by name would, where the very words name an agent that policies
    /// keep from the caller.
    fn permit_denied(
        &self,
        it: &mut Interaction,
        who: &Principal,
        routed: &Route,
    ) -> Result<(), Failure> {
        let directory = self.evidence.directory();
        let denied = routed.denied.as_deref();
        let Some(agent) = denied.and_then(|name| directory.agent(name)) else {
            return Ok(());
        };
        it.target.clone_from(&agent.name);
        self.authorize_agent(it, who, agent, Action::Invoke)?;
        self.authorize_agent(it, who, agent, Action::Route)
    }

    /// Records a routing decision: in the metrics, for the audit event, and for later feedback.
    pub fn decided(&self, it: &mut Interaction, who: &Principal, text: &str, route: &Route) {
        self.metrics.count_decision(route.method);
        self.control.routed(&it.event, who, text, route);
        it.routed(route.method, route.confidence, route.fallback);
        it.encoder.clone_from(&route.encoder);
        it.degraded = route.degraded;
    }

    /// Reserve and intend: what may be spent is set aside, and the trail says
    /// what is about to happen, before it does.
    pub(super) async fn reserve(
        &self,
        it: &mut Interaction,
        who: &Principal,
        agent: &Agent,
    ) -> Result<(), Failure> {
        if who.home_cluster().is_some() {
            // The caller's own cluster pays.
            return self.intend(it).await;
        }
        let mut reserved = self.try_reserve(it, who, agent);
        for _ in 0..LEASE_ATTEMPTS {
            let is_short = matches!(&reserved, Err(it) if it.kind == FailureKind::BudgetExhausted);
            let Some(asking) = is_short.then(|| self.budget.replenish()).flatten() else {
                break;
            };
            let may_help = asking.await;
            reserved = self.try_reserve(it, who, agent);
            if !may_help {
                break;
            }
        }
        self.intended(it, reserved?).await
    }

    fn try_reserve(
        &self,
        it: &mut Interaction,
        who: &Principal,
        agent: &Agent,
    ) -> Result<crate::ports::LogPosition, Failure> {
        let span = tracing::debug_span!("budget.reserve", tokens = tracing::field::Empty);
        let _entered = span.enter();
        let mut reservation = self.budget.quote(who, agent);
        // The card names the amount, and a call that is cut off is charged all of it.
        reservation.tokens = reservation.tokens.min(self.limits.claim_tokens_max);
        let tokens = reservation.tokens;
        span.record("tokens", tokens);
        let place = self.audit.intend(it.intent(), Some(reservation))?;
        it.reserved = Some(tokens);
        Ok(place)
    }

    /// Says in the trail what is about to be done, when nothing is spent on it.
    pub async fn intend(&self, it: &Interaction) -> Result<(), Failure> {
        let place = self.audit.intend(it.intent(), None)?;
        self.intended(it, place).await
    }

    /// Waits until the intent at `place` is durable, if that is required.
    pub async fn intended(
        &self,
        it: &Interaction,
        place: crate::ports::LogPosition,
    ) -> Result<(), Failure> {
        let is_required = it
            .judgement
            .as_ref()
            .is_some_and(|decision| decision.audit_required);
        // A log that has just failed would leave calls without a trace.
        if self.strict || is_required || self.audit.is_failing() {
            self.audit.durable(place).await?;
        }
        Ok(())
    }

    /// Do: send it on and take the answer back.
    pub(super) async fn forward(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Done, Failure> {
        match self.call_agent(it, who, call, agent).await? {
            Answer::Once(payload) => {
                began(call, &payload)?;
                it.note(&ResultMetadata::of(&payload));
                Ok(Done::Once(payload))
            }
            Answer::Events(mut events) => match events.next().await {
                // What fails before its first event is answered like a call.
                Some(Err(failure)) => Err(failure),
                Some(Ok(first)) => {
                    began(call, &first)?;
                    // It has an owner before anybody asks for it, or is notified of it.
                    it.note(&ResultMetadata::of(&first));
                    let events = stream::iter([Ok(first)]).chain(events);
                    Ok(Done::Events(events.boxed()))
                }
                None => Err(empty_stream(&agent.name)),
            },
        }
    }

    /// Calls the agent; its answer is not looked at yet.
    pub(super) async fn call_agent(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Answer, Failure> {
        let routing = it.routing.as_ref();
        let span = tracing::debug_span!(
            "agent.invoke",
            agent.source = who.name(),
            agent.target = agent.name,
            routing.method = routing.map(|routing| routing.method.as_str()),
            routing.score = routing.map(|routing| routing.confidence),
            span_id = it.trace.span_id,
            result.success = tracing::field::Empty,
            result.tokens = tracing::field::Empty,
        );
        if let Some(subject) = agent
            .card
            .labels
            .get(super::SUBJECT_LABEL)
            .filter(|_| who.subject().is_none())
        {
            self.note_subject(it, subject, call).await?;
        }
        self.note_sent(&mut it.processing, who, agent);
        it.dial(span.clone());
        it.reauthorization.calls_agent(call, agent);
        if matches!(call.operation, Operation::SendMessage(_)) && !agent.card.is_server() {
            return self.send(it, (who, agent), call, span).await;
        }
        let activated = OnceLock::new();
        let about = CallContext {
            trace: &it.trace,
            extensions: call.extensions.as_deref(),
            activated: Some(&activated),
            who: Some(who),
            deadline: self.deadline(it),
            activity: it.activity.as_ref(),
            is_routed: call.target == Target::Mesh,
            origin: Some(CallOrigin {
                event: &it.event,
                headers: &call.headers,
            }),
        };
        let dialling = self.dial.dial(agent, &call.operation, &about);
        let answer = dialling.instrument(span).await?;
        it.extensions = activated.into_inner();
        Ok(answer)
    }
}

/// The call as an agent without streams takes it, for who asked the mesh, whose own card
/// promises them: the one answer is an event then. Who names the agent can read its card.
/// Source: A2A 1.0.1 §3.3.4.
fn without_stream(call: &Call, agent: &Agent) -> Result<Option<Call>, Failure> {
    let Operation::StreamMessage(message) = &call.operation else {
        return Ok(None);
    };
    if agent.card.streaming || agent.card.is_server() {
        return Ok(None);
    }
    if call.target != Target::Mesh {
        return Err(no_streams(agent).hint("send SendMessage"));
    }
    Ok(Some(Call {
        operation: Operation::SendMessage(message.clone()),
        ..call.clone()
    }))
}

/// The answer to who wants a stream of an agent whose card has none.
pub(super) fn no_streams(agent: &Agent) -> Failure {
    let message = format!(
        "`{}` does not support streaming, according to its card",
        agent.name
    );
    Failure::new(FailureKind::Unsupported, message)
}

fn empty_stream(agent: &str) -> Failure {
    Failure::new(
        FailureKind::InvalidAgentResponse,
        format!("`{agent}` sent an empty stream"),
    )
}

fn nobody(routed: &Route) -> Failure {
    let near: Vec<String> = routed
        .alternatives
        .iter()
        .map(|(agent, confidence)| format!("{agent} {:.2}", hundredths(*confidence)))
        .collect();
    let mut failure = Failure::new(FailureKind::NobodyFound, routed.reason.clone()).hint(
        "rephrase the request, name an agent, or set `fallback` to an agent that you may call",
    );
    if !near.is_empty() {
        failure = failure.fact("nearest", near.join(", "));
    }
    failure
}

/// A confidence to two digits as the router's reasons have it: rounded down, so that none
/// reads as having reached a threshold that it is below.
fn hundredths(confidence: f32) -> f32 {
    // The small addend keeps 0.29 (stored as 0.28999999) from reading 0.28.
    (confidence * 100.0 + 1e-3).floor() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_are_told_as_the_reason_tells_them() {
        for (confidence, told) in [(0.068, "0.06"), (0.29, "0.29"), (0.7999, "0.79")] {
            assert_eq!(format!("{:.2}", hundredths(confidence)), told);
        }
    }
}
