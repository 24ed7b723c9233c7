//! Splits questions into words, and formats the parts of answers.

use super::vocabulary::{KIND, may_be_name};
use crate::callers::{is_address, shown};
use crate::name::LABEL_BYTES_MAX;
use crate::typo::keyword_for;

/// Maximum number of bytes read from a question. Bounds the work for a text with few words.
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of words read from a question.
const WORDS_MAX: usize = 64;
/// Maximum number of items that an answer lists.
pub(super) const LISTED_MAX: usize = 10;
/// Maximum number of words that are joined to a name.
const NAME_WORDS_MAX: usize = 4;
const NAME_CHARS_MAX: usize = 80;
/// The symbols that separate words, except in an email address.
const ADDRESS_SYMBOLS: [char; 4] = ['@', '+', '\'', '%'];

/// The words of a question in lower case, without "the" and with keywords spelt correctly. A name
/// or an email address is one word.
pub(super) struct Words(Vec<String>);

pub(super) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

fn is_name_character(character: char) -> bool {
    character.is_alphanumeric() || "-_.".contains(character)
}

/// Splits text at [`ADDRESS_SYMBOLS`]. An email address only loses its quotes and a possessive.
fn split_unless_address(text: &str) -> Vec<&str> {
    let trimmed = text.trim_end_matches('.').trim_matches(ADDRESS_SYMBOLS);
    if !is_address(trimmed) {
        return text.split(ADDRESS_SYMBOLS).collect();
    }
    match trimmed.strip_suffix("'s") {
        Some(address) => vec![address, "s"],
        None => vec![trimmed],
    }
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    let (head, _) = text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX));
    head.split(|c: char| !is_name_character(c) && !ADDRESS_SYMBOLS.contains(&c))
        .flat_map(split_unless_address)
        .map(|word| word.trim_matches('.'))
        .filter(|word| !word.is_empty() && !word.eq_ignore_ascii_case("the"))
        .take(WORDS_MAX)
}

/// The names that the first words may stand for, longest first, each with its number of words.
/// "expense agent" may be `expense-agent`, and "text stats" may be `text-stats`.
fn joined_names(words: &[String]) -> impl Iterator<Item = (String, usize)> {
    (2..=NAME_WORDS_MAX).rev().filter_map(move |length| {
        let parts = words.get(..length)?;
        let mut ending = words.iter().take(length + 1).skip(length - 1);
        let has_kind = ending.any(|word| is_in(KIND, word));
        let bytes: usize = parts.iter().map(String::len).sum();
        let is_name = || has_kind || parts.iter().all(|word| may_be_name(word));
        (bytes <= LABEL_BYTES_MAX && is_name()).then(|| (parts.join("-"), length))
    })
}

impl Words {
    pub fn of(text: &str) -> Self {
        let corrected = |word: &str| match keyword_for(word) {
            Some(keyword) => keyword.to_owned(),
            None => word.to_lowercase(),
        };
        let mut words: Vec<String> = split(text).map(corrected).collect();
        // The two words have no meaning apart.
        for index in 1..words.len() {
            if let Some([time, out]) = words.get_mut(index - 1..=index)
                && is_in("time times", time)
                && out == "out"
            {
                time.replace_range(.., "timeout");
            }
        }
        let greeting = words
            .iter()
            .take_while(|word| is_in("hey hi hello", word))
            .count();
        // "n-gent, who called?" is not about n-gent.
        let is_address = |word: &String| is_in("b-gent l-gent n-gent t-gent", word);
        if words.get(greeting).is_some_and(is_address) {
            words.drain(..=greeting);
        }
        Self(words)
    }

    /// Returns `word` in the case that it has in `text`.
    pub fn as_typed<'a>(text: &'a str, word: &'a str) -> &'a str {
        let mut typed = split(text);
        typed
            .find(|typed| typed.to_lowercase() == word)
            .unwrap_or(word)
    }

    /// The words, and the names that several of them may stand for.
    pub fn possible_names(&self) -> Vec<String> {
        let tails = (0..self.0.len()).filter_map(|start| self.0.get(start..));
        let joined = tails.flat_map(joined_names).map(|(name, _)| name);
        self.0.iter().cloned().chain(joined).collect()
    }

    /// Joins the words that stand for one of `names`.
    pub fn with_names(&self, names: &[String]) -> Self {
        let mut words = Vec::new();
        let mut rest = self.0.as_slice();
        while let Some(first) = rest.first() {
            let joined = joined_names(rest).find(|(name, _)| names.contains(name));
            let (word, length) = joined.unwrap_or_else(|| (first.clone(), 1));
            words.push(word);
            rest = rest.get(length..).unwrap_or_default();
        }
        Self(words)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Whether a word is in `list`, which is separated by spaces.
    pub fn has(&self, list: &str) -> bool {
        self.iter().any(|word| is_in(list, word))
    }

    pub fn starts_with(&self, list: &str) -> bool {
        self.iter().next().is_some_and(|word| is_in(list, word))
    }

    pub fn has_digit(&self) -> bool {
        self.iter()
            .any(|word| word.contains(|c: char| c.is_ascii_digit()))
    }

    /// Whether the text moves tokens. A faulty command must get its error, and no other answer.
    pub fn is_command(&self) -> bool {
        self.has("allocate settle") || self.starts_with("give grant charge")
    }

    /// Whether a word of the list `first` is followed by one of `second`.
    pub fn has_pair(&self, first: &str, second: &str) -> bool {
        self.pairs()
            .any(|(word, next)| is_in(first, word) && is_in(second, next))
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().zip(self.iter().skip(1))
    }

    /// Whether the question searches for an agent: "who can", "an agent for".
    pub fn asks_who_can(&self) -> bool {
        const SUBJECT: &str = "who agent agents anyone anybody someone somebody";
        const VERB: &str =
            "can could that who for handles handle knows deals deal covers takes looks";
        self.has_pair(SUBJECT, VERB)
            || self.has("who") && self.has("able ask talk speak contact here else")
            || self.has(SUBJECT) && self.has("responsible charge")
    }

    /// Whether the sentence uses `name` as an account's: "of NAME", "NAME team". A name that is no
    /// single word was spelt out deliberately.
    pub fn marks_as_account(&self, name: &str) -> bool {
        !self.iter().any(|word| word == name)
            || self.pairs().any(|(first, second)| {
                second == name && is_in("of for by in does did has account team", first)
                    || first == name && is_in("team account s balance", second)
            })
    }
}

/// Shortens a name that a caller or a server chose, and escapes its invisible characters.
pub(super) fn plain(name: &str) -> String {
    let visible = |c: char| if c.is_control() { '\u{fffd}' } else { c };
    let head = name.chars().take(NAME_CHARS_MAX).map(visible);
    let ellipsis = name.chars().nth(NAME_CHARS_MAX).map(|_| '…');
    let clipped: String = head.chain(ellipsis).collect();
    clipped.escape_debug().to_string()
}

/// Like [`plain`], for a caller's Cedar ID. An email address can have an apostrophe.
pub(super) fn plain_caller(cedar_id: &str) -> String {
    plain(&shown(cedar_id)).replace("\\'", "'")
}

/// Like [`plain`], for the name of a budget account.
pub(super) fn plain_account(account: &str) -> String {
    plain(&kgents_caller::display_account(account)).replace("\\'", "'")
}

/// Formats "1 call" or "2 calls".
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats the first items as a list, and counts the rest.
pub(super) fn bullets(items: impl ExactSizeIterator<Item = String>) -> Vec<String> {
    let rest = items.len().saturating_sub(LISTED_MAX);
    let more = (rest > 0).then(|| format!("and {rest} more"));
    let shown = items.take(LISTED_MAX).chain(more);
    shown.map(|item| format!("- {item}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_is_an_account_only_where_the_sentence_says_so() {
        for (text, name, expected) in [
            ("What is the balance of Sales?", "sales", true),
            ("how much has the sales team left", "sales", true),
            ("sales's tokens", "sales", true),
            ("balance of north sales", "north-sales", true),
            ("are we close to the limit?", "close", false),
        ] {
            assert_eq!(Words::of(text).marks_as_account(name), expected, "{text}");
        }
    }

    #[test]
    fn an_email_address_is_one_word() {
        let words = Words::of("Was 'O'Brien+ci@example.com' or a@b.c's call to @parrot's denied?");
        assert_eq!(
            words.iter().collect::<Vec<_>>().join(" "),
            "was o'brien+ci@example.com or a@b.c s call to parrot s denied"
        );
    }

    #[test]
    fn names_stay_text_and_lists_are_bounded() {
        assert!(!plain("a\u{202e}b\n").contains(['\u{202e}', '\n']));
        let lines = bullets(vec!["x".to_owned(); LISTED_MAX + 2].into_iter());
        assert_eq!(lines.len(), LISTED_MAX + 1);
        assert_eq!(lines[LISTED_MAX], "- and 2 more");
    }
}
