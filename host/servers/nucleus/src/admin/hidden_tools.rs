//! Keeps the tools that a caller may never call out of routing decisions and l-gent's replies.

use super::Admin;
use futures_util::future::join_all;
use kgents_directory::Agent;
use kgents_engine::deciders::agents::Outcome;
use kgents_ports::RouteRequest;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_routing::pipeline::{NamedSkill, Routed};
use kgents_types::{Call, Failure, Operation, Target};
use std::collections::HashMap;
use std::sync::Arc;

impl Admin {
    /// Before a call that shows tools, reads those of the caller's own accounts at MCP servers. They
    /// are only in memory, so the first call after a start would show none.
    pub(super) async fn read_own_tools(
        &self,
        principal: &Principal,
        call: &Call,
    ) -> Result<(), Failure> {
        let directory = self.catalog.directory();
        let has_own = |agent: &&Arc<Agent>| self.upstream.has_own_offer(agent, principal);
        let servers: Vec<&Arc<Agent>> = match (&call.operation, &call.target) {
            (Operation::Rights | Operation::ListAgents, _) => {
                directory.agents().filter(has_own).collect()
            }
            (
                Operation::Card
                | Operation::OriginalCard
                | Operation::ExtendedCard
                | Operation::DescribeAgent,
                Target::Agent(name),
            ) => Vec::from_iter(directory.agent(name).filter(has_own)),
            _ => Vec::new(),
        };
        if servers.is_empty() {
            return Ok(());
        }
        let requests: Vec<PolicyRequest<'_>> = servers
            .iter()
            .map(|server| PolicyRequest::new(Action::Invoke, Resource::Agent(server)))
            .collect();
        let decisions = self.evaluate_all(principal, &requests)?;
        let mut reads = Vec::new();
        for (server, decision) in servers.iter().zip(decisions) {
            if decision.allowed {
                reads.push(self.upstream.refresh_own_offer(server, principal, false));
            }
        }
        join_all(reads).await;
        Ok(())
    }

    /// Routes as for a message: without a server whose best tool is hidden. The result names no
    /// hidden tool.
    pub(super) async fn resolve_visible(
        &self,
        principal: &Principal,
        request: &RouteRequest<'_>,
    ) -> Result<Routed, Failure> {
        let routing = &self.services.routing;
        let mut routed = Arc::clone(routing).resolve(principal, request).await?;
        if !self.policy.has_tool_rules() {
            return Ok(routed);
        }
        if let Some(agent) = routed.agent.clone()
            && self.hides_nearest_tool(principal, &agent, request.text)?
        {
            let request = RouteRequest {
                without: Some(&agent.name),
                ..*request
            };
            routed = Arc::clone(routing).resolve(principal, &request).await?;
        }
        self.redact_route(principal, &mut routed)?;
        Ok(routed)
    }

    fn redact_route(&self, principal: &Principal, routed: &mut Routed) -> Result<(), Failure> {
        let mut by_agent: HashMap<String, Option<Vec<String>>> = HashMap::new();
        routed.redact_skills(|skill: NamedSkill<'_>| {
            let names = match by_agent.remove(skill.agent) {
                Some(names) => names,
                None => self.visible_skill_names(principal, skill.agent)?,
            };
            let has_skill = |names: &Vec<String>| names.iter().any(|name| name == skill.name);
            let is_visible = names.as_ref().is_none_or(has_skill);
            by_agent.insert(skill.agent.to_owned(), names);
            Ok(is_visible)
        })
    }

    /// Removes hidden tools from l-gent's listings. A search, which has a `query`, also loses the
    /// servers whose best tool is hidden.
    pub(super) fn redact_listings(
        &self,
        principal: &Principal,
        mut outcome: Outcome,
        query: Option<&str>,
    ) -> Result<Outcome, Failure> {
        if let (Outcome::Found(listings), Some(query)) = (&mut outcome, query) {
            let directory = self.catalog.directory();
            for listing in std::mem::take(listings) {
                if let Some(agent) = directory.agent(&listing.name)
                    && !self.hides_nearest_tool(principal, agent, query)?
                {
                    listings.push(listing);
                }
            }
        }
        let listings = match &mut outcome {
            Outcome::Found(listings) | Outcome::Agents(listings) => listings.as_mut_slice(),
            Outcome::Described(listing) => std::slice::from_mut(listing),
            _ => Default::default(),
        };
        for listing in listings {
            if let Some(names) = self.visible_skill_names(principal, &listing.name)? {
                listing.skills = names;
            }
        }
        Ok(outcome)
    }

    /// The display names of an agent's visible skills; `None` if the caller may see all.
    fn visible_skill_names(
        &self,
        principal: &Principal,
        agent: &str,
    ) -> Result<Option<Vec<String>>, Failure> {
        let directory = self.catalog.directory();
        // An agent that was removed meanwhile cannot be checked.
        let Some(agent) = directory.agent(agent) else {
            return Ok(Some(Vec::new()));
        };
        Ok(self.visible_skills(principal, agent)?.map(|ids| {
            let skills = agent.card.skills.iter();
            let visible = skills.filter(|skill| ids.contains(&skill.id));
            visible.map(|skill| skill.name.clone()).collect()
        }))
    }
}
