//! Keeps waiting for an agent after its caller has disconnected or timed out. The message may
//! have started a task, and only the response names it. The task is then assigned to its
//! caller, push notifications start, and the response is audited as a notification from the
//! agent.

use crate::request_path::{AuditContext, Exchange, Interaction, PushRequest, input};
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_ports::affinity::{Affinity, ReplicaId};
use kgents_ports::boxed::pin_in_place;
use kgents_ports::bug;
use kgents_ports::delegation::CallGuard;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{Answer, CallContext, CallOrigin, PolicyDecision, Upstream};
use kgents_types::{
    Call, Failure, FailureKind, Operation, Payload, PushNotification, ResultMetadata, Target,
};
use smol_str::SmolStr;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument, Span, debug};

/// How long to keep waiting for an agent's response, from when the message was sent.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);
/// Slots per caller for detached calls. When they are used up, the agent is disconnected.
const SLOTS: usize = 1_024;
/// Message bytes per slot. A message stays in memory until its response arrives, so a large one
/// takes several slots. That limits each caller to 256 MiB.
const SLOT_BYTES: usize = 256 * 1024;

/// An agent's response to a message.
pub(crate) struct Response {
    pub answer: Answer,
    /// The extensions that the agent activated.
    pub extensions: Option<String>,
    /// The replica that sent it.
    pub replica: Option<ReplicaId>,
}

type PendingResponse = BoxFuture<'static, Result<Response, Failure>>;

impl Exchange {
    /// Resolves when no detached call is pending. Stopping earlier loses the owners of the tasks
    /// that those calls started.
    pub async fn detached_calls_finished(&self) {
        let mut taken = self.0.detached_calls.0.subscribe();
        // Cannot fail: `self` holds the sender.
        let _ = taken.wait_for(HashMap::is_empty).await;
    }

    /// Sends a message to an A2A agent. If the caller stops waiting, the call is detached.
    pub(crate) async fn send_detachable(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        agent: &Arc<Agent>,
        call: &Call,
        affinity: Affinity<'static>,
        span: Span,
    ) -> Result<Response, Failure> {
        let deadline = self.deadline(interaction);
        let message = OwnedMessage {
            upstream: Arc::clone(&self.upstream),
            principal: principal.clone(),
            agent: Arc::clone(agent),
            operation: call.operation.clone(),
            extensions: call.extensions.clone(),
            headers: call.headers.clone(),
            trace: interaction.context.trace.clone(),
            event: interaction.context.event.clone(),
            affinity,
        };
        let sent = SentMessage {
            exchange: self,
            interaction,
            principal,
            agent,
            bytes: input(&call.operation).len(),
            pending: Some(pin_in_place(|| {
                send_owned_message(message).instrument(span)
            })),
        };
        let response = timeout_at(deadline, sent.answer()).await;
        response.map_err(|_| timed_out(&agent.name))?
    }
}

/// All that a call of an agent needs to outlive its interaction.
struct OwnedMessage {
    upstream: Arc<dyn Upstream>,
    principal: Principal,
    agent: Arc<Agent>,
    operation: Operation,
    extensions: Option<String>,
    headers: Vec<(String, String)>,
    trace: TraceContext,
    event: SmolStr,
    affinity: Affinity<'static>,
}

async fn send_owned_message(message: OwnedMessage) -> Result<Response, Failure> {
    let activated = OnceLock::new();
    let served_by = OnceLock::new();
    let call_context = CallContext {
        trace: &message.trace,
        extensions: message.extensions.as_deref(),
        activated: Some(&activated),
        who: Some(&message.principal),
        deadline: Instant::now() + WAIT_MAX,
        activity: None,
        is_routed: false,
        origin: Some(CallOrigin {
            reply_headers: None,
            event: &message.event,
            headers: &message.headers,
        }),
        affinity: Affinity {
            served_by: Some(&served_by),
            ..message.affinity
        },
    };
    let answer = message
        .upstream
        .send_operation(&message.agent, &message.operation, &call_context)
        .await?;
    Ok(Response {
        answer,
        extensions: activated.into_inner(),
        replica: served_by.into_inner(),
    })
}

/// A message awaiting its response. Dropping it early turns it into a [`DetachedCall`].
struct SentMessage<'a> {
    exchange: &'a Exchange,
    interaction: &'a Interaction,
    principal: &'a Principal,
    agent: &'a Arc<Agent>,
    /// The size of the message.
    bytes: usize,
    pending: Option<PendingResponse>,
}

impl SentMessage<'_> {
    async fn answer(mut self) -> Result<Response, Failure> {
        let Some(pending) = &mut self.pending else {
            return Err(bug());
        };
        let response = pending.await;
        self.pending = None;
        response
    }
}

impl Drop for SentMessage<'_> {
    fn drop(&mut self) {
        let pending = self.pending.take();
        // Do not detach a call that panicked.
        let Some(pending) = pending.filter(|_| !std::thread::panicking()) else {
            return;
        };
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let Some(slot) = self
            .exchange
            .0
            .detached_calls
            .acquire(caller(self.principal), self.bytes)
        else {
            let caller = &*self.principal.display_name();
            let agent = &self.agent.name;
            tracing::warn!(
                caller,
                agent,
                "too many late responses are pending; disconnecting from the agent, so any task \
                 it started is lost"
            );
            return;
        };
        let detached = DetachedCall {
            exchange: self.exchange.clone(),
            principal: self.principal.clone(),
            agent: Arc::clone(self.agent),
            notified: self.interaction.context.action.push_config.clone(),
            judgement: self.interaction.context.decision.judgement.clone(),
            traceparent: self.interaction.context.trace.traceparent(),
            open_call: self.interaction.open_call.clone(),
            _slot: slot,
        };
        // A clone of the call's own span would keep that open until the agent answers.
        let span = self.interaction.context.log_span();
        span.in_scope(|| {
            debug!(
                agent = self.agent.name,
                "detached a call whose caller has stopped waiting"
            )
        });
        runtime.spawn(detached.wait(pending).instrument(span));
    }
}

/// A call that continues after its caller stopped waiting.
struct DetachedCall {
    exchange: Exchange,
    principal: Principal,
    agent: Arc<Agent>,
    /// The message's push notification config.
    notified: Option<Payload>,
    /// The policy decision that allowed the message.
    judgement: Option<PolicyDecision>,
    traceparent: String,
    /// The agent is still working, so its chain stays valid.
    open_call: Option<Arc<CallGuard>>,
    _slot: Slot,
}

impl DetachedCall {
    async fn wait(self, pending: PendingResponse) {
        let response = tokio::select! {
            biased;
            () = self.exchange.stopped() => {
                let caller = &*self.principal.display_name();
                let agent = &self.agent.name;
                tracing::warn!(caller, agent, "shutting down before a late response arrived; any task the agent started \
                     is lost");
                return;
            }
            response = pending => response,
        };
        debug!(
            agent = self.agent.name,
            code = response.as_ref().err().map(|failure| failure.kind.code()),
            "a detached call has ended"
        );
        if let Ok(response) = response
            && let Answer::Once(answer) = response.answer
        {
            self.handle_response(answer, response.replica).await;
        }
    }

    async fn handle_response(self, answer: Payload, replica: Option<ReplicaId>) {
        let facts = ResultMetadata::of(&answer);
        self.open_call.iter().for_each(|call| call.observe(&facts));
        let Some(task) = &facts.task_id else {
            return;
        };
        let interaction = self.record(&answer, task, facts.context_id.as_deref(), replica);
        let Some(config) = &self.notified else {
            return;
        };
        let request = PushRequest {
            who: &self.principal,
            agent: &self.agent,
            config,
            trace: &interaction.context.trace,
        };
        if let Err(failure) = self
            .exchange
            .control
            .notify(&self.exchange, request, &answer)
            .await
        {
            let agent = &self.agent.name;
            let code = failure.kind.code();
            tracing::warn!(
                agent,
                task,
                code,
                "cannot set up push notifications for a task"
            );
        }
    }

    /// Records and audits the task's owner. The original call already settled the cost.
    fn record(
        &self,
        answer: &Payload,
        task: &str,
        context: Option<&str>,
        replica: Option<ReplicaId>,
    ) -> Interaction {
        let exchange = &self.exchange;
        let notice = PushNotification {
            secret: String::new(),
            event: answer.clone(),
        };
        let call = Call {
            target: Target::Agent(self.agent.name.clone()),
            operation: Operation::Notify(notice),
            tenant: None,
            traceparent: Some(self.traceparent.clone()),
            propagated: Vec::new(),
            extensions: None,
            headers: Vec::new(),
        };
        let principal = Some(self.principal.clone());
        let now_ms = exchange.clock.now_ms();
        let input_hash = exchange.audit.input_hash(answer.as_bytes());
        let audit_context = AuditContext::open(
            &call,
            None,
            principal,
            input_hash,
            now_ms,
            exchange.random.as_ref(),
        );
        let mut interaction = Interaction::begin(exchange, audit_context);
        interaction.set_agent(&self.agent.name);
        interaction
            .context
            .decision
            .judgement
            .clone_from(&self.judgement);
        interaction.replica = replica;
        interaction.open_call.clone_from(&self.open_call);
        interaction.own(task);
        if let Some(context) = context {
            interaction.own_conversation(context);
        }
        // Nothing waits for durability here, and the audit adapter logs a failure.
        let _ = interaction.succeed();
        interaction
    }
}

/// The number of slots in use, by caller.
#[derive(Clone, Default)]
pub(crate) struct DetachedCalls(watch::Sender<HashMap<String, usize>>);

/// The slots of one message, released on drop.
struct Slot {
    detached_calls: DetachedCalls,
    caller: String,
    /// The number of slots.
    size: usize,
}

impl DetachedCalls {
    /// Takes the slots for a message of this size; `None` if the caller has too few left.
    fn acquire(&self, caller: String, bytes: usize) -> Option<Slot> {
        let size = bytes / SLOT_BYTES + 1;
        let has_room = self.0.send_if_modified(|taken| {
            let count = taken.get(&caller).copied().unwrap_or_default() + size;
            if count <= SLOTS {
                taken.insert(caller.clone(), count);
            }
            count <= SLOTS
        });
        has_room.then(|| Slot {
            detached_calls: self.clone(),
            caller,
            size,
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.detached_calls.0.send_modify(|taken| {
            let Some(count) = taken.get_mut(&self.caller) else {
                return;
            };
            *count -= self.size;
            if *count == 0 {
                taken.remove(&self.caller);
            }
        });
    }
}

/// The timeout failure for an agent that may still be working.
fn timed_out(agent: &str) -> Failure {
    let message = format!("`{agent}` did not answer in time");
    Failure::new(FailureKind::TimedOut, message).hint(
        "it may still be working: once it responds, ListTasks shows the task; to wait longer, \
         raise the `timeout` in its card, or `upstreams.timeout` in mesh.yaml",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_per_caller_and_released_on_drop() {
        let detached_calls = DetachedCalls::default();
        let acquire = |caller: &str| detached_calls.acquire(caller.to_owned(), 100);
        let taken: Vec<_> = (0..1_024).map(|_| acquire("ada").unwrap()).collect();
        assert!(acquire("ada").is_none() && acquire("eve").is_some());
        drop(taken);
        assert!(detached_calls.0.borrow().is_empty());
        assert!(acquire("ada").is_some());
    }

    #[test]
    fn a_large_message_takes_several_slots() {
        let detached_calls = DetachedCalls::default();
        let acquire = |bytes| detached_calls.acquire("ada".to_owned(), bytes);
        let taken: Vec<_> = std::iter::from_fn(|| acquire(4 * 1024 * 1024)).collect();
        assert_eq!(taken.len(), 60);
        drop(taken);
        assert!(detached_calls.0.borrow().is_empty());
    }
}
