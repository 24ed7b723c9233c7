//! The leader's part in a handover: it finds a successor, and serves the leader before it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_audit::AgentAuditEvent;
use kgents_directory::unknown;
use kgents_exchange::PushRequest;
use kgents_listener::http_handler::HttpHandler;
use kgents_listener::shutdown::Dismissed;
use kgents_ports::successor::Subscription;
use kgents_ports::trace::TraceContext;
use kgents_ports::{blocking, bug};
use kgents_types::Failure;
use parking_lot::Mutex;
use tracing::debug;

use super::{Leader, encode};
use crate::messages::{ChainChange, HandoverRequest};

/// How long an offer to lead is valid. Replicas repeat theirs with each poll of the lease.
const OFFER_TTL: Duration = Duration::from_millis(400);
/// A stopping replica that is silent for this long has ended.
const STOPPING_TTL: Duration = Duration::from_secs(1);

/// Other replicas' offers to lead and reports that they are stopping.
#[derive(Default)]
pub struct Neighbours {
    last_offer: Mutex<Option<Instant>>,
    last_stopping: Mutex<Option<Instant>>,
    dismissed: Dismissed,
}

impl Leader {
    /// Whether a replica has just offered to lead next.
    pub fn has_candidate(&self) -> bool {
        self.neighbours
            .last_offer
            .lock()
            .is_some_and(|at| at.elapsed() < OFFER_TTL)
    }

    /// Whether a stopping replica still needs a leader for its calls.
    pub fn has_stopping_replica(&self) -> bool {
        self.neighbours
            .last_stopping
            .lock()
            .is_some_and(|at| at.elapsed() < STOPPING_TTL)
    }

    /// The connections that its listeners should close.
    pub fn dismissed(&self) -> Dismissed {
        self.neighbours.dismissed.clone()
    }

    pub(crate) async fn answer_handover(
        &self,
        handler: &HttpHandler,
        request: HandoverRequest,
    ) -> Result<Vec<u8>, Failure> {
        let exchange = &self.sources.exchange;
        match request {
            HandoverRequest::Candidate => {
                if !self.has_candidate() {
                    debug!("a replica offers to lead next");
                }
                *self.neighbours.last_offer.lock() = Some(Instant::now());
                encode(&Ok(()))
            }
            HandoverRequest::Stopping(copied) => {
                if !self.has_stopping_replica() {
                    debug!(connections = copied.len(), "a replica is stopping");
                }
                *self.neighbours.last_stopping.lock() = Some(Instant::now());
                self.neighbours.dismissed.extend(copied);
                encode(&Ok(()))
            }
            HandoverRequest::Approvals(request) => {
                let approvals = exchange.control.approvals().ok_or_else(|| bug())?;
                encode(&blocking(move || approvals.answer(request)).await)
            }
            HandoverRequest::Subscribe(subscription) => {
                encode(&self.subscribe(&subscription).await)
            }
            HandoverRequest::Messages(awaited) => encode(&Ok(handler.mcp.sessions.take(awaited))),
            HandoverRequest::SharedFaults(settings) => {
                encode(&Ok((self.sources.shared_faults)(settings).await))
            }
            HandoverRequest::CheckKeys(ids) => {
                let check = |id| exchange.identity.check_api_key(id, exchange.clock.now_ms());
                let invalid = ids.iter().filter_map(|id| Some((id, check(id).err()?)));
                encode(&Ok(invalid.collect::<Vec<_>>()))
            }
        }
    }

    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Failure> {
        let exchange = &self.sources.exchange;
        let name = &subscription.agent;
        let agent = exchange.catalog.directory().agent(name).map(Arc::clone);
        let request = PushRequest {
            who: &subscription.principal,
            agent: &agent.ok_or_else(|| unknown(name))?,
            config: &subscription.config,
            trace: &TraceContext::resume(&subscription.traceparent, &[]),
        };
        exchange
            .control
            .notify(exchange, request, &subscription.response)
            .await
    }

    /// Gives a former leader's call its cap. Drops the call if the cap's spending is lost.
    pub(crate) fn with_cap(&self, mut change: ChainChange) -> Option<ChainChange> {
        if let ChainChange::OpenCapped { call, caps, .. } = &mut change {
            let Some(account) = self.sources.journal.inherited_cap(caps) else {
                tracing::warn!(
                    event = %call.hop.event,
                    "the cap of a former leader's call is lost, so its agent's calls are refused"
                );
                return None;
            };
            call.hop.account = Some(account);
        }
        Some(change)
    }

    /// The part of a call's usage that no leader has charged for its agent's model calls.
    pub(crate) fn beyond_model_tokens(
        &self,
        standby: &str,
        event: &AgentAuditEvent,
        used: u64,
    ) -> u64 {
        let metadata = &event.metadata;
        let earlier = self
            .sources
            .journal
            .earlier_model_tokens(standby, &metadata.name);
        // The chain of a sidecar's call has the sidecar's event, without its receipt.
        let name = metadata
            .caller_event
            .as_deref()
            .and_then(|event| event.split('.').next());
        let name = name.unwrap_or(&metadata.name);
        self.chains
            .lock()
            .beyond_model_tokens(standby, name, used.saturating_sub(earlier))
    }
}
