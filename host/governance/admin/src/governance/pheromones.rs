//! Withdraws a pheromone, for its emitter, a caller that may remove its target, or an administrator.

use std::sync::Arc;

use kgents_exchange::Interaction;
use kgents_pheromone_store::{Emission, Pheromones};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource, blocking};
use kgents_types::{Failure, FailureKind};

use crate::api::WithdrawnPheromone;
use crate::context::{AdminContext, mesh_decision};

#[derive(Clone)]
pub(super) struct PheromoneService {
    pub context: AdminContext,
    pub store: Arc<Pheromones>,
}

impl PheromoneService {
    pub async fn withdraw(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
    ) -> Result<WithdrawnPheromone, Failure> {
        let now_ms = self.context.now_ms();
        let store = Arc::clone(&self.store);
        let wanted = id.to_owned();
        let emission = blocking(move || store.find(&wanted, now_ms)).await?;
        let decision = self.decide(principal, &emission)?;
        let is_allowed = decision.allowed;
        tracing::debug!(id, is_allowed, "decided the withdrawal of a pheromone");
        interaction.set_decision(decision);
        let id = kgents_types::json::clip(id, 64);
        if !is_allowed {
            interaction.set_operation(id.clone());
            let message = format!("you may not withdraw pheromone `{id}`");
            return Err(Failure::new(FailureKind::Denied, message).hint(
                "ask its emitter, a caller that may `remove` its target, or an administrator",
            ));
        }
        // Only now, because a caller may read her own events.
        interaction.set_operation(format!("{} {id}", emission.kind));
        if let Some(target) = &emission.target {
            interaction.set_target(target);
        }
        self.context.exchange.intend(interaction).await?;
        let store = Arc::clone(&self.store);
        blocking(move || {
            store.withdraw(&emission, now_ms)?;
            Ok(WithdrawnPheromone {
                id,
                kind: emission.kind,
                target: emission.target,
            })
        })
        .await
    }

    fn decide(
        &self,
        principal: &Principal,
        emission: &Emission,
    ) -> Result<PolicyDecision, Failure> {
        if principal.is_identified() && emission.caller.as_deref() == Some(principal.svid()) {
            return Ok(mesh_decision(true));
        }
        let exchange = &self.context.exchange;
        let directory = exchange.catalog.directory();
        let target = emission.target.as_deref();
        // An agent that may unregister itself must not silence the warnings of others about it.
        if let Some(agent) = target.and_then(|name| directory.agent(name))
            && !principal.serves(agent)
        {
            let request = PolicyRequest::new(Action::Remove, Resource::Agent(agent));
            let mut decisions = exchange.evaluate_all(principal, &[request])?.into_iter();
            if let Some(decision) = decisions.find(|decision| decision.allowed) {
                return Ok(decision);
            }
        }
        self.context.administrator_decision(principal)
    }
}
