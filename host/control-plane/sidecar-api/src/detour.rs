//! Calls agents through their sidecars, over mutual TLS.

use crate::certificates::Certificates;
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_engine::deciders::health::Outcome;
use kgents_peer::call::{self, Delivery};
use kgents_peer::items::EndpointItem;
use kgents_peer::read_body;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::{Answer, CallContext};
use kgents_types::{Failure, FailureKind, Operation, Payload};
use kgents_upstream::dial::AgentTransport;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Longer than the sidecar's own timeout for a probe.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct ToSidecars {
    /// Weak, to avoid a reference cycle through the exchange.
    pub certificates: Weak<Certificates>,
    pub endpoints: ArcSwap<BTreeMap<String, EndpointItem>>,
    offers: Mutex<HashMap<String, Payload>>,
    offer_changes: AtomicU64,
}

impl ToSidecars {
    pub fn new(certificates: &Arc<Certificates>) -> Self {
        Self {
            certificates: Arc::downgrade(certificates),
            ..Self::default()
        }
    }

    /// Drops an agent's list of tools, which the next agent of its name must not get.
    pub fn forget_offer(&self, agent: &str) {
        if self.offers.lock().remove(agent).is_some() {
            self.offer_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn route(&self, agent: &Agent) -> Result<(Arc<Certificates>, kgents_peer::Endpoint), Failure> {
        let endpoint = self
            .endpoints
            .load()
            .get(&agent.name)
            .map(|item| item.endpoint.clone());
        self.certificates.upgrade().zip(endpoint).ok_or_else(|| {
            Failure::new(
                FailureKind::Unreachable,
                format!("`{}` has no running sidecar", agent.name),
            )
            .hint(format!(
                "start the sidecar, or remove the agent: kgents agents remove {}",
                agent.name
            ))
        })
    }

    async fn ask(&self, agent: &Agent, path: &str) -> Result<Bytes, Failure> {
        let (certificates, to) = self.route(agent)?;
        let asking =
            async { read_body(certificates.peers.post(&to, path, Bytes::new()).await?).await };
        let timed_out =
            |_| Failure::new(FailureKind::TimedOut, format!("`{}` timed out", agent.name));
        tokio::time::timeout(ASK_TIMEOUT, asking)
            .await
            .map_err(timed_out)?
    }
}

impl AgentTransport for ToSidecars {
    fn handles(&self, agent: &Agent) -> bool {
        agent.origin.is_sidecar() || self.endpoints.load().contains_key(&agent.name)
    }

    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(async move {
            let (certificates, to) = self.route(agent)?;
            let delivery = Delivery::new(agent, operation, context).with_chain(
                &certificates.peers,
                &to,
                context,
            )?;
            call::send_to_agent(
                &certificates.peers,
                &to,
                call::DELIVER,
                &delivery,
                operation,
                context,
            )
            .await
        })
    }

    fn replicas(&self, agent: &Agent) -> Vec<ReplicaId> {
        let endpoints = self.endpoints.load();
        let item = endpoints.get(&agent.name);
        item.map(|item| item.endpoint.replica_ids())
            .unwrap_or_default()
    }

    fn unreported_owners<'a>(
        &'a self,
        agent: &'a Agent,
        context: &'a str,
    ) -> BoxFuture<'a, Result<Vec<TaskOwner>, Failure>> {
        Box::pin(async move {
            // Without a sidecar, the delivery fails.
            let Ok((certificates, to)) = self.route(agent) else {
                return Ok(Vec::new());
            };
            let peers = &certificates.peers;
            peers.remembered_owners(&to, &agent.name, context).await
        })
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        self.offers.lock().get(&agent.name).cloned()
    }

    fn offers(&self) -> u64 {
        self.offer_changes.load(Ordering::Relaxed)
    }

    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async move {
            let offer = Payload::parse(self.ask(agent, call::OFFER).await?).map_err(|_| {
                Failure::new(
                    FailureKind::InvalidAgentResponse,
                    "its sidecar sent an invalid list of tools",
                )
            })?;
            if self
                .offers
                .lock()
                .insert(agent.name.clone(), offer.clone())
                .as_ref()
                != Some(&offer)
            {
                self.offer_changes.fetch_add(1, Ordering::Relaxed);
            }
            Ok(offer)
        })
    }

    fn probe<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            match self.ask(agent, call::PROBE).await {
                Ok(body) => serde_json::from_slice(&body).unwrap_or(Outcome::Malformed),
                Err(_) => Outcome::Unreachable,
            }
        })
    }
}
