//! Counts an agent's name as evidence. A card named "restaurant" may describe only "places to dine",
//! and a request for a cheap restaurant then shares more words with "cheap taxis".

use kgents_search::words::words;
use std::borrow::Cow;
use std::collections::HashSet;

/// The share of the missing coverage that a mention makes up for.
const MENTION_COVERAGE: f32 = 0.25;

/// Words of a name that say nothing about the agent's work.
const GENERIC: [&str; 4] = ["agent", "assistant", "bot", "service"];

/// The words of a request.
pub(super) struct Mentions<'a>(HashSet<Cow<'a, str>>);

impl<'a> Mentions<'a> {
    pub(super) fn of(text: &'a str) -> Self {
        Self(words(text).collect())
    }

    /// Raises a coverage if the request has every word of a card's name, apart from numbers and
    /// generic words.
    pub(super) fn raise(&self, coverage: f32, name: &str) -> f32 {
        let is_number = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit());
        let own = words(name).filter(|word| !is_number(word) && !GENERIC.contains(&&**word));
        let mut own = own.peekable();
        match own.peek().is_some() && own.all(|word| self.0.contains(&*word)) {
            true => coverage + MENTION_COVERAGE * (1.0 - coverage),
            false => coverage,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_name_counts() {
        let mentions = Mentions::of("What time does the agent's restaurant close?");
        for (name, expected) in [
            ("restaurants-2", 0.4),
            ("Restaurant Agent", 0.4),
            ("time-off-agent", 0.2),
            ("agent-7", 0.2),
            ("", 0.2),
        ] {
            assert!(
                (mentions.raise(0.2, name) - expected).abs() < 1e-6,
                "{name}"
            );
        }
    }
}
