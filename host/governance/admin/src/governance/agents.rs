//! Pauses, resumes and restarts one agent. Each takes the right to remove that agent.

use std::sync::Arc;

use kgents_directory::Agent;
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Upstream as _, blocking};
use kgents_registry::Registry;
use kgents_registry::health::Health;
use kgents_types::{Failure, FailureKind, Target};
use kgents_upstream::dial::UpstreamClient;

use crate::api::AgentState;
use crate::context::{AdminContext, unavailable};

#[derive(Clone)]
pub(super) struct AgentService {
    pub context: AdminContext,
    pub registry: Arc<Registry>,
    pub health: Arc<Health>,
    pub upstream: Arc<UpstreamClient>,
}

impl AgentService {
    pub async fn set_paused(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
        paused: bool,
    ) -> Result<AgentState, Failure> {
        let agent = self.authorize(interaction, principal, name)?;
        if agent.is_builtin() {
            let message = format!("`{name}` is built in, and cannot be paused");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("forbid `invoke` on it in a policy"));
        }
        if !paused && agent.is_paused_at_home() && !agent.is_paused_here() {
            let cluster = &agent.cluster;
            let message =
                format!("`{name}` was paused by `{cluster}`, and only that cluster can resume it");
            return Err(Failure::new(FailureKind::Refused, message).hint(format!(
                "in `{cluster}`, run: kgents agents resume {}",
                agent.home_name()
            )));
        }
        self.context.exchange.intend(interaction).await?;
        let service = self.clone();
        blocking(move || {
            service
                .registry
                .set_paused(&agent, paused)
                .map_err(unavailable)?;
            if !paused {
                service.health.forget_calls(&agent);
            }
            let name = agent.name.clone();
            let paused = paused || agent.is_paused_at_home();
            Ok(AgentState { name, paused })
        })
        .await
    }

    /// Restarts a program, and waits until it lists its tools.
    pub async fn restart(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
    ) -> Result<AgentState, Failure> {
        let agent = self.authorize(interaction, principal, name)?;
        if agent.card.program.is_none() {
            let message = format!("the mesh does not run `{name}`, so it cannot restart it");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint(format!("restart it where it runs; `kgents agents resume {name}` then forgets its failed calls")));
        }
        self.context.exchange.intend(interaction).await?;
        self.upstream.stop_program(&agent).await;
        self.health.forget_calls(&agent);
        self.upstream.read_offer(&agent).await?;
        let name = agent.name.clone();
        let paused = agent.is_paused();
        Ok(AgentState { name, paused })
    }

    pub fn authorize(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
    ) -> Result<Arc<Agent>, Failure> {
        let exchange = &self.context.exchange;
        if kgents_types::is_label(name) {
            interaction.set_target(name);
        }
        let agent = exchange.visible(interaction, principal, &Target::Agent(name.to_owned()))?;
        exchange
            .authorize_agent(interaction, principal, &agent, Action::Remove)
            .map_err(|mut failure| {
                if failure.kind == FailureKind::Denied {
                    failure.message += "; to pause, resume or restart it takes that action";
                }
                failure
            })?;
        Ok(agent)
    }
}
