//! The agent and skill documents that the index takes as input.

use crate::error::Error;
use crate::limits::{SKILLS_MAX, VECTORS_MAX};
use kgents_encoder::Quantized;
use std::fmt::Debug;
use std::sync::Arc;

/// An agent's name, unique in an index. Its byte order decides among equals.
pub type AgentKey = Arc<str>;

/// Tells whether an agent answers, which changes while its card, and so an index, does not.
pub trait Availability: Debug + Send + Sync {
    /// Whether questions may find the agent now. Asked in the midst of a search, so it has
    /// to be quick.
    fn is_available(&self) -> bool;
}

/// Always the same.
impl Availability for bool {
    fn is_available(&self) -> bool {
        *self
    }
}

/// One agent.
#[derive(Clone, Debug)]
pub struct AgentDoc {
    /// Its name.
    pub agent: AgentKey,
    /// Whether it answers.
    pub availability: Arc<dyn Availability>,
    /// Its skills in the order of its card; none is allowed, it is never found then.
    pub skills: Vec<SkillDoc>,
}

/// One skill of an agent.
#[derive(Clone, Debug)]
pub struct SkillDoc {
    /// The skill's name.
    pub name: String,
    /// Everything that is said of it, for the words. Read up to
    /// [`crate::words::QUESTION_BYTES_MAX`].
    pub text: String,
    /// The vector of the text, then one for each example; empty without an encoder.
    pub vectors: Vec<Quantized>,
}

impl AgentDoc {
    /// Number of vectors over all skills.
    pub fn vectors(&self) -> usize {
        self.skills.iter().map(|skill| skill.vectors.len()).sum()
    }

    /// Whether an index can number everything in it.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let agent = || self.agent.to_string();
        let (skills, vectors) = (self.skills.len(), self.vectors());
        if skills > SKILLS_MAX {
            return Err(Error::Skills {
                agent: agent(),
                skills,
            });
        }
        if vectors > VECTORS_MAX {
            return Err(Error::Vectors {
                agent: agent(),
                vectors,
            });
        }
        Ok(())
    }
}
