//! Weighs the hits of the search by their names, their language and their examples.
//!
//! A card named "restaurant" may describe only "places to dine", and a request for a cheap
//! restaurant then shares more words with "cheap taxis". So the words of names count more.

/// The share of the missing coverage that a word makes up for, if no other agent's names have it.
const COVERAGE_PER_WORD: f32 = 0.2;

/// Bounds what a card gains from a long name.
const WORDS_MAX: f32 = 2.0;

/// Shorter words, and these, say nothing about an agent's work.
const WORD_BYTES_MIN: usize = 3;
const GENERIC: [&str; 8] = [
    "agent",
    "and",
    "assistant",
    "bot",
    "for",
    "the",
    "with",
    "you",
];

/// From this many taught examples on, the classifier knows an agent's requests better than the search.
const CLASSIFIED_FROM: u32 = 8;

/// The cosine from which a request is about a skill's own text.
const OWN_TOPIC_MIN: f32 = 0.25;

/// Smallest probability that an agent has a skill for a text. It is below the default threshold,
/// so that a text which was routed to the agent gets a skill.
const SKILL_IN_SCOPE_MIN: f32 = 0.7;

/// Smallest share of a text's words that a skill needs while there is no classifier.
const SKILL_COVERAGE_MIN: f32 = 0.7;

/// The examples of an agent that the classifier was trained on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Training {
    /// The highest number of examples in one skill of its card.
    pub card_examples: u32,
    /// The number of examples from files and feedback.
    pub taught_examples: u32,
    /// Cosine of the request with the skill's own text.
    pub skill_cosine: Option<f32>,
}

impl Training {
    /// Whether the search may still choose the agent. That holds if only taught examples trained it,
    /// and they are few or the request is about the card's own text. So a second example takes no
    /// request from an agent.
    fn is_left_to_search(self) -> bool {
        let is_own_topic = self
            .skill_cosine
            .is_none_or(|cosine| cosine >= OWN_TOPIC_MIN);
        self.taught_examples > 0
            && self.card_examples < 2
            && (self.taught_examples < CLASSIFIED_FROM || is_own_topic)
    }
}

/// An agent that the search has found, with its best skill.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hit {
    /// False if it is listed only for a question about the mesh.
    pub is_scored: bool,
    /// Share of the request's words that the skill has, 0.0 to 1.0.
    pub coverage: f32,
    /// Cosine of the request and the skill.
    pub vector: Option<f32>,
    /// Whether it is built in.
    pub is_builtin: bool,
    /// Whether its card is not in English, and the encoder reads other languages too.
    pub is_foreign: bool,
    /// The distinct words of the request that are in the name of its card or of the skill.
    pub name_words: Vec<String>,
    /// `None` if the classifier was not trained on its examples.
    pub training: Option<Training>,
}

impl Hit {
    /// The lexical search is calibrated without names, and keywords find built-in agents.
    fn telling_words(&self) -> impl Iterator<Item = &String> {
        let has_names = self.is_scored && self.vector.is_some() && !self.is_builtin;
        self.name_words.iter().filter(move |word| {
            has_names
                && word.len() >= WORD_BYTES_MIN
                && !GENERIC.contains(&word.as_str())
                && word.chars().any(char::is_alphabetic)
        })
    }

    /// Words such as "je" and "une" are rare among mostly English cards, so for a card in another
    /// language the coverage is at most the cosine.
    fn bounded_coverage(&self) -> f32 {
        match self.vector.filter(|_| self.is_foreign) {
            Some(cosine) => self.coverage.min(cosine.max(0.0)),
            None => self.coverage,
        }
    }
}

/// The fields of a candidate that [`weigh`] decides.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Weight {
    /// The coverage, 0.0 to 1.0.
    pub coverage: f32,
    /// Whether the search cannot overrule the classifier for this agent.
    pub is_taught: bool,
}

/// Returns the weight of each hit.
#[must_use]
pub fn weigh(hits: &[Hit]) -> Vec<Weight> {
    // A request shares few distinct words with names, so a list will do.
    let mut counts: Vec<(&String, f32)> = Vec::new();
    for word in hits.iter().flat_map(Hit::telling_words) {
        match counts.iter_mut().find(|(known, _)| *known == word) {
            Some((_, count)) => *count += 1.0,
            None => counts.push((word, 1.0)),
        }
    }
    let all = hits.iter().filter(|hit| hit.is_scored).count() as f32 + 1.0;
    let rarity = |word: &String| {
        let found = counts.iter().find(|(known, _)| *known == word);
        found.map_or(0.0, |(_, count)| libm::logf(all / count) / libm::logf(all))
    };
    let weight = |hit: &Hit| {
        let words: f32 = hit.telling_words().map(rarity).sum();
        let gain = COVERAGE_PER_WORD * words.min(WORDS_MAX);
        let coverage = hit.bounded_coverage();
        Weight {
            coverage: coverage + gain * (1.0 - coverage),
            is_taught: hit
                .training
                .is_some_and(|training| !training.is_left_to_search()),
        }
    };
    hits.iter().map(weight).collect()
}

/// How well the best skill of one agent fits a text.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SkillFit {
    /// The classifier's probability that the agent has a skill for it.
    InScope(f32),
    /// The skill's word coverage.
    Coverage(f32),
}

/// Whether the text is for that skill.
#[must_use]
pub fn accepts_skill(fit: SkillFit) -> bool {
    match fit {
        SkillFit::InScope(probability) => probability >= SKILL_IN_SCOPE_MIN,
        SkillFit::Coverage(coverage) => coverage >= SKILL_COVERAGE_MIN,
    }
}
