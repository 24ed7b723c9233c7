//! Keeps the tools that a caller may never call out of routing decisions and l-gent's replies.

use super::Admin;
use kgents_engine::deciders::agents::Outcome;
use kgents_ports::RouteRequest;
use kgents_ports::principal::Principal;
use kgents_routing::pipeline::{NamedSkill, Routed};
use kgents_types::Failure;
use std::collections::HashMap;
use std::sync::Arc;

impl Admin {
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
