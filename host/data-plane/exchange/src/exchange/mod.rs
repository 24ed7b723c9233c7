//! The request path: authenticate, route, authorize, reserve budget, record the intent,
//! forward, record the outcome.
//!
//! Every decoded request (an interaction) gets one audit event, which is durable before the
//! last byte of the response is sent. A request that cannot be decoded is only counted, in
//! `kgents_requests_refused`. Refusals of unauthenticated callers are audited up to a rate.
//!
//! An interaction has one deadline, from arrival to the response or the first stream event.
//! After that, the idle timeout applies between events. A caller that disconnects drops the
//! future, and the outcome is recorded as failed with `CANCELLED`; `detached_calls` still waits
//! for the agent. Operations that change the mesh run to completion once started.
//!
//! A `contextId` is forwarded unchanged. The mesh remembers, per caller, which agent answered
//! last in it, and routes follow-ups there. Tasks and conversations belong to their callers.

mod audit_context;
mod authorize;
mod control;
mod declared;
mod dependencies;
mod detached_calls;
mod events;
mod interaction;
mod list;
mod mcp;
mod message;
mod notice;
mod operation_facts;
mod reauthorize;
mod refusal;
mod request_rules;
mod request_state;
mod shutdown;
mod stream;
mod subscription;
mod task;
mod unauthenticated_limit;

pub use audit_context::AuditContext;
pub use authorize::denied;
pub use control::{ChangeCounts, ControlPlane, Inference, PushRequest};
pub use dependencies::{InboundCall, Limits, Parts, Peer, Reply, ReplyBody, RevocationCheck};
pub use events::EventStream;
pub use interaction::Interaction;
pub use kgents_a2a::card::declarations::SUBJECT_LABEL;
pub use notice::Notice;
pub use operation_facts::is_call_kind;
pub use reauthorize::{Reauthorization, Revocation};
pub use request_rules::rule;
pub use shutdown::blocking;

use crate::activity::until_idle;
use crate::lineage::Lineage;
use crate::ports::Action;
use crate::principal::Principal;
use detached_calls::DetachedCalls;
use futures_util::FutureExt;
use futures_util::stream::BoxStream;
use kgents_a2a::Address;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, ReplyHead};
use operation_facts::input;
use reauthorize::{Credential, StreamChecks};
use shutdown::{Stop, stopping};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use stream::StreamOptions;
use tokio::time::Instant;
use tracing::Instrument;
use unauthenticated_limit::UnauthenticatedLimit;

/// The exchange. Cheap to clone.
#[derive(Clone)]
pub struct Exchange(Arc<Inner>);

/// The ports, and what the exchange keeps for itself.
#[derive(Clone)]
struct Inner {
    parts: Parts,
    strangers: Arc<UnauthenticatedLimit>,
    stop: Arc<Stop>,
    heard: Arc<DetachedCalls>,
    stream_checks: Arc<StreamChecks>,
}

/// How an interaction went well.
pub enum Done {
    /// Answered; the outcome is still to be recorded.
    Once(Payload),
    /// Answered, and recorded already.
    Recorded(Payload),
    /// Answers come.
    Events(BoxStream<'static, Result<Payload, Failure>>),
}

impl std::ops::Deref for Exchange {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0.parts
    }
}

impl Exchange {
    /// An exchange over its ports.
    pub fn new(parts: Parts) -> Self {
        let strangers = Arc::new(UnauthenticatedLimit::new(Instant::now()));
        Self(Arc::new(Inner {
            parts,
            strangers,
            stop: Arc::default(),
            heard: Arc::default(),
            stream_checks: Arc::default(),
        }))
    }

    /// Takes one request through the path. Dropping the future cancels it,
    /// unless it changes the mesh itself.
    pub async fn run(&self, arrival: InboundCall) -> Reply {
        if !arrival.call.as_ref().is_ok_and(changes_the_mesh) {
            return self.authenticate(arrival).await;
        }
        let exchange = self.clone();
        let finishing = tokio::spawn(async move { exchange.authenticate(arrival).await });
        finishing.await.unwrap_or_else(|error| {
            tracing::error!(%error, "an admin operation was interrupted");
            Reply::plain(Err(stopping()))
        })
    }

    async fn authenticate(&self, arrival: InboundCall) -> Reply {
        let InboundCall {
            call,
            token,
            peer,
            base_url,
        } = arrival;
        if let Some(public) = call
            .as_ref()
            .ok()
            .and_then(|call| self.control.public(call, &base_url))
        {
            return Reply::plain(Ok(public));
        }
        let now_ms = self.clock.now_ms();
        let identified = {
            let _span = tracing::debug_span!("identity.verify").entered();
            match call.as_ref().map(|call| &call.operation) {
                // An agent that tells of a task speaks for whose it is, and of that task only.
                Ok(Operation::Notify(notice)) => self
                    .control
                    .webhook_owner(&notice.secret)
                    .ok_or_else(unknown_webhook),
                _ => self.identify(peer.as_ref(), token.as_deref()),
            }
        };
        let identified = match &call {
            Ok(call) => identified.and_then(|who| declared::with_data_class(who, call)),
            Err(_) => identified,
        };
        match (call, identified) {
            (Ok(call), Ok(who)) => {
                let caller_event = peer.as_ref().and_then(|peer| peer.event.clone());
                let (caller, origin) = (
                    (who, Credential { peer, token }),
                    (Lineage::default(), caller_event),
                );
                self.interact(caller, &call, origin, &base_url).await
            }
            (Ok(call), Err(failure)) => self.turn_away(&call, failure, now_ms).await,
            // Who is nobody here learns nothing of what was wrong.
            (Err(_), Err(failure)) | (Err(failure), Ok(_)) => self.refuse(failure),
        }
    }

    /// The caller: the peer of its connection, else the subject of its token.
    ///
    /// # Errors
    /// As [`Identity::identify`](crate::ports::Identity::identify).
    pub fn identify(&self, peer: Option<&Peer>, token: Option<&str>) -> Result<Principal, Failure> {
        match peer {
            Some(peer) => peer.revocation.check().map(|()| peer.who.clone()),
            None => self.identity.identify(token, self.clock.now_ms()),
        }
    }

    /// Takes the request of somebody who is known through the path.
    pub async fn open_interaction(
        &self,
        who: Principal,
        call: &Call,
        lineage: Lineage,
        base_url: &Address,
    ) -> Reply {
        self.interact(
            (who, Credential::default()),
            call,
            (lineage, None),
            base_url,
        )
        .await
    }

    async fn interact(
        &self,
        (who, credential): (Principal, Credential),
        call: &Call,
        (lineage, caller_event): (Lineage, Option<String>),
        base_url: &Address,
    ) -> Reply {
        let input_hash = self.audit.input_hash(input(&call.operation));
        let now_ms = self.clock.now_ms();
        let mut case = AuditContext::open(
            call,
            Some(who.clone()),
            input_hash,
            now_ms,
            self.random.as_ref(),
        );
        (case.lineage, case.caller_event) = (lineage, caller_event);
        let span = case.log_span();
        let mut it = Interaction::begin(self, case);
        it.reauthorization = Reauthorization::of(self, &who, call, credential);
        if let Some(subject) = who.subject()
            && let Err(failure) = self.note_subject(&mut it, subject, call).await
        {
            let recorded = it.fail(&failure);
            return self.answered(&it, recorded, Err(failure)).await;
        }
        if let Operation::Infer(asked) = &call.operation
            && let Some(inference) = self.control.inference()
        {
            return inference
                .serve(it, who, asked.clone())
                .instrument(span)
                .await;
        }
        self.with_deadline(it, call, base_url)
            .instrument(span)
            .await
    }

    async fn with_deadline(&self, mut it: Interaction, call: &Call, base_url: &Address) -> Reply {
        let deadline = self.deadline(&it);
        let (activity, reauthorization) = (it.activity.clone(), it.reauthorization.clone());
        let performing = AssertUnwindSafe(self.dispatch(&mut it, call, base_url)).catch_unwind();
        let performed = if changes_the_mesh(call) {
            performing.await
        } else {
            tokio::select! {
                biased;
                performed = until_idle(activity.as_ref(), deadline, self.limits.idle, performing) => {
                    performed.unwrap_or_else(|_| Ok(Err(self.too_late())))
                }
                () = self.stopped() => Ok(Err(stopping())),
                revocation = reauthorization.revoked() => Ok(Err(it.revoke(revocation))),
            }
        };
        match performed.unwrap_or_else(|_| Err(bug())) {
            Ok(Done::Events(events)) => {
                let head = it.head(&self.cluster);
                let events = EventStream::relayed(stream::Relay::new(
                    it,
                    events,
                    StreamOptions::of(call, self.limits.idle),
                ));
                let body = ReplyBody::Events(events);
                Reply { head, body }
            }
            Ok(Done::Once(payload)) => {
                let recorded = it.succeed();
                self.answered(&it, recorded, Ok(payload)).await
            }
            Ok(Done::Recorded(payload)) => Reply {
                head: it.head(&self.cluster),
                body: ReplyBody::Once(Ok(payload)),
            },
            // A change whose record was lost has been taken back.
            Err(failure) if !it.is_open() => Reply {
                head: it.head(&self.cluster),
                body: ReplyBody::Once(Err(failure)),
            },
            Err(failure) => {
                let recorded = it.fail(&failure);
                self.answered(&it, recorded, Err(failure)).await
            }
        }
    }

    /// Lets an answer go once its outcome cannot be lost.
    pub async fn answered(
        &self,
        interaction: &Interaction,
        recorded: Result<crate::ports::LogPosition, Failure>,
        answer: Result<Payload, Failure>,
    ) -> Reply {
        let head = interaction.head(&self.cluster);
        let kept = match recorded {
            Ok(place) => self.audit.durable(place).await,
            Err(lost) => Err(lost),
        };
        let body = ReplyBody::Once(kept.and(answer));
        Reply { head, body }
    }

    async fn dispatch(
        &self,
        it: &mut Interaction,
        call: &Call,
        base_url: &Address,
    ) -> Result<Done, Failure> {
        let Some(who) = it.who.clone() else {
            return Err(bug());
        };
        if let Some(tenant) = &call.tenant {
            let agent = self.visible(it, &who, &call.target)?;
            agent.card.check_tenant(tenant)?;
        }
        match &call.operation {
            _ if self.control.performs_all(&who) => {
                self.control.perform(self, it, &who, call, base_url).await
            }
            Operation::SendMessage(message) | Operation::StreamMessage(message)
                if message.push.is_none() =>
            {
                self.message(it, &who, call, message).await
            }
            Operation::GetTask(task) | Operation::SubscribeToTask(task) => {
                let asked = (task.task_id.as_str(), Action::ReadTask);
                self.task(it, &who, call, asked).await
            }
            Operation::CancelTask(task) => {
                let asked = (task.task_id.as_str(), Action::CancelTask);
                self.task(it, &who, call, asked).await
            }
            // Boxed, as what is rare should not make every call's future larger.
            Operation::ListTasks(list) => Box::pin(self.list_tasks(it, &who, call, list)).await,
            Operation::Mcp(asked) => Box::pin(self.mcp(it, &who, call, asked)).await,
            _ => self.control.perform(self, it, &who, call, base_url).await,
        }
    }

    /// When the caller is told that it took too long.
    pub fn deadline(&self, case: &AuditContext) -> Instant {
        case.started + self.limits.answer
    }

    fn too_late(&self) -> Failure {
        let seconds = self.limits.answer.as_secs_f32();
        let message = format!("timed out after {seconds} s waiting for a response");
        Failure::new(FailureKind::TimedOut, message)
            .hint("raise `upstreams.timeout` in mesh.yaml if it needs longer")
    }
}

impl Reply {
    fn plain(result: Result<Payload, Failure>) -> Self {
        Self {
            head: ReplyHead::default(),
            body: ReplyBody::Once(result),
        }
    }
}

/// What is finished once it is begun, whoever goes away: half a registration
/// with the outcome "cancelled" would be a trail that lies.
fn changes_the_mesh(call: &Call) -> bool {
    if let Operation::Admin(admin) = &call.operation {
        return admin.operation.route().method != "GET";
    }
    matches!(
        call.operation,
        Operation::RegisterAgent(_)
            | Operation::RemoveAgent
            | Operation::Emit(_)
            | Operation::GiveFeedback(_)
            | Operation::UndoFeedback { .. }
    )
}

/// The failure for a state that the code should never reach.
pub fn bug() -> Failure {
    Failure::new(
        FailureKind::Internal,
        "internal error; see the mesh's log for details",
    )
}

/// The answer to who tells of a task that nobody watches.
pub fn unknown_webhook() -> Failure {
    let message = "unknown notification URL";
    Failure::new(FailureKind::Unauthenticated, message).hint(
        "a notification URL is valid for one task, and only while that task has a push \
             notification config",
    )
}
