//! The REST representations of agents.

use super::Admin;
use super::agent_settings::Settings;
use kgents_codecs::{Interface, Skill};
use kgents_directory::Signature;
use kgents_directory::{Agent, Origin, Status};
use kgents_pheromone_store::ShownPheromone;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::{Binding, Failure, Payload};
use kgents_upstream::masking::masked_url;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The agents visible to the caller.
#[derive(Serialize, JsonSchema)]
pub struct AgentList<'a> {
    /// Revision of the registry, incremented by each change.
    pub revision: u64,
    /// Sorted by name.
    pub agents: Vec<ShownAgent<'a>>,
}

/// An agent.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Agent")]
pub struct ShownAgent<'a> {
    /// Its name in this mesh: an RFC 1123 label.
    name: &'a str,
    /// The description from its card.
    description: &'a str,
    /// The version from its card.
    version: &'a str,
    /// The cluster it runs in.
    cluster: &'a str,
    /// Its health status.
    health: Status,
    /// The reason for its health status.
    health_reason: String,
    /// Whether an operator has paused it.
    paused: bool,
    /// Its own cluster, if that is another one and has paused it. Only that cluster can resume it.
    #[serde(skip_serializing_if = "Option::is_none")]
    paused_in: Option<&'a str>,
    /// Its calls. Absent if it has had none, or if the caller may neither `observe` the mesh nor
    /// `remove` the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    calls: Option<kgents_status::AgentCalls>,
    /// Whether its card marks it as deprecated.
    deprecated: bool,
    /// The result of verifying its card's signatures.
    signature: Signature<'a>,
    /// Its skills.
    skills: Vec<ShownSkill<'a>>,
    /// Its endpoints, preferred first; empty for built-in agents.
    interfaces: Vec<ShownInterface>,
    /// The source of its card: a URL, a file, `api`, or `own` for built-in agents.
    source: String,
    /// The registry revision at which its card or signature status last changed.
    revision: u64,
    /// Labels that policies can match on.
    labels: &'a BTreeMap<String, String>,
    /// How the mesh calls it. Absent in lists, and unless the caller may `remove` the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<Settings<'a>>,
    /// The 20 strongest pheromones about it that the caller may sense. Absent in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default, with = "Vec<ShownPheromone<'static>>")]
    pheromones: Vec<Payload>,
    /// Why its pheromones cannot be listed at the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pheromones_error: Option<String>,
}

/// A skill of an agent.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Skill")]
struct ShownSkill<'a> {
    /// Unique within the agent.
    id: &'a str,
    /// Display name.
    name: &'a str,
    /// What the skill does.
    description: &'a str,
}

/// An endpoint of an agent.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Interface")]
struct ShownInterface {
    /// The protocol binding.
    binding: Binding,
    /// The URL, with any query string masked.
    url: String,
}

/// An agent that was registered.
#[derive(Serialize, JsonSchema)]
pub struct RegisteredAgent<'a> {
    /// Its name in this mesh.
    pub name: &'a str,
    /// The registry revision after the registration.
    pub revision: u64,
    /// Whether the agent is new; false if it replaced one of the same name.
    pub created: bool,
    /// Reasons why calls to it may fail. Its endpoint is checked only with `probe`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    pub warnings: Vec<String>,
    /// Whether it is an MCP server at which each user must log in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_login: bool,
    /// The files and resources whose policies already name it; only for an administrator.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    pub named_by: Vec<String>,
}

/// An agent that was removed.
#[derive(Serialize, JsonSchema)]
pub struct RemovedAgent<'a> {
    /// Its name in this mesh.
    pub name: &'a str,
    /// The registry revision after the removal.
    pub revision: u64,
    /// The access that has ended with it.
    #[serde(flatten)]
    pub access: kgents_admin::api::EndedAccess,
}

impl Admin {
    /// Whether the caller may see the calls of every agent.
    pub(super) fn may_observe(&self, principal: &Principal) -> Result<bool, Failure> {
        let request = PolicyRequest::new(Action::Observe, Resource::Mesh);
        let decisions = self.evaluate_all(principal, &[request])?;
        Ok(decisions.iter().any(|decision| decision.allowed))
    }

    pub(super) fn shown<'a>(
        &self,
        principal: &Principal,
        agent: &'a Agent,
        may_observe: bool,
    ) -> Result<ShownAgent<'a>, Failure> {
        let governance = self.services.extensions.governance.as_ref();
        let calls = match governance.and_then(|governance| governance.calls_of(&agent.name)) {
            Some(calls) if may_observe || self.may_manage(principal, agent)? => Some(calls),
            _ => None,
        };
        let (health, health_reason) = self.services.health.shown(agent);
        let visible = self.visible_skills(principal, agent)?;
        let is_visible =
            |skill: &&Skill| visible.as_ref().is_none_or(|ids| ids.contains(&skill.id));
        let skill = |skill: &'a Skill| ShownSkill {
            id: &skill.id,
            name: &skill.name,
            description: &skill.description,
        };
        let interface = |interface: &'a Interface| ShownInterface {
            binding: interface.binding,
            url: masked_url(&interface.url),
        };
        let interfaces = agent.card.interfaces.iter().filter(|_| !agent.is_builtin());
        Ok(ShownAgent {
            name: &agent.name,
            description: &agent.card.description,
            version: &agent.card.version,
            cluster: &agent.cluster,
            health,
            health_reason,
            paused: agent.is_paused(),
            paused_in: agent.is_paused_at_home().then_some(&*agent.cluster),
            calls,
            deprecated: agent.card.deprecated().is_some(),
            signature: agent.signature_status.shown(),
            skills: agent
                .card
                .skills
                .iter()
                .filter(is_visible)
                .map(skill)
                .collect(),
            interfaces: interfaces.map(interface).collect(),
            source: match &agent.origin {
                Origin::Own => "own".to_owned(),
                Origin::Registered { source } => masked_url(source),
            },
            revision: agent.revision,
            labels: &agent.card.labels,
            settings: None,
            pheromones: Vec::new(),
            pheromones_error: None,
        })
    }

    /// An agent with its settings and pheromones, which a list leaves out.
    pub(super) fn shown_in_full<'a>(
        &self,
        principal: &Principal,
        agent: &'a Agent,
    ) -> Result<ShownAgent<'a>, Failure> {
        let mut shown = self.shown(principal, agent, self.may_observe(principal)?)?;
        // They name files and variables of the mesh's machine.
        if !agent.is_builtin() && self.may_manage(principal, agent)? {
            shown.settings = Some(Settings::of(agent));
        }
        // A remote decider that is down must not hide the rest.
        match self.pheromones_about(principal, &agent.name) {
            Ok(pheromones) => shown.pheromones = pheromones,
            Err(failure) => shown.pheromones_error = Some(failure.message),
        }
        Ok(shown)
    }
}
