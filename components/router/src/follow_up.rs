//! Detects follow-ups from the form of a message: "and without garlic?" depends on context, and
//! a complete question does not.

/// Share of the messages in a conversation that go on with it, among those that say little
/// by themselves. Assumed, like the next: no data of ours has conversations.
const OF_FRAGMENTS: f32 = 0.8;
/// The same among whole questions.
const OF_WHOLE: f32 = 0.2;
/// Words that a whole question has at least.
const WORDS_MIN: usize = 5;

/// Words that join a message to the one before, as its first or second.
const JOINING: [&str; 6] = ["about", "and", "but", "or", "so", "then"];
/// Words that stand for something said before.
const POINTING: [&str; 26] = [
    "again", "also", "another", "else", "he", "her", "him", "his", "instead", "it", "its", "less",
    "more", "one", "ones", "other", "same", "she", "that", "their", "them", "these", "they",
    "this", "those", "too",
];
/// Words before a noun: a "that" after the noun begins a clause about it.
const DETERMINERS: [&str; 6] = ["a", "an", "my", "our", "the", "your"];
/// Words that make the "it" beside them stand for nothing: "is it possible to".
const IMPERSONAL: [&str; 3] = ["necessary", "possible", "true"];
/// Nouns with which "this" is the speaker's here and now.
const AT_HAND: [&str; 10] = [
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
/// Common words that are English and hardly anything else.
const ENGLISH: [&str; 26] = [
    "could", "does", "from", "get", "give", "have", "how", "into", "my", "need", "please",
    "should", "tell", "the", "there", "want", "what", "when", "where", "which", "who", "why",
    "with", "would", "you", "your",
];

/// Probability, 0.0 to 1.0, that a message in a conversation goes on with it, by its form.
#[must_use]
pub fn probability(text: &str) -> f32 {
    if is_whole(text) {
        OF_WHOLE
    } else {
        OF_FRAGMENTS
    }
}

/// Whether a question says by itself what it is about. Known of English ones only, as the
/// models know no other language either.
#[must_use]
pub fn is_whole(text: &str) -> bool {
    let is_sign = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric();
    let words: Vec<&str> = text
        .split(is_sign)
        .filter(|word| !word.is_empty())
        .collect();
    words.len() >= WORDS_MIN
        && words.iter().any(|word| is_of(&ENGLISH, word))
        && !(0..words.len()).any(|at| points_back(&words, at))
        && !words.iter().take(2).any(|word| is_of(&JOINING, word))
}

/// Whether the word at this place stands for something said before.
fn points_back(words: &[&str], at: usize) -> bool {
    let is = |offset: isize, list: &[&str]| {
        let word = at.checked_add_signed(offset).and_then(|at| words.get(at));
        word.is_some_and(|word| is_of(list, word))
    };
    // "is it possible to freeze?" and "give the dough that" leave out what they are about.
    let goes_on = |more: usize| at + more < words.len();
    let is_relative = || is(0, &["that"]) && is(-2, &DETERMINERS) && goes_on(3);
    let is_empty = || is(0, &["it"]) && is(1, &IMPERSONAL) && goes_on(6);
    let is_at_hand = || is(0, &["this"]) && is(1, &AT_HAND);
    is(0, &POINTING) && !is_relative() && !is_empty() && !is_at_hand()
}

fn is_of(list: &[&str], word: &str) -> bool {
    list.iter().any(|one| one.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_question_is_told_from_one_that_goes_on() {
        for whole in [
            "compile the linux kernel for arm64",
            "What is the capital of France?",
            "how many tokens are left?",
            "give me a recipe for lentil soup",
            "is it possible to get a refund for my car insurance",
            "I want to sue the company that sold me a broken car",
            "who is the president of this country",
        ] {
            assert!(is_whole(whole), "{whole}");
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
            assert!(!is_whole(fragment), "{fragment}");
        }
    }
}
