//! SubscribeToTask: the first event is the current task, and a finished task cannot be
//! subscribed to (A2A 1.0.1 §3.1.6).

use crate::request_path::{Done, Exchange, Interaction};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use kgents_codecs::upstream;
use kgents_directory::Agent;
use kgents_ports::affinity::Affinity;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{Answer, CallContext};
use kgents_types::push::task_event;
use kgents_types::{
    Call, Dialect, Failure, FailureKind, Operation, Payload, ResultMetadata, TaskCall,
};
use std::future::ready;
use std::sync::Arc;

impl Exchange {
    /// Subscribes to an agent whose stream omits the current task, and fetches that with GetTask.
    /// The stream is opened first, so that no event is lost in between.
    pub(crate) async fn subscribe(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &Arc<Agent>,
        task: &TaskCall,
    ) -> Result<Done, Failure> {
        let opened = match self.call_agent(interaction, principal, call, agent).await {
            // Agents use various errors for a finished task, so GetTask decides below.
            Err(failure) if failure.kind != FailureKind::Agent => return Err(failure),
            opened => opened,
        };
        let affinity = self.task_affinity(principal, agent, &task.task_id);
        let call_context = CallContext {
            trace: &interaction.context.trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: Some(principal),
            deadline: self.deadline(interaction),
            activity: None,
            is_routed: false,
            origin: None,
            affinity,
        };
        let get = Operation::GetTask(task.clone());
        let current = self.call_unary(agent, &get, &call_context).await;
        // The subscription itself has reached the agent.
        let first = task_event(&current.map_err(|failure| Failure {
            is_undelivered: false,
            ..failure
        })?);
        check_task_not_finished(call, &first)?;
        let later = match opened? {
            Answer::Events(events) => events,
            Answer::Once(event) => stream::iter([Ok(event)]).boxed(),
        };
        let later = without_repeated_task(&first, later);
        let final_status = self.clone().final_status(
            principal.clone(),
            Arc::clone(agent),
            get,
            interaction.context.trace.clone(),
            affinity,
        );
        let later = later.chain(stream::once(final_status).filter_map(ready).map(Ok));
        Ok(Done::Events(stream::iter([Ok(first)]).chain(later).boxed()))
    }

    /// Fetches the task's terminal status, if it has one, after the stream closes. The official
    /// A2A 0.3 server closes the stream of a cancelled task without a final event.
    async fn final_status(
        self,
        principal: Principal,
        agent: Arc<Agent>,
        get: Operation,
        trace: TraceContext,
        affinity: Affinity<'static>,
    ) -> Option<Payload> {
        let call_context = CallContext {
            trace: &trace,
            extensions: None,
            activated: None,
            who: Some(&principal),
            deadline: tokio::time::Instant::now() + self.limits.answer,
            activity: None,
            is_routed: false,
            origin: None,
            affinity,
        };
        let task = self.call_unary(&agent, &get, &call_context).await.ok()?;
        let empty = Payload::of(&serde_json::json!({}));
        let update = empty.amended(&[
            ("taskId", task.member("id")),
            ("contextId", task.member("contextId")),
            ("status", task.member("status")),
        ]);
        let event = empty.amended(&[("statusUpdate", Some(update))]);
        ResultMetadata::of(&event).terminal.then_some(event)
    }
}

/// Drops a leading task event that repeats the state of `first`. The official A2A 0.3 client
/// accepts the task only once.
fn without_repeated_task(
    first: &Payload,
    events: BoxStream<'static, Result<Payload, Failure>>,
) -> BoxStream<'static, Result<Payload, Failure>> {
    let state = ResultMetadata::of(first).state;
    let kept = events.enumerate().filter_map(move |(index, event)| {
        let is_repeated = index == 0
            && event.as_ref().is_ok_and(|event| {
                event.member("task").is_some() && ResultMetadata::of(event).state == state
            });
        ready((!is_repeated).then_some(event))
    });
    kept.boxed()
}

/// Whether an agent's stream for this subscription begins without the task, as in A2A 0.3.
pub(crate) fn omits_initial_task(call: &Call, agent: &Agent) -> bool {
    let inbound_dialect = upstream::dialect(&call.operation);
    let interface = agent.card.interface_for(inbound_dialect);
    interface
        .is_some_and(|interface| matches!(interface.dialect(), Dialect::Json03 | Dialect::Rest03))
}

/// Fails if the first event of a subscription is a finished task.
pub(crate) fn check_task_not_finished(call: &Call, first: &Payload) -> Result<(), Failure> {
    let is_finished = || first.member("task").is_some() && ResultMetadata::of(first).terminal;
    if !matches!(call.operation, Operation::SubscribeToTask(_)) || !is_finished() {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Unsupported,
        "the task has ended, so there is nothing to subscribe to",
    )
    .hint("GetTask returns its final state"))
}
