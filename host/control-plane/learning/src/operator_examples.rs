//! Operators' example files: requests that belong to an agent, and requests that do not.

pub use kgents_routing::examples::{ExampleFile, normalise_example};

/// A warning about a file that names an unregistered agent or an unknown skill.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Unknown {
    /// There is no such agent, yet.
    Agent {
        /// The file.
        file: String,
        /// The name.
        agent: String,
    },
    /// The agent has no such skill.
    Skill {
        /// The file.
        file: String,
        /// The agent.
        agent: String,
        /// The id.
        skill: String,
    },
}

impl std::fmt::Display for Unknown {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Agent { file, agent } => write!(
                formatter,
                "{file}: spec.agent: agent `{agent}` is not registered; its examples apply once \
                 it is"
            ),
            Self::Skill { file, agent, skill } => write!(
                formatter,
                "{file}: spec.skill: `{agent}` has no skill `{skill}`; use one of its skill \
                 ids, or omit the field"
            ),
        }
    }
}
