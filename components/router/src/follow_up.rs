//! Detects follow-ups from the form of a message: "and without garlic?" depends on context, and
//! a complete question does not.

/// Probability that a fragment in a conversation is a follow-up. Assumed, like the next constant:
/// our data sets have no conversations.
const FRAGMENT_PROBABILITY: f32 = 0.8;
/// Probability that a self-contained question in a conversation is a follow-up.
const SELF_CONTAINED_PROBABILITY: f32 = 0.2;
/// Minimum number of words in a self-contained question.
const WORDS_MIN: usize = 5;

/// Conjunctions that mark a follow-up when they are its first or second word.
const CONJUNCTIONS: [&str; 6] = ["about", "and", "but", "or", "so", "then"];
/// Words that refer to an earlier message.
const BACK_REFERENCES: [&str; 26] = [
    "again", "also", "another", "else", "he", "her", "him", "his", "instead", "it", "its", "less",
    "more", "one", "ones", "other", "same", "she", "that", "their", "them", "these", "they",
    "this", "those", "too",
];
/// A "that" two words after one of these starts a relative clause: "the company that".
const DETERMINERS: [&str; 6] = ["a", "an", "my", "our", "the", "your"];
/// Words that mark a dummy "it": "is it possible to".
const IMPERSONAL: [&str; 3] = ["necessary", "possible", "true"];
/// Nouns after which "this" means the current time or place: "this week".
const TIME_AND_PLACE: [&str; 10] = [
    "afternoon",
    "city",
    "country",
    "evening",
    "month",
    "morning",
    "quarter",
    "week",
    "weekend",
    "year",
];
/// Common English words that are rare in other languages.
const ENGLISH: [&str; 26] = [
    "could", "does", "from", "get", "give", "have", "how", "into", "my", "need", "please",
    "should", "tell", "the", "there", "want", "what", "when", "where", "which", "who", "why",
    "with", "would", "you", "your",
];

/// Estimates from its form the probability, 0.0 to 1.0, that a message is a follow-up.
#[must_use]
pub fn probability(text: &str) -> f32 {
    if is_self_contained(text) {
        SELF_CONTAINED_PROBABILITY
    } else {
        FRAGMENT_PROBABILITY
    }
}

/// Whether a question is self-contained. Only English is recognised, as in the models.
#[must_use]
pub fn is_self_contained(text: &str) -> bool {
    let is_separator = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric();
    let words: Vec<&str> = text
        .split(is_separator)
        .filter(|word| !word.is_empty())
        .collect();
    words.len() >= WORDS_MIN
        && words.iter().any(|word| is_in(&ENGLISH, word))
        && !(0..words.len()).any(|at| refers_back(&words, at))
        && !words.iter().take(2).any(|word| is_in(&CONJUNCTIONS, word))
}

/// Whether the word at index `at` refers to an earlier message.
fn refers_back(words: &[&str], at: usize) -> bool {
    let is = |offset: isize, list: &[&str]| {
        let word = at.checked_add_signed(offset).and_then(|at| words.get(at));
        word.is_some_and(|word| is_in(list, word))
    };
    // "is it possible to freeze?" and "give the dough that" are too short to name their subject.
    let has_more = |more: usize| at + more < words.len();
    let is_relative = || is(0, &["that"]) && is(-2, &DETERMINERS) && has_more(3);
    let is_dummy = || is(0, &["it"]) && is(1, &IMPERSONAL) && has_more(6);
    let is_time_or_place = || is(0, &["this"]) && is(1, &TIME_AND_PLACE);
    is(0, &BACK_REFERENCES) && !is_relative() && !is_dummy() && !is_time_or_place()
}

fn is_in(list: &[&str], word: &str) -> bool {
    list.iter().any(|entry| entry.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn self_contained_questions_are_distinguished_from_follow_ups() {
        for question in [
            "compile the linux kernel for arm64",
            "What is the capital of France?",
            "how many tokens are left?",
            "give me a recipe for lentil soup",
            "is it possible to get a refund for my car insurance",
            "I want to sue the company that sold me a broken car",
            "who is the president of this country",
        ] {
            assert!(is_self_contained(question), "{question}");
        }
        for fragment in [
            "",
            "and without garlic?",
            "find me a book",
            "is it possible to get more of the sauce",
            "is it possible with the oven",
            "how long does the recipe that you gave take them",
            "what goes with this recipe",
            "please give my sister that",
            "what about the leftovers from yesterday",
            "and how long does the dough rest",
            "can you make it with the other flour",
            "kannst du das auch ohne Knoblauch machen?",
            "ニンニクなしでお願いします",
        ] {
            assert!(!is_self_contained(fragment), "{fragment}");
        }
    }
}
