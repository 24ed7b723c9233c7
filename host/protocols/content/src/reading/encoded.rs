//! Finds the runs of Base64 and hexadecimal digits that encode text.

use std::ops::Range;

use crate::field::decode_base64;

/// A shorter run encodes less than six bytes, and such a value is ordinary text anyway.
const DIGITS_MIN: usize = 8;
/// Encoders wrap their lines at 60, 64 or 76 digits.
const WRAPPED_DIGITS: [usize; 3] = [60, 64, 76];

/// Returns each run that encodes a text, and that text without a final line break.
pub(super) fn texts(text: &str) -> impl Iterator<Item = (Range<usize>, String)> {
    let mut from = 0;
    let runs = std::iter::from_fn(move || {
        let run = next_run(text.as_bytes(), from)?;
        from = run.end;
        Some(run)
    });
    let runs = runs.filter(|run| run.len() >= DIGITS_MIN);
    runs.filter_map(|run| Some((run.clone(), decode(text.get(run)?)?)))
}

const fn is_digit(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'-' | b'_')
}

fn next_run(bytes: &[u8], from: usize) -> Option<Range<usize>> {
    let rest = |offset: usize| bytes.get(offset..).unwrap_or_default();
    let mut start = from + rest(from).iter().position(is_digit)?;
    // The letter of an escaped line break or tab is no digit.
    if let Some([b'\\', b'n' | b'r' | b't', ..]) = start.checked_sub(1).map(rest) {
        start += 1;
    }
    let mut end = start;
    loop {
        let digits = rest(end).iter().take_while(|byte| is_digit(byte)).count();
        end += digits;
        match rest(end) {
            [b'\n', next, ..] if is_digit(next) && WRAPPED_DIGITS.contains(&digits) => end += 1,
            [b'=', b'=', ..] => return Some(start..end + 2),
            [b'=', ..] => return Some(start..end + 1),
            _ => return Some(start..end),
        }
    }
}

fn decode(run: &str) -> Option<String> {
    // Base64 of a text has a capital after its first digit, and most words have none.
    let has_capital = run.bytes().skip(1).any(|byte| byte.is_ascii_uppercase());
    let base64 = || has_capital.then(|| decode_base64(run)).flatten();
    decode_hex(run)
        .and_then(as_text)
        .or_else(|| as_text(base64()?))
}

fn decode_hex(run: &str) -> Option<Vec<u8>> {
    let mut digits = run
        .trim_start_matches("0x")
        .chars()
        .filter(|own| *own != '\n');
    let mut bytes = Vec::new();
    while let Some(high) = digits.next() {
        bytes.push((high.to_digit(16)? * 16 + digits.next()?.to_digit(16)?) as u8);
    }
    Some(bytes)
}

fn as_text(bytes: Vec<u8>) -> Option<String> {
    let mut text = String::from_utf8(bytes).ok()?;
    text.truncate(text.trim_end_matches(['\r', '\n']).len());
    let is_binary = text.contains(|own: char| own.is_control() && !own.is_ascii_whitespace());
    (text.len() >= 6 && !is_binary).then_some(text)
}
