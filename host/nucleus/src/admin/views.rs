//! Agents as REST shows them to whoever may see them.

use super::Admin;
use kgents_a2a::{Interface, Skill};
use kgents_directory::Signature;
use kgents_directory::{Agent, Origin, Status};
use kgents_types::Binding;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The agents that the caller may see.
#[derive(Serialize, JsonSchema)]
pub struct AgentList<'a> {
    /// Revision of the registry: each change makes the next.
    pub revision: u64,
    /// By name.
    pub agents: Vec<ShownAgent<'a>>,
}

/// An agent.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Agent")]
pub struct ShownAgent<'a> {
    /// Its name in this mesh: an RFC 1123 label.
    name: &'a str,
    /// What it is for, as its card says.
    description: &'a str,
    /// Its own version, as its card says.
    version: &'a str,
    /// The cluster it runs in.
    cluster: &'a str,
    /// How it is doing.
    health: Status,
    /// Why, in a sentence.
    health_reason: String,
    /// Whether its card says that it is deprecated.
    deprecated: bool,
    /// What the signatures of its card say.
    signature: Signature<'a>,
    /// What it can do.
    skills: Vec<ShownSkill<'a>>,
    /// Where it listens, preferred first; none for the mesh's own.
    interfaces: Vec<ShownInterface>,
    /// Where its card comes from: a URL, a file, `api`, or `own` for the mesh's own.
    source: String,
    /// The registry's revision when its card, or what its signatures say, last changed.
    revision: u64,
    /// What policies can ask about.
    labels: &'a BTreeMap<String, String>,
}

/// Something that an agent can do.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Skill")]
struct ShownSkill<'a> {
    /// Unique within the agent.
    id: &'a str,
    /// For people.
    name: &'a str,
    /// What it does.
    description: &'a str,
}

/// One way to reach an agent.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Interface")]
struct ShownInterface {
    /// What is spoken there.
    binding: Binding,
    /// Where; a query is masked.
    url: String,
}

/// An agent that was registered.
#[derive(Serialize, JsonSchema)]
pub struct RegisteredAgent<'a> {
    /// Its name in this mesh.
    pub name: &'a str,
    /// The registry's revision with it.
    pub revision: u64,
    /// Whether there was none of this name before.
    pub created: bool,
    /// Why calls to it may fail, a sentence each; only with `probe`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    pub warnings: Vec<String>,
}

/// An agent that was taken out.
#[derive(Serialize, JsonSchema)]
pub struct RemovedAgent<'a> {
    /// The name that it had.
    pub name: &'a str,
    /// The registry's revision without it.
    pub revision: u64,
}

impl Admin {
    pub(super) fn shown<'a>(&self, agent: &'a Agent) -> ShownAgent<'a> {
        let skill = |skill: &'a Skill| ShownSkill {
            id: &skill.id,
            name: &skill.name,
            description: &skill.description,
        };
        let interface = |interface: &'a Interface| ShownInterface {
            binding: interface.binding,
            url: masked(&interface.url),
        };
        let interfaces = agent.card.interfaces.iter().filter(|_| !agent.is_builtin());
        ShownAgent {
            name: &agent.name,
            description: &agent.card.description,
            version: &agent.card.version,
            cluster: &agent.cluster,
            health: agent.status(),
            health_reason: self.services.health.reason(agent),
            deprecated: agent.card.deprecated().is_some(),
            signature: agent.standing.shown(),
            skills: agent.card.skills.iter().map(skill).collect(),
            interfaces: interfaces.map(interface).collect(),
            source: match &agent.origin {
                Origin::Own => "own".to_owned(),
                Origin::Registered { source } => masked(source),
            },
            revision: agent.revision,
            labels: &agent.card.labels,
        }
    }
}

/// A URL without its query, where hosted servers often take their key.
pub(super) fn masked(url: &str) -> String {
    url.split_once('?')
        .map_or_else(|| url.to_owned(), |(address, _)| format!("{address}?***"))
}
