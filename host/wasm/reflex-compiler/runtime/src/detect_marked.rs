//! Detects keys that have a marker in their middle instead of a prefix, as Microsoft's do.
//!
//! Any word could begin such a key. A stream is held back only once its last word stops looking like
//! one of a language, so up to [`WORD_BYTES_MAX`] bytes of a key can be sent before the key is found.

use crate::detect::{Class, Range, Reader};
use crate::detect_name::trim_end;

const KEY: Class = Class::ALPHANUMERIC.and(b"+/-_");
/// The characters of an Entra client secret, whose marker ends with `~`.
const ENTRA: Class = Class::ALPHANUMERIC.and(b"-_.~");
const WORD_BYTES_MAX: usize = 15;
/// The longest start of a key that has no complete marker.
const START_BYTES_MAX: usize = 80;

/// Returns the key that has `lengths` bytes before and after the marker at `at`.
pub(crate) fn marked(text: &Reader, at: usize, marker: &str, lengths: [u8; 2]) -> Option<Range> {
    let [before, after] = lengths.map(usize::from);
    let is_entra = marker.ends_with('~');
    let class = if is_entra { ENTRA } else { KEY };
    let start = at.checked_sub(before)?;
    // Checked first, so that a stream is not held back at each letter that could begin a marker.
    let head = text.slice((start, at));
    if !text.starts_word(start) || !trim_end(head, class).is_empty() {
        return None;
    }
    let tail = text.literal(at, marker)?;
    let end = Some(text.run(tail, after, class)).filter(|end| end - tail == after)?;
    let extended = text.run(end, 3, Class::ALPHANUMERIC);
    let end = if is_entra {
        // Older secrets are three bytes shorter.
        text.run(end, 3, class)
    } else if extended == end || text.byte(extended) == b'=' {
        text.run(extended, 2, const { Class::NONE.and(b"=") })
    } else {
        return None;
    };
    (!text.is_in_media(start)).then_some((start, end))
}

/// Returns the start of the text before `at` that a later marker would make a key.
pub(crate) fn undecided_start(text: &Reader, at: usize) -> Option<usize> {
    let floor = at.saturating_sub(START_BYTES_MAX);
    let start = floor + trim_end(text.slice((floor, at)), KEY).len();
    let word = text.slice((start, at));
    let is_change = |pair: &&[u8]| match pair {
        [b'a'..=b'z', b'A'..=b'Z'] => true,
        [digit, letter] | [letter, digit] if digit.is_ascii_digit() => letter.is_ascii_alphabetic(),
        _ => false,
    };
    (word.len() > WORD_BYTES_MAX || word.windows(2).filter(is_change).count() > 1).then_some(start)
}
