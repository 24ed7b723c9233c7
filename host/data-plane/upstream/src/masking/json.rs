//! Reads and edits the strings of JSON in place, so that numbers and the order of keys stay.

use kgents_types::json::well_formed;
use memchr::memmem;
use serde::de::IgnoredAny;

/// The printable characters that JSON has escaped. Some encoders also escape `/`, `+` or `=`.
pub(super) fn escaped_chars(json: &[u8]) -> impl Iterator<Item = char> {
    memchr::memchr_iter(b'\\', json).filter_map(|at| match json.get(at + 1..)? {
        [byte @ (b'/' | b'"' | b'\\'), ..] => Some(char::from(*byte)),
        [b'u', digits @ ..] => {
            let digits = str::from_utf8(digits.get(..4)?).ok()?;
            char::from_u32(u32::from_str_radix(digits, 16).ok()?)
        }
        _ => None,
    })
}

/// Replaces each string by what `edit` returns for its text, and for whether it is a field's name.
/// `None` if this is not JSON.
pub(super) fn edit_strings(json: &str, edit: impl Fn(&str, bool) -> String) -> Option<String> {
    serde_json::from_str::<IgnoredAny>(json).ok()?;
    let mut edited = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.find('"') {
        let (before, from_quote) = rest.split_at_checked(start)?;
        let length = string_at(from_quote.as_bytes())?.len() + 2;
        let (literal, after) = from_quote.split_at_checked(length)?;
        let text: String = serde_json::from_slice(&well_formed(literal.as_bytes())).ok()?;
        let changed = edit(&text, after.trim_start().starts_with(':'));
        edited.push_str(before);
        if changed == text {
            edited.push_str(literal);
        } else {
            edited.push_str(&serde_json::Value::from(changed).to_string());
        }
        rest = after;
    }
    Some(edited + rest)
}

/// The strings of all fields with the name `text`, with their escapes.
pub(super) fn texts(json: &[u8]) -> impl Iterator<Item = &[u8]> {
    const NAME: &[u8] = br#""text""#;
    memmem::find_iter(json, NAME).filter_map(|at| {
        let after = json.get(at + NAME.len()..)?.trim_ascii_start();
        string_at(after.strip_prefix(b":")?.trim_ascii_start())
    })
}

/// What is between the quotes of the string with which `json` begins.
fn string_at(json: &[u8]) -> Option<&[u8]> {
    let inner = json.strip_prefix(b"\"")?;
    let mut end = 0;
    loop {
        end += memchr::memchr2(b'"', b'\\', inner.get(end..)?)?;
        if inner.get(end) == Some(&b'"') {
            return inner.get(..end);
        }
        end += 2;
    }
}
