//! Tells whether new examples stay within the topic of their agent's card, by nearest neighbour
//! with the static encoder.
//!
//! Only the card defines the topic. If earlier examples did, a series of small steps could reach
//! any other agent's questions.

use kgents_classifier_training::Table;
use kgents_codecs::Card;
use kgents_directory::Directory;
use kgents_routing::route_cache::QuantizedVector;

use super::feedback::FeedbackEntry;
use super::operator_examples::{ExampleFile, normalise_example};

/// Maximum number of a file's examples that are trained on. The last ones are kept.
pub const EXAMPLES_MAX: usize = super::author_weights::AUTHOR_LINES_MAX;
/// Below this cosine with its card, an example opens a new topic.
const OWN_MIN: f32 = 0.4;
/// From this cosine on, an example is a paraphrase of another agent's question.
const PARAPHRASE_MIN: f32 = 0.7;
/// An example must be this much nearer to its card than to any text of another agent.
const MARGIN_MIN: f32 = 0.15;
/// The length of the phrases of an example that are checked, besides its single words.
const PHRASE_WORDS: usize = 4;
/// A longer example is doubtful, since its mean vector says little about its parts.
const WORDS_MAX: usize = 40;

/// The texts that belong to one agent, and those that do not.
pub struct Topics {
    own: Vec<String>,
    others: Vec<String>,
}

impl Topics {
    /// Collects the texts of `agent` and of all others; `None` if it is not registered. Its
    /// counter-examples and the questions that feedback rejected count as other agents' texts.
    pub fn of(
        agent: &str,
        directory: &Directory,
        files: &[ExampleFile],
        feedback: &[FeedbackEntry],
    ) -> Option<Self> {
        let cards = directory.agents().filter(|other| other.name != agent);
        let from_files = files.iter().flat_map(|file| {
            if file.agent == agent {
                &file.counter_examples
            } else {
                &file.examples
            }
        });
        let corrected = feedback
            .iter()
            .filter(|given| given.correct_agent() != Some(agent));
        Some(Self {
            own: texts(&directory.agent(agent)?.card),
            others: cards
                .flat_map(|other| texts(&other.card))
                .chain(from_files.cloned())
                .chain(corrected.map(|given| given.text.clone()))
                .collect(),
        })
    }

    /// The first of `examples` that is not clearly the agent's own.
    pub fn first_off_topic<'a>(&self, examples: &[&'a str]) -> Option<&'a str> {
        let table = Table::shipped().ok();
        let encode =
            |text: &str| QuantizedVector::of(&table.as_ref()?.encode(&normalise_example(text)));
        let [own, others] = [&self.own, &self.others].map(|texts| {
            texts
                .iter()
                .filter_map(|text| encode(text))
                .collect::<Vec<_>>()
        });
        let cosines = |text: &str| {
            let text = encode(text)?;
            let cosine_max =
                |all: &Vec<_>| all.iter().map(|one| text.cosine(one)).fold(0.0, f32::max);
            Some([&own, &others].map(cosine_max))
        };
        let is_own = |[own, other]: [f32; 2]| {
            own >= OWN_MIN && other < PARAPHRASE_MIN && own - other >= MARGIN_MIN
        };
        let is_others =
            |[own, other]: [f32; 2]| other >= PARAPHRASE_MIN && other - own >= MARGIN_MIN;
        examples.iter().copied().find(|example| {
            // Words of the agent's own topic can hide another's question, so parts are checked too.
            let words: Vec<&str> = example
                .split(|letter: char| !letter.is_alphanumeric())
                .filter(|word| !word.is_empty())
                .collect();
            let mut parts = words.windows(1).chain(words.windows(PHRASE_WORDS));
            words.len() > WORDS_MAX
                || !cosines(example).is_some_and(is_own)
                || parts.any(|part| cosines(&part.join(" ")).is_some_and(is_others))
        })
    }
}

fn texts(card: &Card) -> Vec<String> {
    let skills = card.skills.iter().flat_map(|skill| {
        let about = format!(
            "{}. {}. {}",
            skill.name,
            skill.description,
            skill.tags.join(" ")
        );
        skill.examples.iter().cloned().chain([about])
    });
    skills.chain([card.description.clone()]).collect()
}
