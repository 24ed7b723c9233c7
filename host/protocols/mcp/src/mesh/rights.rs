//! The caller's permissions, as reported by the exchange.

use serde::Deserialize;

use crate::catalog::Offer;
use crate::object::Raw;

/// The response to [`kgents_types::Operation::Rights`]. Anything not listed is forbidden or hidden.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Rights {
    /// The cluster.
    pub cluster: String,
    /// The policy actions that are allowed on at least one resource.
    pub may: Vec<String>,
    /// Agents that the caller may see.
    pub agents: Vec<Agent>,
}

/// An agent that is visible to the caller.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Agent {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: String,
    /// Changes with its card.
    #[serde(default)]
    pub revision: u64,
    /// Its health status.
    pub health: String,
    /// Whether it is a built-in agent.
    pub own: bool,
    /// Whether the caller may send it messages.
    pub invoke: bool,
    /// Its skills.
    pub skills: Vec<Skill>,
    /// Its catalog, if it is an MCP server that has been fetched.
    #[serde(default)]
    pub offer: Option<Offer>,
    /// Whether it is an MCP server.
    #[serde(default)]
    pub is_server: bool,
}

/// A skill.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Skill {
    /// The id, unique within its agent.
    pub id: String,
    /// The display name.
    pub name: String,
    /// The description.
    pub description: String,
    /// Example requests.
    pub examples: Vec<String>,
    /// The JSON Schema of its input. Unparsed, so that one agent's cannot fail the whole response.
    #[serde(default)]
    pub input_schema: Option<Raw>,
}

impl Rights {
    /// Whether an action is allowed on at least one resource.
    #[must_use]
    pub fn may(&self, action: &str) -> bool {
        self.may.iter().any(|allowed| allowed == action)
    }

    /// Whether the caller may invoke this agent.
    pub(super) fn may_invoke(&self, name: &str) -> bool {
        self.agents
            .iter()
            .any(|agent| agent.name == name && agent.invoke)
    }
}
