//! The significant words and vectors of a request and of an agent's card, used to test whether
//! a changed agent could match a cached request.

use super::quantized::{Encode, QuantizedVector};
use kgents_directory::Agent;
use kgents_search::words::words;
use std::hash::{Hash, Hasher};

/// Maximum number of the chosen agent's texts to compare a question with, at a few microseconds
/// each. Skipping one can only invalidate an entry too early.
const COMPARED_MAX: usize = 128;

/// Stop words, in the form of [`kgents_search::words::word_form`] (`doe` is `does`). The list is short
/// on purpose: a missing word only invalidates an entry needlessly, but an extra one could keep a
/// stale entry.
const STOP_WORDS: [&str; 65] = [
    "a", "about", "all", "an", "and", "any", "are", "as", "at", "be", "been", "but", "by", "can",
    "could", "did", "do", "doe", "for", "from", "had", "has", "have", "how", "i", "if", "in",
    "into", "is", "it", "its", "let", "me", "my", "of", "on", "or", "our", "please", "shall",
    "should", "so", "some", "than", "that", "the", "their", "them", "then", "these", "they",
    "this", "to", "us", "was", "we", "were", "what", "which", "who", "will", "with", "would",
    "you", "your",
];

/// A sorted set of word hashes. A collision at worst invalidates an entry needlessly.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Words(Box<[u64]>);

impl Words {
    /// Hashes a question's words without stop words, or all words if only stop words are left.
    pub(super) fn of_question(text: &str) -> Self {
        let significant = Self::of(words(text).filter(|word| !is_stop_word(word)));
        if significant.0.is_empty() {
            Self::of(words(text))
        } else {
            significant
        }
    }

    fn of(words: impl Iterator<Item = impl AsRef<str>>) -> Self {
        let mut hashes: Vec<u64> = words.map(|word| hash(word.as_ref())).collect();
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes.into())
    }

    /// Whether both sets have a word in common.
    pub(super) fn intersects(&self, others: &Self) -> bool {
        let is_known = |word: &u64| others.0.binary_search(word).is_ok();
        self.0.iter().any(is_known)
    }
}

fn is_stop_word(word: &str) -> bool {
    STOP_WORDS.binary_search(&word).is_ok()
}

fn hash(word: &str) -> u64 {
    let mut hasher = std::hash::DefaultHasher::new();
    word.hash(&mut hasher);
    hasher.finish()
}

/// The words and vectors of an agent's card.
#[derive(Clone, Debug, Default)]
pub(super) struct Texts {
    /// Includes stop words, since a question that has only stop words is matched by them.
    words: Words,
    /// One vector per text with a known word; `None` without an encoder.
    vectors: Option<Vec<QuantizedVector>>,
}

impl Texts {
    /// Collects the texts of an agent's card before and after a change.
    pub(super) fn of(states: &[&Agent], encode: Option<&Encode>) -> Self {
        let texts = || states.iter().flat_map(|agent| texts(agent));
        let vectors = encode.map(|encode| {
            let mut lines: Vec<&str> = texts().collect();
            // Both versions of a card mostly have the same texts.
            lines.sort_unstable();
            lines.dedup();
            lines.into_iter().filter_map(encode).collect()
        });
        Self {
            words: Words::of(texts().flat_map(words)),
            vectors,
        }
    }

    /// Whether any text reaches the given cosine with the vector. True if vectors are missing.
    pub(super) fn are_near(&self, to: Option<(&QuantizedVector, f32)>) -> bool {
        match (to, &self.vectors) {
            (Some((to, cosine_min)), Some(vectors)) => {
                vectors.iter().any(|known| known.cosine(to) >= cosine_min)
            }
            _ => true,
        }
    }

    /// Whether a question shares a word with these texts.
    pub(super) fn share_a_word(&self, words: &Words) -> bool {
        words.intersects(&self.words)
    }
}

/// Yields every text of a card that the search or the classifier may use, including names, which
/// the exact stage matches.
fn texts(agent: &Agent) -> impl Iterator<Item = &str> {
    let card = &agent.card;
    let skills = card.skills.iter().flat_map(|skill| {
        let fields = [&skill.id, &skill.name, &skill.description];
        fields.into_iter().chain(&skill.tags).chain(&skill.examples)
    });
    let card_texts = [&agent.name, &card.name, &card.description];
    card_texts.into_iter().chain(skills).map(String::as_str)
}

/// Returns the best cosine between a question and the agent's first [`COMPARED_MAX`] texts.
pub(super) fn nearest(agent: &Agent, to: &QuantizedVector, encode: &Encode) -> f32 {
    let directions = texts(agent).take(COMPARED_MAX).filter_map(encode);
    directions
        .map(|vector| vector.cosine(to))
        .fold(-1.0, f32::max)
}

/// Counts an agent's texts.
pub(super) fn count(agent: &Agent) -> usize {
    texts(agent).count()
}

/// Sums the lengths of an agent's texts in bytes.
pub(super) fn bytes(agent: &Agent) -> usize {
    texts(agent).map(str::len).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_words_are_sorted_word_forms() {
        assert!(STOP_WORDS.is_sorted());
        for word in STOP_WORDS {
            assert_eq!(words(word).collect::<Vec<_>>(), [word]);
        }
        assert!(is_stop_word("your") && !is_stop_word("invoice"));
    }

    #[test]
    fn only_significant_words_of_a_question_match() {
        let question = Words::of_question("Can you pay the invoices?");
        let texts = |text| Words::of(words(text));
        assert!(question.intersects(&texts("an invoice")));
        assert!(!question.intersects(&texts("the translator for you")));
        assert!(Words::of_question("who? what! the").intersects(&texts("what")));
        assert!(!Words::of_question("").intersects(&texts("what")));
    }
}
