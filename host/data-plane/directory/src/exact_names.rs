//! Which texts match an agent exactly: its name, a short card name, or a one-word skill id.
//! Longer texts do not count, or a card could capture any question by using it as a name.

use crate::agent::Agent;
use crate::sorted::Text;
use kgents_search::AgentKey;
use kgents_search::words::normalise;
use std::sync::Arc;

/// Words of a display name that still is one: "what is my salary" is none.
const NAME_WORDS_MAX: usize = 3;

/// A text, as [`normalise`] has it, and the agent that it names or is an example of.
pub(crate) type Naming = (Text, AgentKey);

/// The texts that name an agent, and how: the strongest way first.
pub(crate) fn namings(key: &AgentKey, agent: &Agent) -> impl Iterator<Item = (Naming, Via)> {
    let card = &agent.card;
    let first = [(&agent.name, Via::Name), (&card.name, Via::Alias)];
    let skills = card.skills.iter().map(|skill| (&skill.id, Via::Skill));
    let naming = |(text, via): (&String, Via)| {
        let text = normalise(text);
        is_name(&text, via).then(|| ((Text::new(text.into()), Arc::clone(key)), via))
    };
    first.into_iter().chain(skills).filter_map(naming)
}

/// The examples on an agent's card that are as short as a name: another's name that is one
/// of them is what people say who want this agent.
pub(crate) fn short_examples(key: &AgentKey, agent: &Agent) -> impl Iterator<Item = Naming> {
    let examples = agent.card.skills.iter().flat_map(|skill| &skill.examples);
    let short = examples
        .map(|text| normalise(text))
        .filter(|text| is_name(text, Via::Alias));
    short.map(|text| (Text::new(text.into()), Arc::clone(key)))
}

/// Whether a text can name an agent in this way; as [`normalise`] has it.
fn is_name(text: &str, via: Via) -> bool {
    let words = text.split_whitespace().count();
    match via {
        // A name of signs alone would be that of any other signs.
        _ if words == 0 => false,
        Via::Alias => words <= NAME_WORDS_MAX,
        Via::Skill => words == 1,
        // In the mesh it is a label, which nobody says by chance.
        Via::Name | Via::Example | Via::Feedback => true,
    }
}

/// How a text names an agent exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// By its name in the mesh.
    Name,
    /// By the display name on its card.
    Alias,
    /// By the id of a skill.
    Skill,
    /// By an example that operators' files give to it alone.
    Example,
    /// By feedback of whoever asks.
    Feedback,
}

impl Via {
    /// Its name in evidence.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Alias => "alias",
            Self::Skill => "skill",
            Self::Example => "example",
            Self::Feedback => "feedback",
        }
    }
}
