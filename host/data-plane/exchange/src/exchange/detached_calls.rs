//! Keeps waiting for an agent after its caller has disconnected or timed out. The message may
//! have started a task, and only the response names it. The task is then assigned to its
//! caller, push notifications start, and the response is audited as a notification from the
//! agent.

use super::audit_context::AuditContext;
use super::control::PushRequest;
use super::interaction::Interaction;
use super::{Exchange, bug, input};
use crate::ownership::caller;
use crate::ports::{Answer, CallContext, CallOrigin, PolicyDecision, Upstream};
use crate::principal::Principal;
use crate::trace::TraceContext;
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_types::{
    Call, Failure, FailureKind, Operation, Payload, PushNotification, ResultMetadata, Target,
};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument, Span};

/// So long after it got a message an agent is heard out at most.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);
/// Agents that are heard out for one caller at once; any more are hung up on.
const SLOTS: usize = 1_024;
/// Bytes of a message that one place has room for: each is held until its answer is there. A
/// larger one takes more places, so that a caller has 256 MiB held at most.
const SLOT_BYTES: usize = 256 * 1024;

/// An answer, and the extensions that the agent says it used.
type Answered = (Answer, Option<String>);
type Answering = BoxFuture<'static, Result<Answered, Failure>>;

impl Exchange {
    /// Resolves when no agent is heard out any more whose caller is gone. A mesh that stops
    /// before that does not know whose tasks these began.
    pub async fn detached_calls_finished(&self) {
        let mut taken = self.0.heard.0.subscribe();
        // It cannot fail: what tells it is held here.
        let _ = taken.wait_for(HashMap::is_empty).await;
    }

    /// Sends a message to an agent of A2A's, and waits for as long as its caller does.
    pub(super) async fn send(
        &self,
        it: &mut Interaction,
        (who, agent): (&Principal, &Arc<Agent>),
        call: &Call,
        span: Span,
    ) -> Result<Answer, Failure> {
        let deadline = self.deadline(it);
        let (dial, to) = (Arc::clone(&self.dial), Arc::clone(agent));
        let asking = ask(
            dial,
            (who.clone(), to),
            call.clone(),
            (it.trace.clone(), it.event.clone()),
        );
        let sent = SentMessage {
            exchange: self,
            it,
            who,
            agent,
            bytes: input(&call.operation).len(),
            answering: Some(Box::pin(asking.instrument(span))),
        };
        let answered = timeout_at(deadline, sent.answer()).await;
        let (answer, extensions) = answered.map_err(|_| at_work(&agent.name))??;
        it.extensions = extensions;
        Ok(answer)
    }
}

async fn ask(
    dial: Arc<dyn Upstream>,
    (who, agent): (Principal, Arc<Agent>),
    call: Call,
    (trace, event): (TraceContext, String),
) -> Result<Answered, Failure> {
    let activated = OnceLock::new();
    let about = CallContext {
        trace: &trace,
        extensions: call.extensions.as_deref(),
        activated: Some(&activated),
        who: Some(&who),
        deadline: Instant::now() + WAIT_MAX,
        activity: None,
        is_routed: false,
        origin: Some(CallOrigin {
            event: &event,
            headers: &call.headers,
        }),
    };
    let answer = dial.dial(&agent, &call.operation, &about).await?;
    Ok((answer, activated.into_inner()))
}

/// A message that an agent has. Dropped before the answer is there, it has the agent heard out.
struct SentMessage<'a> {
    exchange: &'a Exchange,
    it: &'a Interaction,
    who: &'a Principal,
    agent: &'a Arc<Agent>,
    /// How large the message is.
    bytes: usize,
    answering: Option<Answering>,
}

impl SentMessage<'_> {
    async fn answer(mut self) -> Result<Answered, Failure> {
        let Some(answering) = &mut self.answering else {
            return Err(bug());
        };
        let answered = answering.await;
        self.answering = None;
        answered
    }
}

impl Drop for SentMessage<'_> {
    fn drop(&mut self) {
        let answering = self.answering.take();
        // What has panicked does not go on.
        let Some(answering) = answering.filter(|_| !std::thread::panicking()) else {
            return;
        };
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let Some(place) = self.exchange.0.heard.place(caller(self.who), self.bytes) else {
            let (caller, agent) = (self.who.name(), &self.agent.name);
            tracing::warn!(
                caller,
                agent,
                "too many late responses are pending; disconnecting from the agent, so any task \
                 it started is lost"
            );
            return;
        };
        let late = DetachedCall {
            exchange: self.exchange.clone(),
            who: self.who.clone(),
            agent: Arc::clone(self.agent),
            notified: self.it.notified.clone(),
            judgement: self.it.judgement.clone(),
            traceparent: self.it.trace.traceparent(),
            _place: place,
        };
        runtime.spawn(late.hear(answering));
    }
}

/// A message whose caller does not wait any more.
struct DetachedCall {
    exchange: Exchange,
    who: Principal,
    agent: Arc<Agent>,
    /// Whom the message names.
    notified: Option<Payload>,
    /// What let the caller send it.
    judgement: Option<PolicyDecision>,
    traceparent: String,
    _place: Slot,
}

impl DetachedCall {
    async fn hear(self, answering: Answering) {
        let answered = tokio::select! {
            biased;
            () = self.exchange.stopped() => {
                let (caller, agent) = (self.who.name(), &self.agent.name);
                tracing::warn!(caller, agent, "shutting down before a late response arrived; any task the agent started \
                     is lost");
                return;
            }
            answered = answering => answered,
        };
        if let Ok((Answer::Once(answer), _)) = answered {
            self.take_in(answer).await;
        }
    }

    async fn take_in(self, answer: Payload) {
        let facts = ResultMetadata::of(&answer);
        let Some(task) = &facts.task_id else {
            return;
        };
        let it = self.record(&answer, task, facts.context_id.as_deref());
        let Some(config) = &self.notified else {
            return;
        };
        let wanted = PushRequest {
            who: &self.who,
            agent: &self.agent,
            config,
            trace: &it.trace,
        };
        if let Err(failure) = self
            .exchange
            .control
            .notify(&self.exchange, wanted, &answer)
            .await
        {
            let (agent, code) = (&self.agent.name, failure.kind.code());
            tracing::warn!(
                agent,
                task,
                code,
                "cannot set up push notifications for a task"
            );
        }
    }

    /// Notes whose the task is, in the trail too. What it cost was settled with the call.
    fn record(&self, answer: &Payload, task: &str, context: Option<&str>) -> Interaction {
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
        let (who, now_ms) = (Some(self.who.clone()), exchange.clock.now_ms());
        let input_hash = exchange.audit.input_hash(answer.as_bytes());
        let case = AuditContext::open(&call, who, input_hash, now_ms, exchange.random.as_ref());
        let mut it = Interaction::begin(exchange, case);
        it.agent = Some(self.agent.name.clone());
        it.judgement.clone_from(&self.judgement);
        it.own(task);
        if let Some(context) = context {
            it.own_conversation(context);
        }
        // Nobody waits for this to be durable, and what is lost was logged.
        let _ = it.succeed();
        it
    }
}

/// How many places are taken, by caller.
#[derive(Clone, Default)]
pub(super) struct DetachedCalls(watch::Sender<HashMap<String, usize>>);

/// Room for one message; free again when it is dropped.
struct Slot {
    heard: DetachedCalls,
    caller: String,
    /// How many places it takes.
    size: usize,
}

impl DetachedCalls {
    /// Room for a message of so many bytes; none where the caller has not enough left.
    fn place(&self, caller: String, bytes: usize) -> Option<Slot> {
        let size = bytes / SLOT_BYTES + 1;
        let has_room = self.0.send_if_modified(|taken| {
            let count = taken.get(&caller).copied().unwrap_or_default() + size;
            if count <= SLOTS {
                taken.insert(caller.clone(), count);
            }
            count <= SLOTS
        });
        has_room.then(|| Slot {
            heard: self.clone(),
            caller,
            size,
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.heard.0.send_modify(|taken| {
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

/// What a caller is told when the agent took too long.
fn at_work(agent: &str) -> Failure {
    let message = format!("`{agent}` did not answer in time");
    Failure::new(FailureKind::TimedOut, message).hint(
        "it may still be working: once it responds, ListTasks shows the task; to wait longer, \
         raise `upstreams.timeout` in mesh.yaml",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_has_places_of_its_own_and_gets_them_back() {
        let heard = DetachedCalls::default();
        let place = |caller: &str| heard.place(caller.to_owned(), 100);
        let taken: Vec<_> = (0..1_024).map(|_| place("ada").unwrap()).collect();
        assert!(place("ada").is_none() && place("eve").is_some());
        drop(taken);
        assert!(heard.0.borrow().is_empty());
        assert!(place("ada").is_some());
    }

    #[test]
    fn a_large_message_takes_the_room_of_several() {
        let heard = DetachedCalls::default();
        let place = |bytes| heard.place("ada".to_owned(), bytes);
        let taken: Vec<_> = std::iter::from_fn(|| place(4 * 1024 * 1024)).collect();
        assert_eq!(taken.len(), 60);
        drop(taken);
        assert!(heard.0.borrow().is_empty());
    }
}
