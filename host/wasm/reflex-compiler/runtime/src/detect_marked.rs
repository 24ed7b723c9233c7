//! Detects keys that have a marker in their middle instead of a prefix, as Microsoft's do.
//!
//! Any word could begin such a key, so a stream's last word is held back until it ends.

use crate::detect::{Class, Range, Reader};
use crate::detect_name::trim_end;

const KEY: Class = Class::ALPHANUMERIC.and(b"+/-_");
/// The characters of an Entra client secret, whose marker ends with `~`.
const ENTRA: Class = Class::ALPHANUMERIC.and(b"-_.~");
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
pub(crate) fn undecided_start(text: &Reader, at: usize) -> usize {
    let floor = at.saturating_sub(START_BYTES_MAX);
    floor + trim_end(text.slice((floor, at)), const { ENTRA.and(b"+/") }).len()
}
