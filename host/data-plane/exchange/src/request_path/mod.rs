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
//!
//! A call passes the modules in this order: `arrival`, `dispatch`, `admission`, `forward` and
//! `response`. `interaction` records it, `held` keeps it while it waits for approval, and `tasks`
//! serves the operations on its task.

mod admission;
mod arrival;
mod audit_context;
mod checks;
mod control;
mod dependencies;
mod dispatch;
mod forward;
mod held;
mod interaction;
mod notice;
mod operation_facts;
mod response;
mod shutdown;
mod tasks;

pub use admission::budget::Reserver;
pub use admission::exemptions::{EXEMPTIONS, Exemption};
pub use admission::policy::{Authorizer, denied};
pub use admission::reflexes::{rule, with_rule_names};
pub use admission::refusal::Refusal;
pub use admission::{Admission, Admitted, Callee};
pub use arrival::chain::Presented;
pub use arrival::shared_session::AgentSession;
pub use arrival::unknown_webhook;
pub use audit_context::{
    ActionFacts, AuditContext, CallerFacts, DecisionFacts, ReplyFacts, RoutingFacts, Timing,
};
pub use control::{ChangeCounts, ControlPlane, Inference, PushRequest};
pub use dependencies::{InboundCall, Limits, Parts, Peer, Reply, ReplyBody, RevocationCheck};
pub use interaction::Interaction;
pub use notice::Notice;

pub use response::events::EventStream;
pub use response::reauthorize::Reauthorization;
pub use response::reflexes::DocumentRules;

use arrival::unauthenticated_limit::UnauthenticatedLimit;
use forward::detached_calls::DetachedCalls;
use futures_util::stream::BoxStream;
use kgents_types::{Call, Failure, Operation, Payload, ReplyHead};
use operation_facts::input;
use response::reauthorize::StreamChecks;
use shutdown::Stop;
use std::sync::Arc;
use tokio::time::Instant;

/// The exchange. Cheap to clone.
#[derive(Clone)]
pub struct Exchange(Arc<Inner>);

/// The ports, and the exchange's own state.
#[derive(Clone)]
struct Inner {
    parts: Parts,
    unauthenticated_limit: Arc<UnauthenticatedLimit>,
    group_lists: Arc<kgents_audit::groups::Deduplicator>,
    session_patterns: Arc<arrival::shared_session::SessionPatterns>,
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
            group_lists: Arc::default(),
            session_patterns: Arc::default(),
            stop: Arc::default(),
            detached_calls: Arc::default(),
            stream_checks: Arc::default(),
            tools: Arc::default(),
        }))
    }

    /// Serves one request. Dropping the future cancels it, unless it modifies the mesh.
    pub async fn handle_inbound(&self, inbound: InboundCall) -> Reply {
        if !inbound.call.as_ref().is_ok_and(changes_the_mesh) {
            return self.authenticate(inbound).await;
        }
        let exchange = self.clone();
        let task = tokio::spawn(async move { exchange.authenticate(inbound).await });
        task.await
            .unwrap_or_else(|error| Reply::plain(Err(kgents_ports::interrupted(error))))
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
