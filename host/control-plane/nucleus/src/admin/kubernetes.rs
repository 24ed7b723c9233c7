//! Authorizes, audits and performs the Kubernetes actions of reflexes.

use super::Admin;
use futures_util::future::BoxFuture;
use kgents_directory::unknown;
use kgents_engine::reflexes::kubernetes::Operation;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::ports::Resource;
use kgents_exchange::principal::Principal;
use kgents_reflex_host::reflexes::kubernetes_request;
use kgents_types::{Failure, FailureKind, Payload};

/// An authorized action of a reflex on an agent's objects.
pub struct ClusterAction<'a> {
    /// The reflex's name.
    pub reflex: &'a str,
    /// The namespace of the agent's AgentCard.
    pub namespace: &'a str,
    /// The agent's name.
    pub agent: &'a str,
    /// What to do.
    pub operation: &'a Operation,
}

/// The port to the Kubernetes API.
pub trait ClusterActions: Send + Sync {
    /// Performs an action; the failure carries the API server's reason.
    fn perform<'a>(&'a self, action: ClusterAction<'a>) -> BoxFuture<'a, Result<(), Failure>>;
}

impl Admin {
    pub(super) async fn act_in_kubernetes(
        &self,
        it: &mut Interaction,
        who: &Principal,
        name: &str,
        operation: &Operation,
    ) -> Result<Payload, Failure> {
        let directory = self.services.registry.directory();
        let agent = directory.agent(name).ok_or_else(|| unknown(name))?;
        let ask = kubernetes_request(operation, Resource::Agent(agent));
        it.target.clone_from(&agent.name);
        it.operation = Some(format!("{} {name}", ask.action.name()));
        self.authorize(it, who, ask, name)?;
        let cluster = self.services.cluster.get();
        let Some((cluster, namespace)) = cluster.zip(agent.origin.namespace()) else {
            let message = format!("`{name}` does not come from an AgentCard in Kubernetes");
            return Err(Failure::new(FailureKind::Refused, message));
        };
        self.intend(it).await?;
        let action = ClusterAction {
            reflex: who.name(),
            namespace,
            agent: name,
            operation,
        };
        cluster.perform(action).await?;
        Ok(Payload::of(&serde_json::json!({})))
    }
}
