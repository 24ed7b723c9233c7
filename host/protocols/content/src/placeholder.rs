//! The placeholder of a masked value, for example `MASKED_EMAIL_bcdfghjklmnpqrst`.
//!
//! It is one word, so that a model need not escape it in code, a URL or a shell. Its code has only
//! consonants, so that it is no word of a language and no rule for numbers matches in it.

use std::ops::Range;

const PREFIX: &str = "MASKED";
const LETTERS: &[u8; 16] = b"bcdfghjklmnpqrst";
const CATEGORY_BYTES_MAX: usize = 16;
/// 64 bits of a keyed hash.
const CODE_BYTES: usize = 16;
/// A code of this length is a placeholder that a model has copied badly.
const CODE_BYTES_MIN: usize = 10;

/// A placeholder in a text.
pub struct Found {
    /// Its bytes.
    pub range: Range<usize>,
    /// Whether the text ends here, and its continuation could complete a placeholder.
    pub is_partial: bool,
}

/// Returns the placeholder for a category and the hexadecimal digits of a hash.
pub(crate) fn new(category: &str, digits: &str) -> String {
    let category = category.chars().filter(char::is_ascii_alphabetic);
    let category: String = category.take(CATEGORY_BYTES_MAX).collect();
    let code = digits.chars().rev().take(CODE_BYTES);
    let code = code.filter_map(|digit| LETTERS.get(digit.to_digit(16)? as usize));
    let code: String = code.map(|letter| char::from(*letter)).collect();
    format!("{PREFIX}_{}_{code}", category.to_ascii_uppercase())
}

/// Finds the placeholders in a text, in either case. If `is_open`, the last one may be partial.
pub fn find(text: &str, is_open: bool) -> impl Iterator<Item = Found> {
    let bytes = text.as_bytes();
    let mut from = 0;
    memchr::memchr2_iter(b'M', b'm', bytes).filter_map(move |start| {
        let (length, code_bytes) = read(bytes.get(start..).filter(|_| start >= from)?);
        let is_partial = is_open && start + length == bytes.len() && code_bytes < CODE_BYTES;
        let range = start..start + length;
        (is_partial || code_bytes >= CODE_BYTES_MIN).then(|| {
            from = range.end;
            Found { range, is_partial }
        })
    })
}

/// Returns the length of the longest start of `bytes` that could begin a placeholder, and of its code.
fn read(bytes: &[u8]) -> (usize, usize) {
    let pairs = bytes.iter().zip(PREFIX.bytes());
    let mut length = pairs.take_while(|(a, b)| a.eq_ignore_ascii_case(b)).count();
    if length < PREFIX.len() {
        return (length, 0);
    }
    let is_letter: fn(&u8) -> bool = u8::is_ascii_alphabetic;
    let is_code: fn(&u8) -> bool = |byte| LETTERS.contains(&byte.to_ascii_lowercase());
    let mut word_bytes = 0;
    for (class, bytes_max) in [(is_letter, CATEGORY_BYTES_MAX), (is_code, CODE_BYTES)] {
        // In Markdown a model may write `\_`.
        length += usize::from(bytes.get(length) == Some(&b'\\'));
        if bytes.get(length) != Some(&b'_') {
            return (length, 0);
        }
        let word = bytes.iter().skip(length + 1).take(bytes_max);
        word_bytes = word.take_while(|byte| class(byte)).count();
        length += 1 + word_bytes;
    }
    (length, word_bytes)
}

/// Returns the spelling of a found placeholder under which its value is kept.
pub(crate) fn key(placeholder: &str) -> String {
    placeholder.replace('\\', "").to_ascii_lowercase()
}

/// Whether a found placeholder stands for a value of this category.
#[must_use]
pub fn has_category(placeholder: &str, category: &str) -> bool {
    key(placeholder).starts_with(&key(&new(category, "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_of_a_placeholder_is_held_and_every_spelling_is_found() {
        let own = new("e-mail", "hmac:0123456789abcdef");
        assert_eq!(own, "MASKED_EMAIL_tsrqpnmlkjhgfdcb");
        for spelling in [own.clone(), own.to_lowercase(), own.replace('_', "\\_")] {
            for length in 1..=spelling.len() {
                let text = format!("x{}", spelling.split_at(length).0);
                let found = find(&text, true).next().unwrap();
                let expected = (1..text.len(), length < spelling.len());
                assert_eq!((found.range, found.is_partial), expected, "{text}");
            }
            assert_eq!(key(&spelling), key(&own));
            assert!(has_category(&spelling, "email") && !has_category(&spelling, "e"));
        }
        assert!(
            find("masked_value_of_the_string MASKED_", false)
                .next()
                .is_none()
        );
    }
}
