//! Estimates whether a message is a new request: a logistic regression on its words, pairs of words
//! and length. Only words that most topics share have weights, so it holds for any agents.

use crate::sort::ordered;

include!(concat!(env!("OUT_DIR"), "/new_request.rs"));

/// Later words are not read.
const WORDS_MAX: usize = 64;

/// The number of words from which all lengths have one weight.
const LENGTH_MAX: usize = 20;

/// Bounds the result, so that no wording outweighs all other evidence.
pub(super) const LOG_ODDS_MAX: f32 = 8.0;

/// Returns the log-odds, -8.0 to 8.0, that a message is a new request and not a follow-up.
#[must_use]
pub fn new_request(text: &str) -> f32 {
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    let words = words.filter(|word| !word.is_empty()).take(WORDS_MAX);
    let tokens: Vec<&str> = words.map(token).collect();
    let firsts = std::iter::once(&"^").chain(&tokens);
    let pairs = firsts.zip(tokens.iter().chain([&"$"]));
    let pairs = pairs.map(|(first, second)| find(&format!("{first} {second}")));
    let length = format!("={}", tokens.len().min(LENGTH_MAX));
    let singles = tokens.iter().copied().chain(["*", length.as_str()]);
    // Each term counts once.
    let mut terms = ordered(singles.map(find).chain(pairs).flatten(), |a, b| {
        a.0.cmp(b.0)
    });
    terms.dedup_by_key(|(term, _)| *term);
    let sum: f32 = terms.iter().map(|(_, weight)| weight).sum();
    sum.clamp(-LOG_ODDS_MAX, LOG_ODDS_MAX)
}

/// Returns the word in lower case, `#` for a number, and `_` for a word without a weight.
fn token(word: &str) -> &'static str {
    if word.bytes().all(|byte| byte.is_ascii_digit()) {
        return "#";
    }
    find(&word.to_ascii_lowercase()).map_or("_", |(term, _)| term)
}

fn find(term: &str) -> Option<(&'static str, f32)> {
    let at = TERMS.binary_search_by(|(known, _)| (*known).cmp(term));
    TERMS.get(at.ok()?).copied()
}
