//! Authorizes, audits and performs the Kubernetes actions of reflexes.

use super::Admin;
use kgents_directory::unknown;
use kgents_engine::reflexes::kubernetes::Operation;
use kgents_exchange::Interaction;
use kgents_ports::Resource;
use kgents_ports::principal::Principal;
use kgents_reflex_host::cluster::ClusterAction;
use kgents_reflex_host::reflexes::kubernetes_request;
use kgents_types::{Failure, FailureKind, Payload};

impl Admin {
    pub(super) async fn act_in_kubernetes(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
        operation: &Operation,
    ) -> Result<Payload, Failure> {
        let directory = self.services.registry.directory();
        let agent = directory.agent(name).ok_or_else(|| unknown(name))?;
        let policy_request = kubernetes_request(operation, Resource::Agent(agent));
        interaction.set_target(&agent.name);
        interaction.set_operation(format!("{} {name}", policy_request.action.name()));
        self.authorize(interaction, principal, policy_request, name)?;
        let cluster = self.services.extensions.cluster.as_ref();
        let Some((cluster, namespace)) = cluster.zip(agent.origin.namespace()) else {
            let message = format!("`{name}` does not come from an AgentCard in Kubernetes");
            return Err(Failure::new(FailureKind::Refused, message));
        };
        self.intend(interaction).await?;
        let action = ClusterAction {
            reflex: principal.name(),
            namespace,
            agent: name,
            operation,
        };
        cluster.perform(action).await?;
        Ok(Payload::of(&serde_json::json!({})))
    }
}
