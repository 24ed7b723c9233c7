//! Errors from updating an index.

use crate::limits::{SKILLS_MAX, VECTORS_MAX};

/// A rejected update. The index is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An agent has more skills than one agent may have.
    #[error("agent `{agent}` has too many skills ({skills}, limit {SKILLS_MAX}); split its card")]
    Skills {
        /// The agent.
        agent: String,
        /// How many it has.
        skills: usize,
    },
    /// An agent has more vectors than one agent may have.
    #[error(
        "agent `{agent}` has too many vectors ({vectors}, limit {VECTORS_MAX}); give it fewer \
         examples"
    )]
    Vectors {
        /// The agent.
        agent: String,
        /// How many it has, over all of its skills.
        vectors: usize,
    },
}

impl Error {
    /// Its stable name in logs and answers.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Skills { .. } => "search-skills-too-many",
            Self::Vectors { .. } => "search-vectors-too-many",
        }
    }
}
