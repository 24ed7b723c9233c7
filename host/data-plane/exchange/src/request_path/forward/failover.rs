//! Fails over a routed message that could not be delivered. It is retried on the agent's twins:
//! agents of the same name in other clusters.
//!
//! Each attempt is an interaction of its own, with its own policy decision, reservation and audit
//! event. All attempts share one trace id and one deadline.

use super::agent_call::AgentCall;
use crate::request_path::arrival::chain::join;
use crate::request_path::arrival::declared::note_subject;
use crate::request_path::{AuditContext, Done, Exchange, Interaction};
use kgents_codecs::card::media_type;
use kgents_directory::{Agent, Status};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource, Route};
use kgents_types::audit::RoutingMethod;
use kgents_types::{Call, Failure, FailureKind, Message};
use std::sync::Arc;
use tracing::{Instrument as _, debug};

/// The maximum number of twins tried per message. It bounds the retry load during an outage.
const TWINS_MAX: usize = 3;

const DEGRADED: &str =
    "the chosen agent cannot be reached, so its twin in another cluster took over";

/// Whether a twin may get this message. A twin has none of the agent's tasks or conversations.
pub(crate) fn applies(route: &Route, message: &Message, failure: &Failure) -> bool {
    !route.is_pinned
        && message.context_id.is_none()
        && message.reference_task_ids.is_empty()
        && is_outage(failure)
}

/// Whether the agent was down and provably received nothing. A refusal is not an outage.
const fn is_outage(failure: &Failure) -> bool {
    failure.is_undelivered
        && matches!(
            failure.kind,
            FailureKind::Unreachable | FailureKind::Unavailable | FailureKind::TimedOut
        )
}

impl Exchange {
    /// Tries the twins of the route's agent in turn. Returns the last attempt's result, and leaves
    /// that attempt in `interaction`.
    pub(crate) async fn fail_over(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        message: &Message,
        mut route: Route,
        mut failure: Failure,
    ) -> Result<Done, Failure> {
        let Some(agent) = route.agent.take() else {
            return Err(failure);
        };
        route.method = RoutingMethod::Federated;
        route.degraded = Some(DEGRADED);
        for twin in self.twins(principal, &agent, message)? {
            failure = interaction.fail_response_rules(failure);
            interaction.fail(&failure)?;
            let next = self.next_attempt(interaction, call);
            debug!(
                event = %interaction.context.event,
                next_event = %next.context.event,
                agent = %interaction.context.action.target,
                twin = twin.name,
                code = failure.kind.code(),
                "failing over to a twin in another cluster"
            );
            *interaction = next;
            if let Some(subject) = principal.subject() {
                note_subject(
                    &*self.audit,
                    &*self.control,
                    &mut interaction.context,
                    subject,
                    call,
                )
                .await?;
            }
            route.agent = Some(Arc::clone(&twin));
            self.decided(interaction, principal, &message.text, &route);
            let mut callee = AgentCall::new(self, principal, call, Some(twin));
            let span = interaction.context.log_span();
            match self
                .admit_and_forward(interaction, &mut callee)
                .instrument(span)
                .await
            {
                Err(next) if is_outage(&next) => failure = next,
                result => return result,
            }
        }
        debug!(event = %interaction.context.event, agent = agent.name, "no twin is left to fail over to");
        Err(failure)
    }

    /// The twins that the caller may be routed to and that accept the message's files, in the
    /// router's order: healthy ones first, then those in this region, then by name.
    fn twins(
        &self,
        principal: &Principal,
        agent: &Agent,
        message: &Message,
    ) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.catalog.directory();
        // Other clusters refuse anonymous callers.
        if !directory.has_remote() || !principal.is_identified() {
            return Ok(Vec::new());
        }
        let files = media_type::of_files(message);
        let mut twins = Vec::new();
        for twin in directory.agents().filter(|other| {
            other.is_remote()
                && other.home_name() == agent.home_name()
                && other.name != agent.name
                && other.status() != Status::Failed
                && other.card.unaccepted(&files).is_none()
        }) {
            let requests = [Action::List, Action::Route, Action::Invoke]
                .map(|action| PolicyRequest::new(action, Resource::Agent(twin)));
            let decisions = self.evaluate_all(principal, &requests)?;
            if decisions.iter().filter(|decision| decision.allowed).count() == requests.len() {
                twins.push(Arc::clone(twin));
            }
        }
        twins.sort_by_cached_key(|twin| {
            let is_far = twin.region != self.region;
            (twin.status() != Status::Healthy, is_far, twin.name.clone())
        });
        twins.truncate(TWINS_MAX);
        Ok(twins)
    }

    fn next_attempt(&self, attempt: &Interaction, call: &Call) -> Interaction {
        let failed = &attempt.context;
        let mut context = AuditContext::open(
            call,
            None,
            failed.caller.principal.clone(),
            failed.action.input_hash.clone(),
            self.clock.now_ms(),
            self.random.as_ref(),
        );
        context.trace.trace_id.clone_from(&failed.trace.trace_id);
        context.timing.started = failed.timing.started;
        context.timing.agent_timeout = Arc::clone(&failed.timing.agent_timeout);
        context.timing.activity.clone_from(&failed.timing.activity);
        context.caller.event.clone_from(&failed.caller.event);
        context.caller.held.clone_from(&failed.caller.held);
        context.caller.lineage.clone_from(&failed.caller.lineage);
        context
            .action
            .push_config
            .clone_from(&failed.action.push_config);
        let mut next = Interaction::begin(self, context);
        if let Some(again) = failed.trace.hop.as_ref().and_then(|hop| hop.again()) {
            join(
                self.delegation.role,
                &mut next.context,
                again,
                failed.caller.presented.clone(),
            );
        }
        next.reauthorization = attempt.reauthorization.clone();
        next
    }
}
