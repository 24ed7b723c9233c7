//! The placeholder of a masked value, for example `MASKED_EMAIL_bcdfghjklmnpqrst`.
//!
//! It is one word, so that a model need not escape it in code, a URL or a shell. Its code has only
//! consonants, so that it is no word of a language and no rule for numbers matches in it.

use std::ops::Range;

const PREFIX: &str = "MASKED_";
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
    format!("{PREFIX}{}_{code}", category.to_ascii_uppercase())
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
    let category = bytes.iter().skip(length).take(CATEGORY_BYTES_MAX);
    length += category.take_while(|it| it.is_ascii_alphabetic()).count();
    if bytes.get(length) != Some(&b'_') {
        return (length, 0);
    }
    let code = bytes.iter().skip(length + 1).take(CODE_BYTES);
    let code = code.take_while(|it| LETTERS.contains(&it.to_ascii_lowercase()));
    let code_bytes = code.count();
    (length + 1 + code_bytes, code_bytes)
}
