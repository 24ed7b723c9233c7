//! Asks the router whether new examples stay within the topic of their agent's card, given their
//! nearest neighbours by the static encoder.
//!
//! Only the card defines the topic. If earlier examples did, a series of small steps could reach
//! any other agent's questions.

use kgents_classifier_training::Table;
use kgents_codecs::Card;
use kgents_directory::Directory;
use kgents_engine::deciders::router::Nearness;
use kgents_engine::{Error, Router};
use kgents_routing::route_cache::QuantizedVector;

use super::feedback::FeedbackEntry;
use super::operator_examples::{ExampleFile, normalise_example};

/// Maximum number of a file's examples that are trained on. The last ones are kept.
pub const EXAMPLES_MAX: usize = super::author_weights::AUTHOR_LINES_MAX;
/// The length of the phrases of an example that are checked, besides its single words.
const PHRASE_WORDS: usize = 4;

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
    ///
    /// # Errors
    /// When the router fails.
    pub fn first_off_topic<'a>(
        &self,
        router: &Router,
        examples: &[&'a str],
    ) -> Result<Option<&'a str>, Error> {
        let table = Table::shipped().ok();
        let encode =
            |text: &str| QuantizedVector::of(&table.as_ref()?.encode(&normalise_example(text)));
        let [own, others] = [&self.own, &self.others].map(|texts| {
            texts
                .iter()
                .filter_map(|text| encode(text))
                .collect::<Vec<_>>()
        });
        let nearness = |text: &str| {
            let text = encode(text)?;
            let cosine_max =
                |all: &Vec<_>| all.iter().map(|one| text.cosine(one)).fold(0.0, f32::max);
            Some(Nearness {
                own: cosine_max(&own),
                other: cosine_max(&others),
            })
        };
        for example in examples {
            let words: Vec<&str> = example
                .split(|letter: char| !letter.is_alphanumeric())
                .filter(|word| !word.is_empty())
                .collect();
            let parts = words.windows(1).chain(words.windows(PHRASE_WORDS));
            let parts: Vec<Nearness> = parts.filter_map(|part| nearness(&part.join(" "))).collect();
            let count = u32::try_from(words.len()).unwrap_or(u32::MAX);
            if !router.is_on_topic(count, nearness(example), &parts)? {
                return Ok(Some(example));
            }
        }
        Ok(None)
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
