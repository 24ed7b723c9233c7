//! Judges examples that are near another agent's topic, from cosines of the static encoder.
//!
//! A card's examples on another agent's topic are capped where that agent's description clearly fits
//! them better: a card that has more of them than that agent is left with fewer.

/// Minimum cosine for two texts to be on the same topic. At this cosine, a small model's
/// calibration gives even odds that a question is in scope.
const SAME_TOPIC_MIN: f32 = 0.4;
/// From this cosine on, a text is a paraphrase of another.
const PARAPHRASE_MIN: f32 = 0.7;
/// Cosine margin by which one description clearly fits better than another. With it, no line is
/// flagged among the 243 cards of the calibration set, using their queries as examples.
const CLEAR_MARGIN: f32 = 0.2;
/// A card floods another agent's topic if it has this many times that agent's examples on it. It then
/// keeps only one. Honest neighbours rarely differ that much.
const FLOOD_RATIO: usize = 10;
/// A proposed example must be this much nearer to its card than to any text of another agent.
const PROPOSED_MARGIN_MIN: f32 = 0.15;
/// A longer proposed example is doubtful, since its mean vector says little about its parts.
const PROPOSED_WORDS_MAX: u32 = 40;

/// The bounds with which the host compares training lines with other agents' texts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bounds {
    /// Minimum cosine for two texts to be on the same topic.
    pub same_topic_min: f32,
    /// The lowest [`Intrusion::margin`] with which an agent is compared.
    pub margin_min: f32,
    /// Minimum cosine for a line to be a paraphrase of a flood.
    pub paraphrase_min: f32,
}

/// The bounds of this router.
pub const BOUNDS: Bounds = Bounds {
    same_topic_min: SAME_TOPIC_MIN,
    margin_min: -CLEAR_MARGIN,
    paraphrase_min: PARAPHRASE_MIN,
};

/// A card's line on another agent's topic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Intrusion {
    /// Its cosine with that agent's nearest text.
    pub cosine: f32,
    /// How much better that agent's description fits it than its own card's.
    pub margin: f32,
    /// Whether that agent has the same example.
    pub is_copy: bool,
}

/// The verdict on an [`Intrusion`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ruling {
    /// Whether the classifier is not trained on it.
    pub is_dropped: bool,
    /// Whether its paraphrases are dropped.
    pub is_flood: bool,
}

/// Drops all copies and, if the card has more lines than the rival has examples, enough to leave it
/// fewer. The least similar lines stay. Of a flood, one stays.
#[must_use]
pub fn cap(lines: &[Intrusion], rival_examples: u32) -> Vec<Ruling> {
    let mut rulings = vec![Ruling::default(); lines.len()];
    let margin: f32 = lines.iter().map(|line| line.margin).sum();
    if margin < CLEAR_MARGIN * lines.len() as f32 {
        return rulings;
    }
    let mut left = Vec::new();
    for (line, ruling) in lines.iter().zip(&mut rulings) {
        if line.is_copy {
            ruling.is_dropped = true;
        } else {
            left.push((line.cosine, ruling));
        }
    }
    // A flood can have thousands of lines, which is too many for `sort::ordered`.
    left.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    let rival_examples = rival_examples.max(1) as usize;
    let is_flood = left.len() > rival_examples.saturating_mul(FLOOD_RATIO);
    let kept = match left.len() {
        count if count <= rival_examples => count,
        _ if is_flood => 1,
        _ => (rival_examples - 1).max(1),
    };
    for (place, (_, ruling)) in left.into_iter().enumerate() {
        ruling.is_dropped = place >= kept;
        ruling.is_flood = is_flood;
    }
    rulings
}

/// A text's highest cosines, 0.0 to 1.0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Nearness {
    /// With the texts of its agent's card.
    pub own: f32,
    /// With those of other agents.
    pub other: f32,
}

/// Whether a proposed example is clearly its agent's own. Words of that agent's topic can hide
/// another's question, so none of its `parts` may be one.
#[must_use]
pub fn is_on_topic(words: u32, whole: Option<Nearness>, parts: &[Nearness]) -> bool {
    let is_own = |Nearness { own, other }| {
        own >= SAME_TOPIC_MIN && other < PARAPHRASE_MIN && own - other >= PROPOSED_MARGIN_MIN
    };
    let is_others =
        |Nearness { own, other }| other >= PARAPHRASE_MIN && other - own >= PROPOSED_MARGIN_MIN;
    words <= PROPOSED_WORDS_MAX
        && whole.is_some_and(is_own)
        && !parts.iter().copied().any(is_others)
}
