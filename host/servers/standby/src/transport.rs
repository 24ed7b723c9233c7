//! Reaches agents through their sidecars, and MCP servers with the tools that the leader knows.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_peer::call::{self, Delivery};
use kgents_peer::{Endpoint, Peers};
use kgents_ports::affinity::ReplicaId;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::{Answer, CallContext, Upstream as _};
use kgents_types::{Failure, FailureKind, Operation, Payload};
use kgents_upstream::dial::{AgentTransport, UpstreamClient};
use parking_lot::RwLock;

pub struct Transport {
    pub peers: Peers,
    pub sidecars: RwLock<HashMap<String, Arc<Endpoint>>>,
    /// The leader's, which lack the unapproved tools of pinned servers.
    pub offers: RwLock<HashMap<String, Payload>>,
    /// Calls the MCP servers that have no sidecar.
    pub servers: UpstreamClient,
}

impl Transport {
    pub fn sidecars_of(&self, agent: &str) -> Option<Arc<Endpoint>> {
        self.sidecars.read().get(agent).cloned()
    }
}

impl AgentTransport for Transport {
    fn handles(&self, agent: &Agent) -> bool {
        agent.card.is_server()
            || agent.origin.is_sidecar()
            || self.sidecars_of(&agent.name).is_some()
    }

    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(async move {
            if let Some(to) = self.sidecars_of(&agent.name) {
                let delivery = Delivery::new(agent, operation, context);
                let delivery = delivery.with_chain(&self.peers, &to, context)?;
                let path = call::DELIVER;
                return call::send_to_agent(&self.peers, &to, path, &delivery, operation, context)
                    .await;
            }
            if agent.origin.is_sidecar() || !agent.card.is_server() {
                let message = format!("`{}` has no running sidecar", agent.name);
                return Err(Failure::new(FailureKind::Unreachable, message).undelivered());
            }
            // A tool's schema says which headers to send with it.
            if self.servers.listed_offer(agent).is_none() {
                let reading = self.servers.read_offer(agent).await;
                reading.map_err(Failure::undelivered)?;
            }
            self.servers.send_operation(agent, operation, context).await
        })
    }

    fn replicas(&self, agent: &Agent) -> Vec<ReplicaId> {
        let sidecars = self.sidecars_of(&agent.name);
        sidecars.map(|it| it.replica_ids()).unwrap_or_default()
    }

    fn unreported_owners<'a>(
        &'a self,
        agent: &'a Agent,
        context: &'a str,
    ) -> BoxFuture<'a, Result<Vec<TaskOwner>, Failure>> {
        Box::pin(async move {
            match self.sidecars_of(&agent.name) {
                Some(to) => {
                    self.peers
                        .remembered_owners(&to, &agent.name, context)
                        .await
                }
                None => Ok(Vec::new()),
            }
        })
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        self.offers.read().get(&agent.name).cloned()
    }

    /// An offer changes with its agent's item, and so with the directory's revision.
    fn offers(&self) -> u64 {
        0
    }
}
