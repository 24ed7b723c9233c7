//! The control plane port of the nucleus: cards, the REST API, built-in agents and push
//! notifications. Each operation runs inside an interaction of the exchange, which authorizes
//! and audits it.

mod agent_settings;
mod builtin;
mod extended;
mod feedback;
mod governance;
mod hidden_tools;
mod kubernetes;
pub mod openapi;
mod operation;
mod pheromone_targets;
mod primary;
mod push;
mod questions;
mod reflex;
mod registration;
mod remote_card;
mod rights;
mod views;
mod watch;

pub use governance::{EventQuery, Governance};
pub use remote_card::{fetch_card, parse_remote_card};
pub(crate) use views::{AgentList, RegisteredAgent, RemovedAgent, ShownAgent};

use crate::builtin_agents::BuiltinAgents;
use futures_util::future::BoxFuture;
use kgents_approvals::Approvals;
use kgents_audit::subjects::Subjects;
use kgents_codecs::Address;
use kgents_exchange::{
    ChangeCounts, ControlPlane, Done, Exchange, Inference, Interaction, PushRequest,
};
use kgents_learning::{Decided, Trainer};
use kgents_pheromone_store::Pheromones;
use kgents_ports::primary::Primary;
use kgents_ports::principal::Principal;
use kgents_ports::{Identity, Route};
use kgents_push::Push;
use kgents_reflex_host::cluster::ClusterActions;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_registry::cards::Cards;
use kgents_registry::health::Health;
use kgents_routing::pipeline::Routing;
use kgents_types::{Call, Failure, Message, Operation, Payload};
use std::sync::Arc;

/// The subsystems that admin operations work on. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    /// Publishes the keys that verify the mesh's tokens.
    pub identity: Arc<dyn Identity>,
    /// Verifies and signs cards.
    pub cards: Arc<Cards>,
    /// Chooses the agent for a query.
    pub routing: Arc<Routing>,
    /// Registers and removes agents.
    pub registry: Arc<Registry>,
    /// Takes routing feedback.
    pub trainer: Arc<Trainer>,
    /// The built-in agents.
    pub builtin_agents: Arc<BuiltinAgents>,
    /// Stores pheromones.
    pub pheromones: Arc<Pheromones>,
    /// Probes agents.
    pub health: Arc<Health>,
    /// The deployed reflexes.
    pub reflexes: Arc<Reflexes>,
    /// Push notification configs and deliveries.
    pub push: Arc<Push>,
    /// The keys of data subjects.
    pub subjects: Subjects,
    /// The calls and tool changes that wait for approval.
    pub approvals: Arc<Approvals>,
    /// Users' own logins at MCP servers.
    pub connections: Arc<kgents_login::Connections>,
    /// The layers above the nucleus.
    pub extensions: Extensions,
}

/// The layers above the nucleus, to which it delegates some operations.
#[derive(Clone, Default)]
pub struct Extensions {
    /// Performs the Kubernetes actions of reflexes; `None` outside Kubernetes.
    pub cluster: Option<Arc<dyn ClusterActions>>,
    /// Authorizes and records registrations, if this cluster is a replica.
    pub primary: Option<Arc<dyn Primary>>,
    /// Serves status, compliance, policy tools and proposals.
    pub governance: Option<Arc<dyn Governance>>,
    /// Proxies calls to language models.
    pub inference: Option<Arc<dyn Inference>>,
}

/// The services together with the exchange that authorizes and audits their operations.
#[derive(Clone)]
pub struct Admin {
    exchange: Exchange,
    services: Services,
}

impl std::ops::Deref for Admin {
    type Target = Exchange;

    fn deref(&self) -> &Exchange {
        &self.exchange
    }
}

impl Services {
    /// Pairs the services with an exchange. They do not hold one, since it holds them.
    pub fn with(&self, exchange: &Exchange) -> Admin {
        Admin {
            exchange: exchange.clone(),
            services: self.clone(),
        }
    }
}

/// Whether an operation of the control plane may write more than a former leader can pass on.
fn needs_lease(call: &Call) -> bool {
    match &call.operation {
        Operation::Infer(_) | Operation::SendMessage(_) | Operation::StreamMessage(_) => false,
        Operation::Admin(admin) => admin.operation.route().method != "GET",
        _ => true,
    }
}

impl ControlPlane for Services {
    fn public(&self, call: &Call, base_url: &Address) -> Option<Payload> {
        self.public_document(call, base_url)
    }

    fn webhook_owner(&self, secret: &str) -> Option<Principal> {
        self.push
            .webhook_owner(secret)
            .map(|(principal, _)| principal)
    }

    fn check_caller(&self, caller: &Principal) -> Result<(), Failure> {
        self.builtin_agents.journal.disk_shares.check(caller.svid())
    }

    fn subjects(&self) -> Option<&Subjects> {
        Some(&self.subjects)
    }

    fn approvals(&self) -> Option<Arc<Approvals>> {
        Some(Arc::clone(&self.approvals))
    }

    fn inference(&self) -> Option<Arc<dyn Inference>> {
        self.extensions.inference.clone()
    }

    fn perform<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        call: &'a Call,
        base_url: &'a Address,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        Box::pin(async move {
            let journal = &self.builtin_agents.journal;
            let _lease = needs_lease(call).then(|| journal.delay_handover());
            self.with(exchange)
                .operation(interaction, principal, call, base_url)
                .await
        })
    }

    fn builtin<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        agent: &'a str,
        message: &'a Message,
        _call: &'a Call,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        Box::pin(async move {
            let _lease = self.builtin_agents.journal.delay_handover();
            self.with(exchange)
                .handle_builtin(interaction, principal, agent, message)
                .await
        })
    }

    fn notify<'a>(
        &'a self,
        exchange: &'a Exchange,
        request: PushRequest<'a>,
        answer: &'a Payload,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.with(exchange)
                .start_notifications(request, answer)
                .await
                .map(drop)
        })
    }

    fn routed(&self, event: &str, principal: &Principal, text: &str, route: &Route) {
        let decided = Decided {
            text: text.to_owned(),
            agent: route.agent.as_ref().map(|agent| agent.name.clone()),
            caller: principal.svid().to_owned(),
        };
        self.trainer.decided(event, decided);
    }

    fn changes(&self) -> ChangeCounts {
        ChangeCounts {
            health: self.health.changes(),
            pheromones: self.pheromones.emitted(),
        }
    }
}
