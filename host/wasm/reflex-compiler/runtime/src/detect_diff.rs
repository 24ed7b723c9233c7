//! Finds the name of a value that a diff replaces. The removed lines stand between the two:
//!
//! ```text
//!    - name: DB_PASSWORD
//! -    value: old
//! +    value: new
//! ```

use crate::detect::{Class, Reader};

/// Room for a removed `valueFrom` with its reference.
const REMOVED_LINES_MAX: usize = 8;
const LINE_BYTES_MAX: usize = 4096;

/// Returns the offset of the operator after `name`, if `at` is on an added line after removed ones.
pub(crate) fn name_operator(text: &Reader, at: usize) -> Option<usize> {
    /// Room for a margin and deep indentation.
    const INDENT_BYTES_MAX: usize = 128;
    let mut line = line_start(text, at, INDENT_BYTES_MAX)?;
    if mark(text, line) != b'+' {
        return None;
    }
    for removed in 0..=REMOVED_LINES_MAX {
        let end = line.checked_sub(1)?;
        line = line_start(text, end, LINE_BYTES_MAX)?;
        if mark(text, line) != b'-' {
            let own = text.slice((line, end));
            let operator = own.iter().rposition(|byte| matches!(byte, b':' | b'='))?;
            return (removed > 0).then_some(line + operator);
        }
    }
    None
}

/// Keeps the name that ends at `at` undecided until the line that may replace its value has arrived.
/// A stream then has both in one scan.
pub(crate) fn await_added_line(text: &Reader, at: usize) {
    let mut next = line_after_name(text, at);
    for _ in 0..=REMOVED_LINES_MAX {
        let Some(line) = next else { return };
        let mark = mark(text, line);
        if !matches!(mark, b'+' | b'-') {
            return;
        }
        let mut offsets = line..line + LINE_BYTES_MAX;
        let end = offsets.find(|at| matches!(text.byte(*at), 0 | b'\n'));
        next = end.filter(|_| mark == b'-').map(|end| end + 1);
    }
}

/// Returns the start of the next line, if the name that ends at `at` is the last word of its own.
pub(crate) fn line_after_name(text: &Reader, at: usize) -> Option<usize> {
    text.next_line(text.run(at, 2, const { Class::NONE.and(b"\"',") }))
}

/// Returns the start of the line that has `at`, if it is within `bytes_max`.
fn line_start(text: &Reader, at: usize, bytes_max: usize) -> Option<usize> {
    let floor = at.saturating_sub(bytes_max);
    let before = text.slice((floor, at));
    match before.iter().rposition(|byte| *byte == b'\n') {
        Some(index) => Some(floor + index + 1),
        None => (floor == 0).then_some(0),
    }
}

/// Returns the first byte of a line, after its number and its colour.
fn mark(text: &Reader, line: usize) -> u8 {
    let number = text.run(line, 8, const { Class::NONE.and(b" ") });
    let number_end = Some(text.run(number, 8, Class::DIGIT)).filter(|end| *end > number);
    let start = number_end.and_then(|end| text.any_literal(end, &["\t", "→", ": ", ":", " | "]));
    text.byte(text.skip_colours(start.unwrap_or(line)))
}
