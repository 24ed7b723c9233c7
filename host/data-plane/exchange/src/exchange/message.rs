//! Forwards a message to the agent that it names, or to the one that the router picks.

use super::approval::{Gate, Grant};
use super::interaction::Interaction;
use super::items::Checked;
use super::request_rules::rule;
use super::subscription::check_task_not_finished;
use super::{Done, Exchange, failover};
use futures_util::StreamExt;
use futures_util::stream;
use kgents_directory::Agent;
use kgents_ports::Route;
use kgents_ports::RouteOverride;
use kgents_ports::RouteRequest;
use kgents_ports::affinity::Affinity;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Answer, CallContext, CallOrigin, PolicyRequest, Resource};
use kgents_types::{Call, Failure, FailureKind, Message, Operation, ResultMetadata, Target};
use std::sync::{Arc, OnceLock};
use tracing::Instrument;

impl Exchange {
    /// Routes, authorizes and forwards a message.
    pub async fn message(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        message: &Message,
    ) -> Result<Done, Failure> {
        let route_override = self.run_pre_route_rules(interaction, principal, call)?;
        let (agent, route) = self
            .resolve_target(
                interaction,
                principal,
                call,
                message,
                route_override.as_ref(),
            )
            .await?;
        let delivered = self.deliver(interaction, principal, call, message, agent);
        match (delivered.await, route) {
            (Err(failure), Some(route)) if failover::applies(&route, message, &failure) => {
                // Boxed, so that it does not enlarge every call's future.
                Box::pin(self.fail_over(interaction, principal, call, message, route, failure))
                    .await
            }
            (result, _) => result,
        }
    }

    /// Applies policies, reflexes and the budget to a message for `agent`, and forwards it.
    pub(super) async fn deliver(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        message: &Message,
        agent: Arc<Agent>,
    ) -> Result<Done, Failure> {
        interaction.target.clone_from(&agent.name);
        self.authorize_agent(interaction, principal, &agent, Action::Invoke)
            .map_err(not_forwarded)?;
        self.run_post_route_rules(interaction, principal, call, &agent.name)
            .await?;
        interaction.agent = Some(agent.name.clone());
        self.admit(interaction, Some(&agent))?;
        if agent.card.deprecated().is_some() {
            interaction.deprecated = Some(agent.name.clone());
        }
        for task in message.task_id.iter().chain(&message.reference_task_ids) {
            self.check_owner(principal, &agent, task)?;
        }
        let (checked, tool_call) = if agent.card.is_server() {
            let checking = self.check_message(interaction, principal, &agent, call, message);
            Box::pin(checking).await.map_err(not_forwarded)?
        } else {
            let is_on_card = |id: &String| agent.card.skills.iter().any(|skill| skill.id == *id);
            interaction.action.skill = message.skill.clone().filter(is_on_card);
            (
                Checked::Permitted {
                    tool: None,
                    is_exempt: false,
                },
                None,
            )
        };
        let checked_call = tool_call.as_ref().unwrap_or(call);
        let grant = match self
            .gate(interaction, principal, &agent, checked_call, checked)
            .await?
        {
            Gate::Open(grant) => grant,
            Gate::Answered(done) => return Ok(done),
        };
        self.check_rate_limit(interaction, principal, &agent)
            .await?;
        if agent.is_builtin() {
            if let Some(grant) = &grant {
                grant.consume(self).await?;
            }
            self.note_sent(&mut interaction.processing, principal, &agent);
            let done = self
                .control
                .builtin(self, interaction, principal, &agent.name, message, call)
                .await?;
            if let Done::Once(payload) = &done {
                interaction.record_conversation(&ResultMetadata::of(payload));
            }
            return Ok(done);
        }
        if let Some(context) = &message.context_id {
            self.check_conversation(principal, &agent, context)?;
            // Claim it before forwarding, so that no other caller can take it meanwhile.
            interaction.own_conversation(context);
        }
        let unary = without_stream(call, &agent)?;
        let call = unary.as_ref().unwrap_or(call);
        self.reserve(interaction, principal, &agent)
            .await
            .map_err(not_forwarded)?;
        let call = tool_call.as_ref().unwrap_or(call);
        self.forward_with(grant.as_ref(), interaction, principal, call, &agent)
            .await
    }

    /// Forwards a call, and uses its approval if it has one.
    pub(super) async fn forward_with(
        &self,
        grant: Option<&Grant>,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Done, Failure> {
        if let Some(grant) = grant {
            grant.consume(self).await?;
        }
        let result = self.forward(interaction, principal, call, agent).await;
        if let Some((grant, failure)) = grant.zip(result.as_ref().err().cloned()) {
            grant.settle(self, Err(&failure)).await;
        }
        result
    }

    /// Picks the target: the named agent, else the task's agent, else the router's choice, which
    /// comes with its route.
    async fn resolve_target(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        message: &Message,
        route_override: Option<&RouteOverride>,
    ) -> Result<(Arc<Agent>, Option<Route>), Failure> {
        if let Target::Agent(name) = &call.target {
            let (agent, method, confidence) = self.router.by_name(name)?;
            interaction.routed(method, confidence, false);
            return Ok((agent, None));
        }
        if let Some(task) = &message.task_id {
            let agent = self.owner_of(principal, task)?;
            interaction.routed("exact", 1.0, false);
            return Ok((agent, None));
        }
        self.authorize(
            interaction,
            principal,
            PolicyRequest::new(Action::Ask, Resource::Mesh),
            "the mesh",
        )?;
        let request = RouteRequest {
            text: &message.text,
            context: message.context_id.as_deref(),
            rule: route_override.map(rule),
            explain: false,
            event: &interaction.event,
            without: None,
        };
        let started = tokio::time::Instant::now();
        let mut route = Arc::clone(&self.router).route(principal, &request).await?;
        if let Some(agent) = route.agent.clone()
            && self.is_routed_to_hidden(principal, &agent, message)?
        {
            let request = RouteRequest {
                without: Some(&agent.name),
                ..request
            };
            route = Arc::clone(&self.router).route(principal, &request).await?;
        }
        interaction.end_routing(started);
        self.decided(interaction, principal, &message.text, &route);
        interaction.deprecated.clone_from(&route.instead_of);
        if let Some(context) = message.context_id.as_deref()
            && route.ends_conversation
        {
            self.catalog.ended(&caller(principal), context);
        }
        match route.agent.clone() {
            Some(agent) => Ok((agent, Some(route))),
            None => {
                self.check_denied_name(interaction, principal, &route)?;
                Err(no_route(&route))
            }
        }
    }

    /// Returns the policy denial if the text is exactly the name of an agent that the caller may
    /// not use.
    fn check_denied_name(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        route: &Route,
    ) -> Result<(), Failure> {
        let directory = self.catalog.directory();
        let denied = route.denied.as_deref();
        let Some(agent) = denied.and_then(|name| directory.agent(name)) else {
            return Ok(());
        };
        interaction.target.clone_from(&agent.name);
        self.authorize_agent(interaction, principal, agent, Action::Invoke)?;
        self.authorize_agent(interaction, principal, agent, Action::Route)
    }

    /// Records a routing decision: in the metrics, for the audit event, and for later feedback.
    pub fn decided(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        text: &str,
        route: &Route,
    ) {
        self.metrics.count_decision(route.method);
        self.control
            .routed(&interaction.event, principal, text, route);
        interaction.routed(route.method, route.confidence, route.fallback);
        interaction.encoder.clone_from(&route.encoder);
        interaction.degraded = route.degraded;
    }

    /// Forwards the call, and records the task and usage in the response or its first event.
    pub(super) async fn forward(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Done, Failure> {
        match self.call_agent(interaction, principal, call, agent).await? {
            Answer::Once(payload) => {
                check_task_not_finished(call, &payload)?;
                interaction.note(&ResultMetadata::of(&payload));
                Ok(Done::Once(payload))
            }
            Answer::Events(mut events) => match events.next().await {
                // A failure before the first event is returned as a unary failure.
                Some(Err(failure)) => Err(failure),
                Some(Ok(first)) => {
                    check_task_not_finished(call, &first)?;
                    // Record the task's owner before the task can be queried or notified.
                    interaction.note(&ResultMetadata::of(&first));
                    if interaction.has_new_owner() {
                        self.audit.owners_durable().await?;
                    }
                    let events = stream::iter([Ok(first)]).chain(events);
                    Ok(Done::Events(events.boxed()))
                }
                None => Err(empty_stream(&agent.name)),
            },
        }
    }

    /// Calls the agent and returns its response uninspected.
    pub(super) async fn call_agent(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Answer, Failure> {
        let routing = interaction.routing.as_ref();
        let span = tracing::debug_span!(
            "agent.invoke",
            agent.source = principal.name(),
            agent.target = agent.name,
            routing.method = routing.map(|routing| routing.method.as_str()),
            routing.score = routing.map(|routing| routing.confidence),
            span_id = interaction.trace.span_id,
            result.success = tracing::field::Empty,
            result.tokens = tracing::field::Empty,
        );
        if let Some(subject) = agent
            .card
            .labels
            .get(kgents_a2a::card::declarations::SUBJECT_LABEL)
            .filter(|_| principal.subject().is_none())
        {
            self.note_subject(interaction, subject, call).await?;
        }
        self.note_sent(&mut interaction.processing, principal, agent);
        let conversation = self.conversation_of(agent, &call.operation);
        let conversation = conversation.as_deref();
        let mut affinity = self.affinity(principal, agent, &call.operation, conversation);
        affinity.home = interaction.replica.or(affinity.home);
        interaction.dial(span.clone());
        interaction
            .reauthorization
            .calls_agent(call, agent, &interaction.items);
        if matches!(call.operation, Operation::SendMessage(_)) && !agent.card.is_server() {
            let sending = self.send(interaction, principal, agent, call, affinity, span);
            let response = sending.await?;
            interaction.extensions = response.extensions;
            interaction.served_by(response.replica, conversation);
            return Ok(response.answer);
        }
        let (activated, served_by) = (OnceLock::new(), OnceLock::new());
        let call_context = CallContext {
            trace: &interaction.trace,
            extensions: call.extensions.as_deref(),
            activated: Some(&activated),
            who: Some(principal),
            deadline: self.deadline(interaction),
            activity: interaction.activity.as_ref(),
            is_routed: call.target == Target::Mesh,
            origin: Some(CallOrigin {
                reply_headers: None,
                event: &interaction.event,
                headers: &call.headers,
            }),
            affinity: Affinity {
                served_by: Some(&served_by),
                ..affinity
            },
        };
        let request = self.upstream.dial(agent, &call.operation, &call_context);
        let answer = request.instrument(span).await?;
        interaction.extensions = activated.into_inner();
        interaction.served_by(served_by.into_inner(), conversation);
        Ok(answer)
    }
}

/// Marks an outage that occurs before forwarding as undelivered, so that the previous hop does not
/// charge the call.
pub(super) fn not_forwarded(failure: Failure) -> Failure {
    match failure.kind {
        FailureKind::Unavailable => failure.undelivered(),
        _ => failure,
    }
}

/// Downgrades a routed streaming message to a unary one if the agent cannot stream, since the
/// mesh's own card promises streaming. A caller that names the agent gets an error instead.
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

/// The failure for a streaming call to an agent that does not support streaming.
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

fn no_route(route: &Route) -> Failure {
    let nearest: Vec<String> = route
        .alternatives
        .iter()
        .map(|(agent, confidence)| format!("{agent} {:.2}", hundredths(*confidence)))
        .collect();
    let mut failure = Failure::new(FailureKind::NobodyFound, route.reason.clone()).hint(
        "rephrase the request, name an agent, or set `fallback` to an agent that you may call",
    );
    if !nearest.is_empty() {
        failure = failure.fact("nearest", nearest.join(", "));
    }
    failure
}

/// Rounds a confidence down to two digits, as the router's reasons do, so that it never appears
/// to reach a threshold that it is below.
fn hundredths(confidence: f32) -> f32 {
    // The small addend keeps 0.29 (stored as 0.28999999) from rounding down to 0.28.
    (confidence * 100.0 + 1e-3).floor() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confidences_are_rounded_down() {
        for (confidence, expected) in [(0.068, "0.06"), (0.29, "0.29"), (0.7999, "0.79")] {
            assert_eq!(format!("{:.2}", hundredths(confidence)), expected);
        }
    }
}
