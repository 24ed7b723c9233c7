//! Example requests from files and feedback, which the search indexes beside the cards.
//!
//! INVARIANT: they are in no [`Agent`], so they reach neither a served card nor another cluster.

use crate::agent::Agent;
use kgents_encoder::Quantized;
use kgents_search::SkillDoc;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The examples of each agent that has any, by its name.
pub type Taught = BTreeMap<String, Arc<[Example]>>;

/// A request that belongs to a skill, and is not on its card.
#[derive(Clone, Debug, PartialEq)]
pub struct Example {
    /// The skill's id.
    pub skill: String,
    /// The words to index.
    pub text: String,
    /// Whether a caller wrote the text. It then stays in the nucleus.
    pub is_private: bool,
    /// Its embedding, not whitened; `None` without one.
    pub vector: Option<Quantized>,
}

/// Returns the examples of these copies, each with the position of its skill.
pub(crate) fn of<'a>(
    taught: &'a Taught,
    copies: &'a [Arc<Agent>],
) -> impl Iterator<Item = (usize, &'a Example)> {
    copies.iter().flat_map(move |agent| {
        let examples = taught.get(&agent.name).into_iter();
        examples.flat_map(|all| all.iter()).filter_map(|example| {
            let mut skills = agent.card.skills.iter();
            let position = skills.position(|skill| skill.id == example.skill)?;
            Some((position, example))
        })
    })
}

/// Adds examples to a skill whose vectors are not whitened yet. The skill keeps its own vectors, and
/// each example gets one more, so no example lowers a cosine.
pub(crate) fn add<'a>(skill: &mut SkillDoc, examples: impl Iterator<Item = &'a Example>) {
    for example in examples {
        skill.taught.extend([" ", example.text.as_str()]);
        if !skill.vectors.is_empty() {
            skill.vectors.extend(example.vector.clone());
        }
    }
}
