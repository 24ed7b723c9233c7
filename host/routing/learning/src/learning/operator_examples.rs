//! Operators' example files: requests that belong to an agent, and requests that do not.

/// A validated example file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExampleFile {
    /// Its path, relative to the mesh folder. It counts as the examples' author.
    pub file: String,
    /// The agent that the examples are for, which need not be registered yet.
    pub agent: String,
    /// The skill id. If `None`, each example goes to the skill that shares most of its words.
    pub skill: Option<String>,
    /// Requests that belong to the agent.
    pub examples: Vec<String>,
    /// Requests that do not belong to it.
    pub counter_examples: Vec<String>,
}

/// Normalises a text as training does, where equal results count as one example. Empty if the text
/// has no word.
pub fn as_learnt(text: &str) -> String {
    kgents_search::words::normalise(text)
}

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
