//! SubscribeToTask: the first event is the current task, and a finished task cannot be
//! subscribed to (A2A 1.0.1 §3.1.6).

use super::interaction::Interaction;
use super::{Done, Exchange};
use crate::ports::{Answer, CallContext};
use crate::principal::Principal;
use crate::trace::TraceContext;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use kgents_a2a::upstream;
use kgents_directory::Agent;
use kgents_types::push::body_of_task;
use kgents_types::{
    Call, Dialect, Failure, FailureKind, Operation, Payload, ResultMetadata, TaskCall,
};
use std::future::ready;
use std::sync::Arc;

impl Exchange {
    /// Subscribes at an agent that tells only of what comes after: the task itself is asked
    /// for. The stream is opened before, so that nothing gets lost between the two.
    pub(super) async fn subscribe(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        (agent, task): (&Arc<Agent>, &TaskCall),
    ) -> Result<Done, Failure> {
        let opened = match self.call_agent(it, who, call, agent).await {
            // Its word for a task that has ended may be any: the task tells.
            Err(failure) if failure.kind != FailureKind::Agent => return Err(failure),
            opened => opened,
        };
        let about = CallContext {
            trace: &it.trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: Some(who),
            deadline: self.deadline(it),
            activity: None,
            is_routed: false,
            origin: None,
        };
        let get = Operation::GetTask(task.clone());
        let first = body_of_task(&self.tell(agent, &get, &about).await?);
        began(call, &first)?;
        let later = match opened? {
            Answer::Events(events) => events,
            Answer::Once(event) => stream::iter([Ok(event)]).boxed(),
        };
        let later = unrepeated(&first, later);
        let ending = self
            .clone()
            .ending(Arc::clone(agent), get, it.trace.clone());
        let later = later.chain(stream::once(ending).filter_map(ready).map(Ok));
        Ok(Done::Events(stream::iter([Ok(first)]).chain(later).boxed()))
    }

    /// How a task has ended whose stream ended without a word, as the official server of 0.3
    /// has it for one that is cancelled; none where it has not.
    async fn ending(
        self,
        agent: Arc<Agent>,
        get: Operation,
        trace: TraceContext,
    ) -> Option<Payload> {
        let about = CallContext {
            trace: &trace,
            extensions: None,
            activated: None,
            who: None,
            deadline: tokio::time::Instant::now() + self.limits.answer,
            activity: None,
            is_routed: false,
            origin: None,
        };
        let task = self.tell(&agent, &get, &about).await.ok()?;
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

/// An agent's events without the task that some begin with as well, if that tells no other
/// state than `first`: the official client of A2A 0.3 takes a task only once.
fn unrepeated(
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
pub(super) fn lacks_task(call: &Call, agent: &Agent) -> bool {
    let came = upstream::dialect(&call.operation);
    let interface = agent.card.interface_for(came);
    interface.is_some_and(|to| matches!(to.dialect(), Dialect::Json03 | Dialect::Rest03))
}

/// Fails where a subscription begins with a task that had ended before.
pub(super) fn began(call: &Call, first: &Payload) -> Result<(), Failure> {
    let is_over = || first.member("task").is_some() && ResultMetadata::of(first).terminal;
    if !matches!(call.operation, Operation::SubscribeToTask(_)) || !is_over() {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Unsupported,
        "the task has ended, so there is nothing to subscribe to",
    )
    .hint("GetTask returns its final state"))
}
