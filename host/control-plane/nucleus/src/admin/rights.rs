//! Reports a caller's permissions, so that a frontend can show only what is allowed. The report
//! grants nothing: each call is still authorized.

use super::Admin;
use kgents_a2a::Skill;
use kgents_directory::Agent;
use kgents_engine::deciders::pheromone::KINDS;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_types::{Failure, Payload};
use serde_json::json;
use std::sync::Arc;

/// Accounts that are asked about: whoever may use one of so many may use one.
const ACCOUNTS_MAX: usize = 256;

impl Admin {
    /// Agents that the caller sees, which of them it may call, and what else it may do to
    /// something at least.
    pub(super) fn rights(&self, it: &mut Interaction, who: &Principal) -> Result<Payload, Failure> {
        let directory = self.evidence.directory();
        let agents: Vec<&Arc<Agent>> = directory.agents().collect();
        let asks: Vec<PolicyRequest<'_>> = agents
            .iter()
            .flat_map(|agent| {
                [Action::List, Action::Invoke]
                    .map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
            })
            .collect();
        let judged = self.evaluate_all(who, &asks)?;
        it.judgement = judged
            .iter()
            .find(|judgement| judgement.allowed)
            .or_else(|| judged.first())
            .cloned()
            .or_else(|| Some(PolicyDecision::none()));
        let allowed = |judgement: Option<&PolicyDecision>| judgement.is_some_and(|j| j.allowed);
        let shown: Vec<_> = agents
            .iter()
            .zip(judged.chunks(2))
            .filter(|(_, judged)| allowed(judged.first()))
            .map(|(agent, judged)| self.known(agent, allowed(judged.get(1))))
            .collect();
        let rights = Payload::of(&json!({
            "cluster": self.cluster,
            "revision": directory.revision,
            "may": self.may(who)?,
        }));
        Ok(rights.amended(&[("agents", Some(Payload::of(&shown)))]))
    }

    /// Actions that policies allow on something at least.
    fn may(&self, who: &Principal) -> Result<Vec<&'static str>, Failure> {
        let accounts: Vec<String> = self.services.own.journal.ledger(|ledger| {
            let names = ledger.accounts().map(|(name, _)| name.to_owned());
            names.take(ACCOUNTS_MAX).collect()
        });
        let mut asks: Vec<PolicyRequest<'_>> =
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
            asks.push(PolicyRequest::concerning(Action::Propose, target));
        }
        for account in &accounts {
            asks.push(PolicyRequest::new(
                Action::Balance,
                Resource::Account(account),
            ));
            asks.push(PolicyRequest {
                tokens: Some(1),
                ..PolicyRequest::new(Action::Allocate, Resource::Account(account))
            });
        }
        for kind in KINDS {
            asks.push(PolicyRequest::emit(kind, None, None));
            asks.push(PolicyRequest::new(Action::Sense, Resource::Pheromone(kind)));
        }
        let judged = self.evaluate_all(who, &asks)?;
        let allowed = asks
            .iter()
            .zip(&judged)
            .filter(|(_, judged)| judged.allowed);
        let mut may: Vec<&'static str> = allowed.map(|(ask, _)| ask.action.name()).collect();
        may.sort_unstable();
        may.dedup();
        Ok(may)
    }

    fn known(&self, agent: &Agent, invoke: bool) -> Payload {
        let skill = |skill: &Skill| {
            json!({
                "id": skill.id,
                "name": skill.name,
                "description": skill.description,
                "examples": skill.examples,
            })
        };
        let skills: Vec<_> = agent.card.skills.iter().map(skill).collect();
        let is_server = agent.card.is_server();
        let offer = (is_server && invoke)
            .then(|| self.dial.offer(agent))
            .flatten();
        let known = Payload::of(&json!({
            "name": agent.name,
            "description": agent.card.description,
            "revision": agent.revision,
            "health": agent.status().name(),
            "own": agent.is_builtin(),
            "invoke": invoke,
            "skills": skills,
            "is_server": is_server,
        }));
        // As it came: `json!` would read it, and panic on what a server may well write.
        known.amended(&[("offer", Some(Payload::of(&offer)))])
    }
}
