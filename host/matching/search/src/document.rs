//! The agent and skill documents that the index takes as input.

use crate::error::Error;
use crate::limits::{SKILLS_MAX, VECTORS_MAX};
use kgents_encoder::Quantized;
use std::fmt::Debug;
use std::sync::Arc;

/// An agent's name, unique in an index. Ties are broken by its byte order.
pub type AgentKey = Arc<str>;

/// Reports an agent's availability, which can change without an index update.
pub trait Availability: Debug + Send + Sync {
    /// Whether searches may return the agent now. Called during a search, so it must be fast.
    fn is_available(&self) -> bool;
}

/// A fixed availability.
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
    /// The agent's current availability.
    pub availability: Arc<dyn Availability>,
    /// Its skills in card order. An agent without skills is never found.
    pub skills: Vec<SkillDoc>,
}

/// One skill of an agent.
#[derive(Clone, Debug)]
pub struct SkillDoc {
    /// The skill's name.
    pub name: String,
    /// The text for lexical search. Read up to
    /// [`crate::words::QUESTION_BYTES_MAX`].
    pub text: String,
    /// More words, read as far. Each counts once, and none adds to the text's length, so they dilute
    /// no other word's BM25.
    pub taught: String,
    /// The vector of the text, then one for each example; empty without an encoder.
    pub vectors: Vec<Quantized>,
}

impl AgentDoc {
    /// Number of vectors over all skills.
    pub fn vectors(&self) -> usize {
        self.skills.iter().map(|skill| skill.vectors.len()).sum()
    }

    /// Checks the limits on skills and vectors.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let agent = || self.agent.to_string();
        let skills = self.skills.len();
        let vectors = self.vectors();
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
