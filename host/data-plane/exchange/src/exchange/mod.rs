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

mod admission;
mod approval;
mod approval_binding;
mod approval_task;
mod audit_context;
mod authorize;
mod chain;
mod checked_item;
mod control;
mod declared;
mod dependencies;
mod detached_calls;
mod events;
mod failover;
mod follow_up;
mod interaction;
mod item_lists;
mod items;
mod list;
mod mcp;
mod message;
mod notice;
mod open_tasks;
mod operation_facts;
mod reauthorize;
mod refusal;
mod request_rules;
mod request_state;
mod reservation;
mod shutdown;
mod stream;
mod subscription;
mod task;
mod unauthenticated_limit;

pub use audit_context::AuditContext;
pub use authorize::denied;
pub use chain::Presented;
pub use control::{ChangeCounts, ControlPlane, Inference, PushRequest};
pub use dependencies::{InboundCall, Limits, Parts, Peer, Reply, ReplyBody, RevocationCheck};
pub use events::EventStream;
pub use interaction::Interaction;
pub use notice::Notice;
pub use operation_facts::is_call_kind;
pub use reauthorize::{Reauthorization, Revocation};
pub use request_rules::rule;

use detached_calls::DetachedCalls;
use futures_util::FutureExt;
use futures_util::stream::BoxStream;
use kgents_a2a::Address;
use kgents_ports::Action;
use kgents_ports::activity::until_idle;
use kgents_ports::delegation::{Hop, Invalid};
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_ports::{blocking, bug, stopping};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, ReplyHead};
use operation_facts::input;
use reauthorize::{Credential, StreamChecks};
use shutdown::Stop;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use stream::StreamOptions;
use tokio::time::Instant;
use tracing::Instrument;
use unauthenticated_limit::UnauthenticatedLimit;

/// The exchange. Cheap to clone.
#[derive(Clone)]
pub struct Exchange(Arc<Inner>);

/// The ports, and the exchange's own state.
#[derive(Clone)]
struct Inner {
    parts: Parts,
    unauthenticated_limit: Arc<UnauthenticatedLimit>,
    stop: Arc<Stop>,
    detached_calls: Arc<DetachedCalls>,
    stream_checks: Arc<StreamChecks>,
    tools: Arc<crate::tools::ToolCache>,
}

/// The successful result of an operation.
pub enum Done {
    /// A response whose outcome is not recorded yet.
    Once(Payload),
    /// A response whose outcome is already recorded.
    Recorded(Payload),
    /// A stream of events.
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
        let unauthenticated_limit = Arc::new(UnauthenticatedLimit::new(Instant::now()));
        Self(Arc::new(Inner {
            parts,
            unauthenticated_limit,
            stop: Arc::default(),
            detached_calls: Arc::default(),
            stream_checks: Arc::default(),
            tools: Arc::default(),
        }))
    }

    /// Serves one request. Dropping the future cancels it, unless it modifies the mesh.
    pub async fn run(&self, inbound: InboundCall) -> Reply {
        if !inbound.call.as_ref().is_ok_and(changes_the_mesh) {
            return self.authenticate(inbound).await;
        }
        let exchange = self.clone();
        let task = tokio::spawn(async move { exchange.authenticate(inbound).await });
        task.await.unwrap_or_else(|error| {
            tracing::error!(%error, "an admin operation was interrupted");
            Reply::plain(Err(stopping()))
        })
    }

    async fn authenticate(&self, inbound: InboundCall) -> Reply {
        let InboundCall {
            call,
            token,
            peer,
            base_url,
        } = inbound;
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
                // A push notification acts as the task's owner, for that task only.
                Ok(Operation::Notify(notice)) => self
                    .control
                    .webhook_owner(&notice.secret)
                    .ok_or_else(unknown_webhook),
                _ => self.identify(peer.as_ref(), token.as_deref()),
            }
        };
        let identified = match &call {
            Ok(call) => identified.and_then(|principal| declared::with_data_class(principal, call)),
            Err(_) => identified,
        };
        match (call, identified) {
            (Ok(call), Ok(principal)) => {
                let caller_event = peer.as_ref().and_then(|peer| peer.event.clone());
                let credential = Credential {
                    peer,
                    token,
                    resumed: None,
                };
                let lineage = Lineage::default();
                self.interact(
                    principal,
                    credential,
                    &call,
                    lineage,
                    caller_event,
                    &base_url,
                )
                .await
            }
            (Ok(call), Err(failure)) => self.refuse_unauthenticated(&call, failure, now_ms).await,
            // An unauthenticated caller gets the authentication failure, not the decoding one.
            (Err(_), Err(failure)) | (Err(failure), Ok(_)) => self.refuse(failure),
        }
    }

    /// Authenticates the caller by its connection's certificate, or else by its token.
    pub fn identify(&self, peer: Option<&Peer>, token: Option<&str>) -> Result<Principal, Failure> {
        match peer {
            Some(peer) => peer.revocation.check().map(|()| peer.who.clone()),
            None => self.identity.identify(token, self.clock.now_ms()),
        }
    }

    /// Serves a request from a caller that is already authenticated.
    pub async fn open_interaction(
        &self,
        principal: Principal,
        call: &Call,
        lineage: Lineage,
        base_url: &Address,
    ) -> Reply {
        self.resume(principal, None, call, lineage, base_url).await
    }

    /// Like [`Self::open_interaction`], for a call that may have waited with its chain.
    async fn resume(
        &self,
        principal: Principal,
        resumed: Option<Arc<Hop>>,
        call: &Call,
        lineage: Lineage,
        base_url: &Address,
    ) -> Reply {
        if let Err(failure) = self.check_api_key(&principal) {
            let now_ms = self.clock.now_ms();
            // Boxed, so that it does not enlarge every call's future.
            return Box::pin(self.refuse_unauthenticated(call, failure, now_ms)).await;
        }
        let credential = Credential {
            resumed,
            ..Credential::default()
        };
        self.interact(principal, credential, call, lineage, None, base_url)
            .await
    }

    async fn interact(
        &self,
        principal: Principal,
        credential: Credential,
        call: &Call,
        lineage: Lineage,
        caller_event: Option<String>,
        base_url: &Address,
    ) -> Reply {
        let (mut hop, presented) = self.find_chain(&principal, &credential, call).await;
        let constrained = self.constrain(&mut hop, &principal, call);
        let (caller, principal) = (principal.clone(), self.acting(principal, &hop));
        let input_hash = self.audit.input_hash(input(&call.operation));
        let now_ms = self.clock.now_ms();
        let mut audit_context = AuditContext::open(
            call,
            Some(principal.clone()),
            input_hash,
            now_ms,
            self.random.as_ref(),
        );
        (audit_context.lineage, audit_context.caller_event) = (lineage, caller_event);
        self.join(&mut audit_context, (hop, caller), presented);
        if let Some(activity) = &mut audit_context.activity
            && let Some(forwarded) = credential
                .peer
                .as_ref()
                .and_then(|peer| peer.activity.as_ref())
        {
            activity.clone_from(forwarded);
        }
        let span = audit_context.log_span();
        let mut interaction = Interaction::begin(self, audit_context);
        interaction.reauthorization = Reauthorization::of(self, &interaction, call, credential);
        let mut ready = constrained;
        if interaction.presented.invalid == Some(Invalid::Changed) {
            ready = Err(interaction.refuse("invalid-chain", Invalid::Changed.failure()));
        }
        if let Some(subject) = principal.subject() {
            ready = ready.and(self.note_subject(&mut interaction, subject, call).await);
        }
        if let Err(failure) = ready {
            let recorded = interaction.fail(&failure);
            return self.answered(&interaction, recorded, Err(failure)).await;
        }
        if let Operation::Infer(request) = &call.operation
            && !self.control.performs_all(self, &interaction, call)
            && let Some(inference) = self.control.inference()
        {
            return inference
                .serve(interaction, principal, request.clone())
                .instrument(span)
                .await;
        }
        self.with_deadline(interaction, call, base_url)
            .instrument(span)
            .await
    }

    async fn with_deadline(
        &self,
        mut interaction: Interaction,
        call: &Call,
        base_url: &Address,
    ) -> Reply {
        let deadline = self.deadline(&interaction);
        let idle = self.limits.idle.max(timeout_min(&interaction));
        let (activity, reauthorization) = (
            interaction.activity.clone(),
            interaction.reauthorization.clone(),
        );
        // Boxed, since each wrapper below would hold and copy several kilobytes.
        let dispatching = Box::pin(self.dispatch(&mut interaction, call, base_url));
        let performing = AssertUnwindSafe(dispatching).catch_unwind();
        let performed = if changes_the_mesh(call) {
            performing.await
        } else {
            tokio::select! {
                biased;
                performed = until_idle(activity.as_ref(), deadline, idle, performing) => {
                    performed.unwrap_or_else(|_| Ok(Err(self.timed_out())))
                }
                () = self.stopped() => Ok(Err(stopping())),
                revocation = reauthorization.revoked() => Ok(Err(interaction.revoke(revocation))),
            }
        };
        match performed.unwrap_or_else(|_| Err(bug())) {
            Ok(Done::Events(events)) => {
                let head = interaction.head(&self.cluster);
                let events = EventStream::relayed(stream::Relay::new(
                    interaction,
                    events,
                    StreamOptions::of(call, idle),
                ));
                let body = ReplyBody::Events(events);
                Reply { head, body }
            }
            Ok(Done::Once(payload)) => {
                let recorded = interaction.succeed();
                self.answered(&interaction, recorded, Ok(payload)).await
            }
            Ok(Done::Recorded(payload)) => Reply {
                head: interaction.head(&self.cluster),
                body: ReplyBody::Once(Ok(payload)),
            },
            // A change whose audit record was lost has been rolled back.
            Err(failure) if !interaction.is_open() => Reply {
                head: interaction.head(&self.cluster),
                body: ReplyBody::Once(Err(failure)),
            },
            Err(failure) => {
                let recorded = interaction.fail(&failure);
                self.answered(&interaction, recorded, Err(failure)).await
            }
        }
    }

    /// Returns `answer` once its outcome is durable.
    pub async fn answered(
        &self,
        interaction: &Interaction,
        recorded: Result<kgents_ports::LogPosition, Failure>,
        answer: Result<Payload, Failure>,
    ) -> Reply {
        let head = interaction.head(&self.cluster);
        let durable = match recorded {
            Ok(place) => self.audit.durable(place).await,
            Err(failure) => Err(failure),
        };
        let is_undelivered = answer.as_ref().is_err_and(|failure| failure.is_undelivered);
        let durable = durable.map_err(|failure| Failure {
            is_undelivered,
            ..failure
        });
        let body = ReplyBody::Once(durable.and(answer));
        Reply { head, body }
    }

    async fn dispatch(
        &self,
        interaction: &mut Interaction,
        call: &Call,
        base_url: &Address,
    ) -> Result<Done, Failure> {
        let Some(principal) = interaction.who.clone() else {
            return Err(bug());
        };
        if let Some(tenant) = &call.tenant {
            let agent = self.visible(interaction, &principal, &call.target)?;
            agent.card.check_tenant(tenant)?;
        }
        match &call.operation {
            _ if self.control.performs_all(self, interaction, call) => {
                self.control
                    .perform(self, interaction, &principal, call, base_url)
                    .await
            }
            Operation::SendMessage(message) | Operation::StreamMessage(message)
                if message.push.is_none() =>
            {
                self.message(interaction, &principal, call, message).await
            }
            Operation::GetTask(task) | Operation::SubscribeToTask(task) => {
                self.task(
                    interaction,
                    &principal,
                    call,
                    &task.task_id,
                    Action::ReadTask,
                )
                .await
            }
            Operation::CancelTask(task) => {
                self.task(
                    interaction,
                    &principal,
                    call,
                    &task.task_id,
                    Action::CancelTask,
                )
                .await
            }
            // Boxed, so that rare operations do not enlarge every call's future.
            Operation::ListTasks(list) => {
                Box::pin(self.list_tasks(interaction, &principal, call, list)).await
            }
            Operation::Mcp(request) => {
                Box::pin(self.mcp(interaction, &principal, call, request)).await
            }
            _ => {
                self.control
                    .perform(self, interaction, &principal, call, base_url)
                    .await
            }
        }
    }

    /// The time at which the request times out.
    pub fn deadline(&self, audit_context: &AuditContext) -> Instant {
        audit_context.started + self.limits.answer.max(timeout_min(audit_context))
    }

    fn timed_out(&self) -> Failure {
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

/// The lower limit of a request's timeouts. A sidecar leaves the timeout of a model call to the
/// nucleus, which knows the provider's, and only waits for a few of the nucleus's heartbeats.
fn timeout_min(audit_context: &AuditContext) -> Duration {
    match audit_context.kind {
        "INFER" => kgents_a2a::ingress::HEARTBEAT_AFTER * 4,
        _ => Duration::ZERO,
    }
}

/// Whether `call` modifies the mesh. Such a call always runs to completion: cancelling it could
/// leave half a change that the audit log records as cancelled.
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

/// The failure for a push notification whose secret matches no task.
pub fn unknown_webhook() -> Failure {
    let message = "unknown notification URL";
    Failure::new(FailureKind::Unauthenticated, message).hint(
        "a notification URL is valid for one task, and only while that task has a push \
             notification config",
    )
}
