//! Gives more weight to the words of an agent's and a skill's names. A card named "restaurant" may
//! describe only "places to dine", and a request for a cheap restaurant then shares more words with
//! "cheap taxis".

use kgents_search::words::words;
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};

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

/// Returns the share of its missing coverage that each candidate gains. A candidate is its card's
/// name and its best skill's.
pub(super) fn gains(text: &str, candidates: &[[&str; 2]]) -> Vec<f32> {
    let is_telling = |word: &Cow<'_, str>| {
        word.len() >= WORD_BYTES_MIN
            && !GENERIC.contains(&&**word)
            && word.chars().any(char::is_alphabetic)
    };
    let asked: HashSet<Cow<'_, str>> = words(text).filter(is_telling).collect();
    let shared = candidates.iter().map(|names| {
        let all = names.iter().flat_map(|name| words(name));
        all.filter(|word| asked.contains(&**word)).collect()
    });
    let shared: Vec<BTreeSet<Cow<'_, str>>> = shared.collect();
    let mut counts: HashMap<&str, f32> = HashMap::new();
    for word in shared.iter().flatten() {
        *counts.entry(word).or_default() += 1.0;
    }
    let all = candidates.len() as f32 + 1.0;
    let rarity = |word: &Cow<'_, str>| {
        counts
            .get(&**word)
            .map_or(0.0, |count| (all / count).log(all))
    };
    let sums = shared
        .iter()
        .map(|words| words.iter().map(rarity).sum::<f32>());
    sums.map(|sum| COVERAGE_PER_WORD * sum.min(WORDS_MAX))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_counts_by_its_rarity_and_two_count_at_most() {
        let text = "Agent, find me a cheap restaurant in the center for 2024";
        let candidates = [
            ["Restaurants", "book table"],
            ["the-agent-2024", "in a hurry"],
            ["cheap center", "find restaurant"],
        ];
        let found = gains(text, &candidates);
        let expected = [0.1, 0.0, 0.4];
        let is_close = found
            .iter()
            .zip(expected)
            .all(|(one, other)| (one - other).abs() < 1e-6);
        assert!(is_close && found.len() == 3, "{found:?}");
    }
}
