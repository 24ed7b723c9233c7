//! Relates pheromones to agents: checks a new one's target, and lists those about an agent.

use super::Admin;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::caller::PrincipalKind;
use kgents_types::json::clip;
use kgents_types::spelling::similar;
use kgents_types::{Failure, FailureKind, Payload};

impl Admin {
    /// Refuses a target that the caller can tell is no agent: it sees all agents, or one with a
    /// similar name. The answer is the same for a hidden agent as for none, and a caller that may
    /// only `emit` can still name the agents that it cannot list.
    pub(super) fn check_pheromone_target(
        &self,
        principal: &Principal,
        target: &str,
    ) -> Result<(), Failure> {
        // A path or a SPIFFE ID addresses a caller, which need not be registered. A reflex may
        // compute any key to group by. The decider refuses an empty target.
        if target.is_empty() || target.contains('/') || principal.kind() == PrincipalKind::Reflex {
            return Ok(());
        }
        // An agent may report its own state before it registers, or without ever doing so.
        if target == principal.name() {
            return Ok(());
        }
        let directory = self.catalog.directory();
        let named = directory.agent(target).map(|agent| &**agent);
        if let Some(agent) = named
            && (principal.serves(agent) || !self.visible_names(principal, &[agent])?.is_empty())
        {
            return Ok(());
        }
        let all: Vec<&Agent> = directory.agents().map(|agent| &**agent).collect();
        let visible = self.visible_names(principal, &all)?;
        let suggestion = similar(target, visible.iter().copied()).first().copied();
        if suggestion.is_none() && visible.len() < all.len() {
            return Ok(());
        }
        tracing::debug!(suggestion, "refusing a pheromone with an unknown target");
        let message = format!(
            "the target `{}` is not an agent that you can list",
            clip(target, 64)
        );
        Err(Failure::new(FailureKind::UnknownAgent, message)
            .hint("see `kgents agents list`; for an unregistered agent, emit and sense with the target `/agents/NAME`")
            .suggesting(suggestion))
    }

    fn visible_names<'a>(
        &self,
        principal: &Principal,
        agents: &[&'a Agent],
    ) -> Result<Vec<&'a str>, Failure> {
        let requests: Vec<_> = agents
            .iter()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let decisions = self.evaluate_all(principal, &requests)?;
        let judged = agents.iter().zip(decisions);
        let visible = judged.filter(|(_, decision)| decision.allowed);
        Ok(visible.map(|(agent, _)| agent.name.as_str()).collect())
    }

    /// Lists the active pheromones about an agent that the caller may sense, strongest first.
    pub(super) fn pheromones_about(
        &self,
        principal: &Principal,
        agent: &str,
    ) -> Result<Vec<Payload>, Failure> {
        let pheromones = &self.services.pheromones;
        let kinds = pheromones.kinds_about(agent);
        if kinds.is_empty() {
            return Ok(Vec::new());
        }
        let requests: Vec<_> = kinds
            .iter()
            .map(|kind| PolicyRequest::new(Action::Sense, Resource::Pheromone(kind)))
            .collect();
        let decisions = self.evaluate_all(principal, &requests)?;
        let judged = kinds.iter().zip(decisions);
        let allowed = judged.filter(|(_, decision)| decision.allowed);
        let allowed: Vec<&str> = allowed.map(|(kind, _)| kind.as_str()).collect();
        pheromones.about(agent, &allowed, self.clock.now_ms())
    }
}
