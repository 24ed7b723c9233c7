//! Repairs JSON strings that were cut in the middle of a UTF-16 surrogate pair.
//!
//! JavaScript and Python write such a half as an escape like `\ud83d`. RFC 8259 §8.2 allows it and
//! leaves its meaning undefined, so some parsers refuse the whole document.

use std::borrow::Cow;

use memchr::memmem;

const REPLACEMENT: &[u8; 6] = br"\ufffd";

/// Replaces each escape of a lone surrogate by that of U+FFFD. All other bytes keep their offsets.
pub fn well_formed(json: &[u8]) -> Cow<'_, [u8]> {
    let mut repaired = Cow::Borrowed(json);
    let mut pair_end = 0;
    for start in memmem::find_iter(json, br"\u") {
        let end = start + REPLACEMENT.len();
        let Some(unit @ 0xD800..0xE000) = code_unit(json, start) else {
            continue;
        };
        let before = json.get(..start).unwrap_or_default().iter().rev();
        let is_escaped = before.take_while(|byte| **byte == b'\\').count() % 2 == 1;
        if is_escaped || start < pair_end {
            continue;
        }
        if unit < 0xDC00 && matches!(code_unit(json, end), Some(0xDC00..0xE000)) {
            pair_end = end + REPLACEMENT.len();
        } else if let Some(escape) = repaired.to_mut().get_mut(start..end) {
            escape.copy_from_slice(REPLACEMENT);
        }
    }
    repaired
}

/// The value of the `\uXXXX` at `start`.
fn code_unit(json: &[u8], start: usize) -> Option<u32> {
    let escape = json.get(start..start + REPLACEMENT.len())?;
    let mut digits = escape.strip_prefix(br"\u")?.iter();
    digits.try_fold(0, |unit, digit| {
        Some(unit * 16 + char::from(*digit).to_digit(16)?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lone_surrogates_are_replaced() {
        for (json, expected) in [
            (r"a\ud83d…", r"a\ufffd…"),
            (r"\uDE80\uD83D", r"\ufffd\ufffd"),
            (r"\ud83d\ud83d\ude80\ude80", r"\ufffd\ud83d\ude80\ufffd"),
            (r"\ud83d\u00e9", r"\ufffd\u00e9"),
            (r"\\ud83d\ude80", r"\\ud83d\ufffd"),
            (r"\\\ud83d\\ude80", r"\\\ufffd\\ude80"),
            (r"\ud83", r"\ud83"),
        ] {
            assert_eq!(well_formed(json.as_bytes()), expected.as_bytes(), "{json}");
        }
        let whole = well_formed(br#""\ud83d\ude80\ud7ff\ue000""#);
        assert!(matches!(whole, Cow::Borrowed(_)));
    }
}
