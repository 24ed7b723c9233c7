//! Reports a caller's permissions, so that a frontend can show only what is allowed. The report
//! grants nothing: each call is still authorized.

use super::Admin;
use kgents_codecs::Skill;
use kgents_directory::Agent;
use kgents_engine::deciders::pheromone::KINDS;
use kgents_exchange::Interaction;
use kgents_mcp::unconnected::placeholder;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::{Failure, Payload};
use serde_json::json;
use std::sync::Arc;

/// The number of accounts that are checked, to bound the cost of the report.
const ACCOUNTS_MAX: usize = 256;

/// The decision that the audit record of a listing names: a permitting one, if there is one.
pub(super) fn audited_decision(decisions: &[PolicyDecision]) -> PolicyDecision {
    let permitting = decisions.iter().find(|decision| decision.allowed);
    permitting
        .or(decisions.first())
        .cloned()
        .unwrap_or_else(PolicyDecision::none)
}

impl Admin {
    /// Reports the agents that the caller may see, which of them it may call, and its other permitted
    /// actions.
    pub(super) fn rights(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<Payload, Failure> {
        let directory = self.catalog.directory();
        let agents: Vec<&Arc<Agent>> = directory.agents().collect();
        let requests: Vec<PolicyRequest<'_>> = agents
            .iter()
            .flat_map(|agent| {
                [Action::List, Action::Invoke]
                    .map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
            })
            .collect();
        let decisions = self.evaluate_all(principal, &requests)?;
        interaction.set_decision(Some(audited_decision(&decisions)));
        let allowed =
            |judgement: Option<&PolicyDecision>| judgement.is_some_and(|decision| decision.allowed);
        let shown: Vec<_> = agents
            .iter()
            .zip(decisions.chunks(2))
            .filter(|(_, decisions)| allowed(decisions.first()))
            .map(|(agent, decisions)| {
                self.agent_summary(principal, agent, allowed(decisions.get(1)))
            })
            .collect::<Result<_, _>>()?;
        let rights = Payload::of(&json!({
            "cluster": self.cluster,
            "revision": directory.revision,
            "may": self.permitted_actions(principal)?,
        }));
        Ok(rights.amended(&[("agents", Some(Payload::of(&shown)))]))
    }

    /// Returns the actions that the caller may perform on at least one resource.
    fn permitted_actions(&self, principal: &Principal) -> Result<Vec<&'static str>, Failure> {
        let accounts: Vec<String> = self.services.builtin_agents.journal.ledger(|ledger| {
            let names = ledger.accounts().map(|(name, _)| name.to_owned());
            names.take(ACCOUNTS_MAX).collect()
        });
        let mut requests: Vec<PolicyRequest<'_>> =
            [Action::Ask, Action::Observe, Action::Teach, Action::Audit]
                .map(|action| PolicyRequest::new(action, Resource::Mesh))
                .into();
        for target in [
            "AgentCard/*",
            "Budget/*",
            "Image/*",
            "Policy/*",
            "Reflex/*",
            "RoutingExamples/*",
            "Scale/*",
        ] {
            requests.push(PolicyRequest::for_target(Action::Propose, target));
        }
        for account in &accounts {
            requests.push(PolicyRequest::new(
                Action::Balance,
                Resource::Account(account),
            ));
            requests.push(PolicyRequest {
                tokens: Some(1),
                ..PolicyRequest::new(Action::Allocate, Resource::Account(account))
            });
        }
        for kind in KINDS {
            requests.push(PolicyRequest::emit(kind, None, None));
            requests.push(PolicyRequest::new(Action::Sense, Resource::Pheromone(kind)));
        }
        let decisions = self.evaluate_all(principal, &requests)?;
        let allowed = requests
            .iter()
            .zip(&decisions)
            .filter(|(_, decisions)| decisions.allowed);
        let mut permitted_actions: Vec<&'static str> =
            allowed.map(|(request, _)| request.action.name()).collect();
        permitted_actions.sort_unstable();
        permitted_actions.dedup();
        Ok(permitted_actions)
    }

    fn agent_summary(
        &self,
        principal: &Principal,
        agent: &Agent,
        invoke: bool,
    ) -> Result<Payload, Failure> {
        let skill = |skill: &Skill| {
            json!({
                "id": skill.id,
                "name": skill.name,
                "description": skill.description,
                "examples": skill.examples,
                "input_schema": agent.card.input_schemas.get(&skill.id),
            })
        };
        let visible = self.visible_skills(principal, agent)?;
        let is_visible = |skill: &&Skill| {
            visible
                .as_ref()
                .is_none_or(|visible| visible.contains(&skill.id))
        };
        let skills: Vec<_> = agent
            .card
            .skills
            .iter()
            .filter(is_visible)
            .map(skill)
            .collect();
        let is_server = agent.card.is_server();
        let offer = if is_server && invoke {
            self.visible_offer(principal, agent)?
        } else {
            None
        };
        let awaits_login = || {
            is_server
                && invoke
                && (self.upstream.has_own_offer(agent, principal)
                    || self.upstream.server_status(agent).awaits_login)
        };
        let offer =
            offer.or_else(|| awaits_login().then(|| Payload::of(&placeholder(&agent.name))));
        let agent_summary = Payload::of(&json!({
            "name": agent.name,
            "description": agent.card.description,
            "revision": agent.revision,
            "health": agent.status().name(),
            "own": agent.is_builtin(),
            "invoke": invoke,
            "skills": skills,
            "is_server": is_server,
        }));
        // Inserted verbatim: `json!` would parse the server's JSON, and panic on some valid input.
        Ok(agent_summary.amended(&[("offer", Some(Payload::of(&offer)))]))
    }
}
