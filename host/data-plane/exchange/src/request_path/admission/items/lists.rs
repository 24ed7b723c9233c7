//! Hides the tools, prompts, resources and skills that a caller could never use.
//!
//! An offer is the mesh's cached copy of a server's lists of them.

use super::Items;
use crate::tools::Tool;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, DependsOn, Item, PolicyRequest, Resource};
use kgents_types::{Failure, FailureKind, Message, Payload};
use std::collections::HashSet;
use std::sync::Arc;

/// Each list method, and the field of its result. An offer has the same fields.
const LISTS: [(&str, &str); 5] = [
    ("tools/list", "tools"),
    ("prompts/list", "prompts"),
    ("resources/list", "resources"),
    ("resources/templates/list", "resourceTemplates"),
    ("skills/list", "skills"),
];

/// The field with the items in the result of this method.
pub(crate) fn list_field(method: &str) -> Option<&'static str> {
    match method {
        "resources/directory/read" => Some("resources"),
        "skills/get" => Some("skill"),
        _ => LISTS
            .iter()
            .find(|(known, _)| *known == method)
            .map(|(_, field)| *field),
    }
}

impl Items<'_> {
    /// Whether a policy for this caller and server reads the tool, prompt or resource.
    fn has_item_policies(&self, principal: &Principal, server: &Agent) -> Result<bool, Failure> {
        if !self.authorizer.has_tool_rules() {
            return Ok(false);
        }
        let request = PolicyRequest::new(Action::Invoke, Resource::Agent(server));
        let decisions = self.authorizer.evaluate_all(principal, &[request])?;
        Ok(decisions
            .iter()
            .any(|decision| decision.depends_on != DependsOn::Agent))
    }

    fn retain_permitted<T>(
        &self,
        principal: &Principal,
        server: &Agent,
        entries: Vec<(Item, T)>,
    ) -> Result<Vec<T>, Failure> {
        let requests: Vec<_> = entries
            .iter()
            .map(|(item, _)| PolicyRequest::for_item(server, item))
            .collect();
        let decisions = self.authorizer.evaluate_all(principal, &requests)?;
        let permitted = entries
            .into_iter()
            .zip(decisions)
            .filter(|(_, decision)| decision.allowed);
        Ok(permitted.map(|((_, entry), _)| entry).collect())
    }

    pub(crate) fn permitted_tools(
        &self,
        principal: &Principal,
        server: &Agent,
    ) -> Result<Vec<Arc<Tool>>, Failure> {
        let tools = self.tools_for(principal, server);
        let entries = tools.values().map(|tool| (tool.item(), Arc::clone(tool)));
        self.retain_permitted(principal, server, entries.collect())
    }

    /// The ids of the skills that the caller may see on an agent's card; `None` if it may see all.
    pub fn visible_skills(
        &self,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<Option<HashSet<String>>, Failure> {
        if !self.upstream.has_own_offer(agent, principal) {
            return self.permitted_skills(principal, agent);
        }
        // The card has the tools of another user's account, whose descriptions can be private.
        let on_card = self.tools(agent).unwrap_or_default();
        let is_on_card = |own: &&Arc<Tool>| {
            let shared = on_card.get(&own.name);
            shared.is_some_and(|shared| shared.definition == own.definition)
        };
        let own = if self.has_item_policies(principal, agent)? {
            self.permitted_tools(principal, agent)?
        } else {
            Vec::from_iter(self.tools_for(principal, agent).values().cloned())
        };
        let common = own.iter().filter(is_on_card);
        Ok(Some(common.map(|tool| tool.name.clone()).collect()))
    }

    /// The ids of the skills on an agent's card that policies permit; `None` if none reads a tool.
    fn permitted_skills(
        &self,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<Option<HashSet<String>>, Failure> {
        if !agent.card.is_server() || !self.has_item_policies(principal, agent)? {
            return Ok(None);
        }
        let tools = self.tools(agent).unwrap_or_default();
        let entries = tools.values().map(|tool| (tool.item(), tool.name.clone()));
        let permitted = self.retain_permitted(principal, agent, entries.collect())?;
        Ok(Some(permitted.into_iter().collect()))
    }

    /// An agent's card without the skills that are hidden from the caller. A card that loses a
    /// skill also loses its signatures, which would no longer verify.
    pub fn visible_card(
        &self,
        principal: &Principal,
        agent: &Agent,
        card: Payload,
    ) -> Result<Payload, Failure> {
        let Some(visible) = self.visible_skills(principal, agent)? else {
            return Ok(card);
        };
        let id =
            |skill: &Payload| serde_json::from_slice::<String>(skill.member("id")?.as_bytes()).ok();
        let skills = card.member("skills").map(|skills| skills.elements());
        let (shown, hidden): (Vec<Payload>, Vec<Payload>) = skills
            .unwrap_or_default()
            .into_iter()
            .partition(|skill| id(skill).is_some_and(|id| visible.contains(&id)));
        if hidden.is_empty() {
            return Ok(card);
        }
        Ok(card.amended(&[("skills", Some(Payload::of(&shown))), ("signatures", None)]))
    }

    /// Whether policies hide the tool that best matches a routed question from the caller. A user who
    /// has not connected is routed too, and so gets her link.
    pub fn hides_nearest_tool(
        &self,
        principal: &Principal,
        agent: &Agent,
        text: &str,
    ) -> Result<bool, Failure> {
        let Some(visible) = self.permitted_skills(principal, agent)? else {
            return Ok(false);
        };
        let nearest = self.catalog.directory().nearest_skill(agent, text, None);
        Ok(nearest.map_or(visible.is_empty(), |tool| !visible.contains(&tool)))
    }

    /// Whether the router chose a server for a tool that is hidden from the caller.
    pub(crate) fn is_routed_to_hidden(
        &self,
        principal: &Principal,
        agent: &Agent,
        message: &Message,
    ) -> Result<bool, Failure> {
        let is_text_only = message.skill.is_none() && message.data.is_none();
        Ok(is_text_only && self.hides_nearest_tool(principal, agent, &message.text)?)
    }

    /// A server's cached offer, without what the caller could never use.
    pub fn visible_offer(
        &self,
        principal: &Principal,
        server: &Agent,
    ) -> Result<Option<Payload>, Failure> {
        let Some(mut offer) = self.upstream.offer_for(server, principal) else {
            return Ok(None);
        };
        if self.has_item_policies(principal, server)? {
            for (_, field) in LISTS {
                offer = self.filter_list(principal, server, field, &offer)?;
            }
        }
        Ok(Some(offer))
    }

    /// Filters the list in `field` of a result or offer. A pinned server's tools are replaced by
    /// their approved definitions, since it could show callers other definitions than it showed the mesh.
    pub(crate) fn filter_list(
        &self,
        principal: &Principal,
        server: &Agent,
        field: &str,
        result: &Payload,
    ) -> Result<Payload, Failure> {
        let Some(list) = result.member(field) else {
            return Ok(result.clone());
        };
        let permitted = match field {
            "skill" => {
                let mut skills = self.filter_skills(principal, server, vec![list])?;
                // The server may answer with another URI than the one that was authorized.
                let hidden = || Failure::new(FailureKind::InvalidParams, "no such skill");
                skills.pop().ok_or_else(hidden)?
            }
            "skills" => Payload::of(&self.filter_skills(principal, server, list.elements())?),
            _ => Payload::of(&self.filter_entries(principal, server, field, list.elements())?),
        };
        let scope = result.member("cacheScope").map(|_| Payload::of(&"private"));
        Ok(result.amended(&[(field, Some(permitted)), ("cacheScope", scope)]))
    }

    /// Filters the entries of MCP's Skills extension. A skill is judged as the resource at its `uri`,
    /// and so is each file that it lists, since those include the files of nested skills.
    fn filter_skills(
        &self,
        principal: &Principal,
        server: &Agent,
        skills: Vec<Payload>,
    ) -> Result<Vec<Payload>, Failure> {
        let permitted = |entries| self.filter_entries(principal, server, "resources", entries);
        let with_permitted_files = |skill: Payload| {
            let files = skill.member("resources").map(|files| files.elements());
            // A generated skill has the text `dynamic` in place of a list.
            let Some(files) = files.filter(|files| !files.is_empty()) else {
                return Ok(skill);
            };
            Ok(skill.amended(&[("resources", Some(Payload::of(&permitted(files)?)))]))
        };
        let skills = permitted(skills)?;
        skills.into_iter().map(with_permitted_files).collect()
    }

    fn filter_entries(
        &self,
        principal: &Principal,
        server: &Agent,
        field: &str,
        entries: Vec<Payload>,
    ) -> Result<Vec<Payload>, Failure> {
        let known = self.tools_for(principal, server);
        let entry = |entry: Payload| {
            let text = |name| serde_json::from_slice::<String>(entry.member(name)?.as_bytes()).ok();
            let item = match field {
                "prompts" => Item::Prompt {
                    name: text("name")?,
                    arguments: None,
                },
                "resources" => Item::Resource { uri: text("uri")? },
                "resourceTemplates" => Item::AnyResource,
                _ => match (known.get(&text("name")?), server.card.is_pinned()) {
                    (Some(tool), true) => return Some((tool.item(), tool.definition.clone())),
                    (Some(tool), false) => tool.item(),
                    (None, true) => return None,
                    (None, false) => Tool::parse(entry.clone())?.item(),
                },
            };
            Some((item, entry))
        };
        let entries = entries.into_iter().filter_map(entry).collect();
        self.retain_permitted(principal, server, entries)
    }
}
