//! The caller's permissions, as reported by the exchange.

use serde::Deserialize;

use crate::catalog::Offer;

/// The answer to [`kgents_types::Operation::Rights`]. What is not in it, the caller
/// may not do, or not see.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Rights {
    /// The cluster.
    pub cluster: String,
    /// Actions, as policies name them, that are allowed on something at least.
    pub may: Vec<String>,
    /// Agents that the caller may see.
    pub agents: Vec<Agent>,
}

/// An agent.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Agent {
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: String,
    /// Changes with its card.
    #[serde(default)]
    pub revision: u64,
    /// How it is doing.
    pub health: String,
    /// Whether it is part of the mesh.
    pub own: bool,
    /// Whether the caller may send it messages.
    pub invoke: bool,
    /// What it can do.
    pub skills: Vec<Skill>,
    /// Its catalog, if it is an MCP server that has been fetched.
    #[serde(default)]
    pub offer: Option<Offer>,
    /// Whether it is a server of tools.
    #[serde(default)]
    pub is_server: bool,
}

/// A skill.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Skill {
    /// Unique in its agent.
    pub id: String,
    /// For people.
    pub name: String,
    /// What it does.
    pub description: String,
    /// Requests that it is for.
    pub examples: Vec<String>,
}

impl Rights {
    /// Whether an action is allowed on something at least.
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
