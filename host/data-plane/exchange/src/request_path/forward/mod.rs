//! Admits an A2A message or an MCP request, and forwards it to its agent.

mod agent_call;
pub(crate) mod detached_calls;
mod failover;
mod follow_up;

use crate::request_path::admission::items::note_item;
use crate::request_path::admission::reflexes::note_tool;
use crate::request_path::arrival::declared::note_sent;
use crate::request_path::operation_facts::message_of;
use crate::request_path::tasks::subscription::check_task_not_finished;
use crate::request_path::{Admission, Done, Exchange, Interaction};
use agent_call::AgentCall;
use futures_util::{StreamExt, stream};
use kgents_directory::Agent;
use kgents_ports::affinity::Affinity;
use kgents_ports::delegation::Role;
use kgents_ports::principal::Principal;
use kgents_ports::{Answer, CallContext, CallOrigin};
use kgents_types::{Call, Failure, FailureKind, Operation, ResultMetadata, Target};
use std::sync::{Arc, OnceLock};
use tracing::Instrument;

impl Exchange {
    /// Admits and forwards a message or an MCP request. A routed message may fail over.
    pub async fn forward_with_failover(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Done, Failure> {
        if let Operation::Mcp(request) = &call.operation {
            note_item(&mut interaction.context, request);
        }
        let mut callee = AgentCall::new(self, principal, call, None);
        let delivered = self.admit_and_forward(interaction, &mut callee).await;
        // A twin gets the message as the reflexes changed it for the first agent.
        let call = callee.changed.as_deref().unwrap_or(call);
        match (delivered, callee.route.take().zip(message_of(call))) {
            (Err(failure), Some((route, message)))
                if failover::applies(&route, message, &failure) =>
            {
                // Boxed, so that it does not enlarge every call's future.
                Box::pin(self.fail_over(interaction, principal, call, message, route, failure))
                    .await
            }
            (result, _) => result,
        }
    }

    /// Makes one attempt at a call. It uses up the call's approval, if there is one.
    async fn admit_and_forward(
        &self,
        interaction: &mut Interaction,
        callee: &mut AgentCall<'_>,
    ) -> Result<Done, Failure> {
        let principal = callee.principal;
        let call = callee.call;
        let admitted = match self.admit(interaction, principal, call, callee).await {
            Ok(Admission::Admitted(admitted)) => admitted,
            Ok(Admission::Answered(done)) => return Ok(done),
            Err(refusal) => {
                // The event of an agent that is hidden from the caller must not show what it is.
                if refusal.failure.kind != FailureKind::UnknownAgent
                    && let Target::Agent(name) = &call.target
                    && let Some(agent) = self.catalog.directory().agent(name)
                    && agent.card.is_server()
                {
                    note_tool(&mut interaction.context, call);
                }
                return Err(interaction.refuse(refusal));
            }
        };
        let agent = &admitted.target;
        let grant = admitted.grant.as_ref();
        let call = admitted.changed.as_deref().unwrap_or(call);
        if callee.route.is_some() {
            callee.changed.clone_from(&admitted.changed);
        }
        if let Some(task) = message_of(call).and_then(|message| message.task_id.as_deref()) {
            interaction.restrict_task(task).await?;
        }
        if let Some(grant) = grant {
            grant.consume(&*self.clock).await?;
        }
        if let Some(message) = message_of(call).filter(|_| agent.is_builtin()) {
            note_sent(
                &self.region,
                &mut interaction.context.processing,
                principal,
                agent,
            );
            // A sidecar relays the message, and the nucleus runs the reflexes itself.
            let is_relayed = self.delegation.role == Role::Outbound;
            let call = if is_relayed { callee.call } else { call };
            let done = self
                .control
                .builtin(self, interaction, principal, &agent.name, message, call)
                .await?;
            if let Done::Once(payload) = &done {
                interaction.record_conversation(&ResultMetadata::of(payload), payload);
            }
            return Ok(done);
        }
        let result = self
            .forward_and_record(interaction, principal, call, agent)
            .await;
        if let Some((grant, failure)) = grant.zip(result.as_ref().err().cloned()) {
            grant.settle(&*self.clock, Err(&failure)).await;
        }
        match &call.operation {
            Operation::Mcp(request) => {
                Ok(interaction.begin_mcp_response(principal, agent, request, grant, result?))
            }
            _ => result,
        }
    }

    /// Forwards the call, and records the task and usage in the response or its first event.
    pub(crate) async fn forward_and_record(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Done, Failure> {
        interaction.claim_tokens_max = agent.claim_tokens_max(self.limits.claim_tokens_max);
        match self.call_agent(interaction, principal, call, agent).await? {
            Answer::Once(payload) => {
                check_task_not_finished(call, &payload)?;
                interaction.note(&ResultMetadata::of(&payload), &payload);
                interaction.store_chain(false).await?;
                Ok(Done::Once(payload))
            }
            Answer::Events(mut events) => match events.next().await {
                // A failure before the first event is returned as a unary failure.
                Some(Err(failure)) => Err(failure),
                Some(Ok(first)) => {
                    check_task_not_finished(call, &first)?;
                    // Record the task's owner before the task can be queried or notified.
                    let had_task = interaction.context.processing.task.is_some();
                    interaction.note(&ResultMetadata::of(&first), &first);
                    // After a crash, the task's id is all that the caller may know of the call.
                    let has_new_task = !had_task && interaction.context.processing.task.is_some();
                    let intent = has_new_task
                        .then(|| {
                            self.audit
                                .intend(interaction.context.intent(&self.cluster), None)
                        })
                        .transpose()?;
                    interaction.store_chain(true).await?;
                    if let Some(position) = intent {
                        self.audit.durable(position).await?;
                    }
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
    pub(crate) async fn call_agent(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
    ) -> Result<Answer, Failure> {
        let routing = interaction.context.routing.chosen.as_ref();
        let span = tracing::debug_span!(
            "agent.invoke",
            agent.source = principal.name(),
            agent.target = agent.name,
            routing.method = routing.map(|routing| routing.method.as_str()),
            routing.score = routing.map(|routing| routing.confidence),
            span_id = interaction.context.trace.span_id.as_str(),
            result.success = tracing::field::Empty,
            result.tokens = tracing::field::Empty,
        );
        if interaction.context.processing.subject.is_none() {
            self.note_card_subject(&mut interaction.context, principal, agent, call)
                .await?;
        }
        note_sent(
            &self.region,
            &mut interaction.context.processing,
            principal,
            agent,
        );
        let conversation = self.conversation_of(agent, &call.operation);
        let conversation = conversation.as_deref();
        let mut affinity = self.affinity(principal, agent, &call.operation, conversation);
        affinity.home = interaction.replica.or(affinity.home);
        interaction.note_upstream_call(span.clone());
        tracing::debug!(
            agent = agent.name,
            pinned_replica = affinity.home.map(|replica| replica.0),
            "forwarding a call"
        );
        if let Some(timeout) = agent.card.call_settings.timeout() {
            let deadline = tokio::time::Instant::now() + timeout;
            interaction
                .context
                .timing
                .agent_timeout
                .get_or_init(|| (deadline, timeout));
        }
        interaction
            .reauthorization
            .calls_agent(call, agent, &interaction.context.action.items);
        if matches!(call.operation, Operation::SendMessage(_)) && !agent.card.is_server() {
            let sending = self.send_detachable(interaction, principal, agent, call, affinity, span);
            let response = sending.await?;
            interaction.context.reply.extensions = response.extensions;
            interaction.served_by(response.replica, conversation);
            return Ok(response.answer);
        }
        let activated = OnceLock::new();
        let served_by = OnceLock::new();
        let call_context = CallContext {
            trace: &interaction.context.trace,
            extensions: call.extensions.as_deref(),
            activated: Some(&activated),
            who: Some(principal),
            deadline: self.deadline(interaction),
            activity: interaction.context.timing.activity.as_ref(),
            is_routed: call.target == Target::Mesh,
            origin: Some(CallOrigin {
                reply_headers: None,
                event: &interaction.context.event,
                headers: &call.headers,
            }),
            affinity: Affinity {
                served_by: Some(&served_by),
                ..affinity
            },
        };
        let request = self
            .upstream
            .send_operation(agent, &call.operation, &call_context);
        let answer = request.instrument(span).await?;
        interaction.context.reply.extensions = activated.into_inner();
        interaction.served_by(served_by.into_inner(), conversation);
        Ok(answer)
    }
}

fn empty_stream(agent: &str) -> Failure {
    Failure::new(
        FailureKind::InvalidAgentResponse,
        format!("`{agent}` sent an empty stream"),
    )
}
