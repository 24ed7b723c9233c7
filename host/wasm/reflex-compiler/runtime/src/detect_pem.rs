//! Detects private keys in PEM (RFC 7468), also some lines of one.

use crate::detect::{BEHIND_BYTES_MAX, Class, MARGIN_BYTES_MAX, Range, Reader};
use crate::detect_name::trim_end;
use crate::detect_value::{contains, is_random};

const BASE64: Class = Class::ALPHANUMERIC.and(b"+/=");
const LABEL: Class = Class::UPPER_OR_DIGIT.and(b" ");
/// Shorter words belong to a key only if a longer one, or the `END` line, follows soon.
const LINE_BYTES_MIN: usize = 16;
/// The lengths of a full line, from PEM's to MIME's with the `+` of a diff.
const FULL_LINE_BYTES: core::ops::RangeInclusive<usize> = 64..=77;
/// An RSA key of 8,192 bits has 100 lines.
const LINES_MAX: usize = 128;

/// Returns the key whose `BEGIN` or `END` line is at `at`.
pub(crate) fn private_key(text: &Reader, at: usize) -> Option<Range> {
    if let Some(label) = text.literal(at, "-----BEGIN ") {
        return Some((at, lines_end(text, private_label_end(text, label)?)));
    }
    let end = private_label_end(text, text.literal(at, "-----END ")?)?;
    Some((lines_start(text, previous_break(text, at)?, 1)?, end))
}

/// Returns the end of a key whose first line, without a `BEGIN` line, is at `start`.
pub(crate) fn headless(text: &Reader, start: usize) -> Option<usize> {
    /// An Ed25519 key is the shortest.
    const KEY_BYTES_MIN: usize = 60;
    // The length of an RSA key comes before its version, which certificates and public keys lack.
    if let Some(length) = text.literal(start, "MII") {
        text.any_literal(text.run(length, 3, BASE64), &["IBADANBgkq", "IBAAK"])?;
    }
    let is_long = text.run(start, KEY_BYTES_MIN, BASE64) - start == KEY_BYTES_MIN;
    is_long.then(|| lines_end(text, start))
}

/// Returns lines from the middle of a key, if the first of them ends with the line break at `at..next`.
///
/// Nothing tells them from a certificate's, so two full lines count unless the text around them says
/// what they are.
pub(crate) fn middle(text: &Reader, (at, next): Range) -> Option<Range> {
    /// PEM's and OpenSSH's. Other Base64 is mostly wrapped at 76.
    const WIDTHS: [usize; 2] = [64, 70];
    let (start, word) = last_word(text, at);
    let added = word.strip_prefix(b"+").filter(|_| word.len() % 2 == 1);
    let line = added.unwrap_or(word);
    if !WIDTHS.contains(&line.len()) || !could_be_key(line) || !begins_block(text, start) {
        return None;
    }
    let is_full = |at: &usize| text.run(*at, line.len() + 1, BASE64) - at == line.len();
    let next_line = |start: &usize| {
        let end = text.skip_margin(*start, |at| is_full(&at))? + line.len();
        let after = text.any_literal(end, &["\n", "\r\n", "\\n", "\\r\\n"]);
        Some(after.unwrap_or(end))
    };
    let lines = core::iter::successors(next_line(&next), next_line).take(LINES_MAX);
    if !(1..LINES_MAX).contains(&lines.count()) {
        return None;
    }
    let end = lines_end(text, start);
    let last = text.behind(end);
    let is_other = last.ends_with(b"-----") && !contains(last, "PRIVATE KEY");
    (!is_other).then_some((lines_start(text, at, 0)?, end))
}

/// Whether a line encodes random bytes, and not a text or the start of a certificate.
fn could_be_key(line: &[u8]) -> bool {
    // Each fourth digit has the high bit of a byte, which ASCII lacks.
    let mut digits = line.iter().step_by(4);
    digits.any(|digit| !matches!(digit, b'A'..=b'Z' | b'a'..=b'f'))
        && is_random(line)
        && !line.starts_with(b"MII")
}

/// Whether the line of Base64 at `start` follows neither another one nor a label of its content.
fn begins_block(text: &Reader, start: usize) -> bool {
    let behind = text.behind(start);
    let is_label =
        |bytes: &[u8]| matches!(bytes, [b'A'..=b'Z' | b'0'..=b'9', rest @ ..] if rest == b"-----");
    if behind.windows(6).any(is_label)
        || contains(behind, "base64,")
        || behind.ends_with(b"sha384-")
    {
        return false;
    }
    let Some(floor) = start.checked_sub(BEHIND_BYTES_MAX) else {
        return true;
    };
    previous_break(text, start).is_some_and(|at| last_word(text, at).0 > floor)
}

/// Returns the start of the lines before `at` that a later `END` line would make a key.
pub(crate) fn undecided_start(text: &Reader, at: usize) -> Option<usize> {
    // The line at `at` is incomplete, and the one before it may be the key's short last line.
    lines_start(text, at, 2)
}

/// Returns the end of a `BEGIN` or `END` line, if its label names a private key.
fn private_label_end(text: &Reader, label: usize) -> Option<usize> {
    let label_end = text.run(label, 40, LABEL);
    (label..label_end).find_map(|at| text.literal(at, "PRIVATE KEY"))?;
    text.literal(label_end, "-----")
}

/// Returns the start of the lines of Base64 that end at `end`, or at most `others` lines before it.
fn lines_start(text: &Reader, mut end: usize, mut others: usize) -> Option<usize> {
    let mut first = None;
    for _ in 0..LINES_MAX {
        let (start, line) = last_word(text, end);
        let has = |class: Class| line.iter().any(|byte| class.has(*byte));
        let is_part = (LINE_BYTES_MIN..*FULL_LINE_BYTES.end()).contains(&line.len());
        if (FULL_LINE_BYTES.contains(&line.len()) || (is_part && is_random(line)))
            && has(Class::UPPER)
            && has(Class::LOWER)
        {
            first = Some(start);
            others = 0;
        } else if others == 0 {
            break;
        } else {
            others -= 1;
        }
        match previous_break(text, start).filter(|at| *at > text.from) {
            Some(at) => end = at,
            None => break,
        }
    }
    first
}

/// Returns the Base64 at the end of the line that ends at `end`, and its offset.
fn last_word<'a>(text: &'a Reader, end: usize) -> (usize, &'a [u8]) {
    /// What closes a line of a key in source code.
    const CLOSING: Class = Class::NONE.and(b" \r\"',\\");
    let floor = end.saturating_sub(FULL_LINE_BYTES.end() + 16);
    let line = text.slice((floor, end));
    let line = trim_end(line.strip_suffix(b" +").unwrap_or(line), CLOSING);
    let escaped = line.strip_suffix(b"\\n").unwrap_or(line);
    let line = trim_end(escaped.strip_suffix(b"\\r").unwrap_or(escaped), CLOSING);
    let before = trim_end(line, BASE64);
    let word = line.get(before.len()..).unwrap_or_default();
    let is_margin = match word {
        [b'n', ..] if before.ends_with(b"\\") => true,
        [b'+', rest @ ..] => matches!(rest.len(), 64 | 70 | 76),
        _ => false,
    };
    let start = before.len() + usize::from(is_margin);
    (floor + start, line.get(start..).unwrap_or_default())
}

/// Returns the offset of the line break before the line that has `at`. It may be an escape.
fn previous_break(text: &Reader, at: usize) -> Option<usize> {
    let floor = at.saturating_sub(MARGIN_BYTES_MAX);
    let is_break = |at: &usize| matches!(text.arrived(*at), [b'\n', ..] | [b'\\', b'n', ..]);
    (floor..at).rev().find(is_break)
}

/// Returns the end of the key whose lines begin at `end`. A key without its `END` line ends after its
/// last line of Base64.
fn lines_end(text: &Reader, mut end: usize) -> usize {
    /// Line separators of a key in source code, a quotation or a comment.
    const GAP: Class = Class::NONE.and(b" \t\r\n\"',>#");
    const QUOTED: Class = Class::NONE.and(b" \"'>#");
    const HEADER: Class = Class::ALPHANUMERIC.and(b" ,-.:/()@");
    const SHORT_BYTES_MAX: usize = 128;
    let mut at = end;
    let mut is_after_line = false;
    let headers = ["Proc-Type:", "DEK-Info:", "Version:", "Comment:"];
    let is_content = |at| {
        let word = text.run(at, MARGIN_BYTES_MAX, BASE64);
        let is_last = word - at == MARGIN_BYTES_MAX
            || matches!(text.byte(word), 0 | b'\r' | b'\n' | b'"' | b'\'');
        is_last
            || text
                .any_literal(word, &["\\n", "\\r", "\\\\", "\\\""])
                .is_some()
            || text.literal(at, "-----END ").is_some()
            || text.any_literal(at, &headers).is_some()
    };
    let mut margin_bytes = 0;
    while at - end <= SHORT_BYTES_MAX + margin_bytes {
        let follows_break = matches!(text.behind(at), [.., b'\n'] | [.., b'\\', b'n']);
        if follows_break {
            // A line in a comment or a string does not start with its Base64.
            let start = text.skip_margin(at, |at| is_content(text.run(at, 4, QUOTED)));
            let start = start.or_else(|| text.literal(at, "- ")).unwrap_or(at);
            margin_bytes = margin_bytes + start - at;
            at = start;
        }
        if let Some(label) = text.literal(at, "-----END ") {
            let label_end = text.run(label, 40, LABEL);
            return text.run(label_end, 5, const { Class::NONE.and(b"-") });
        }
        let word = text.run(at, usize::MAX, BASE64);
        if let Some(value) = text.any_literal(at, &headers) {
            at = text.run(value, 80, HEADER);
            end = at;
        } else if word > at {
            let is_line = word - at >= LINE_BYTES_MIN;
            // The line at which a key was cut off can be short, unlike the text or margin after it.
            let continues = || {
                text.any_literal(word, &[" ", ":", "\t", "-", "→"])
                    .is_some()
                    || (text.byte(word) == b'.' && text.byte(word + 1).is_ascii_alphanumeric())
            };
            let is_margin = text.slice((at, word)) == b"+";
            if is_line || (is_after_line && follows_break && !is_margin && !continues()) {
                end = word;
                margin_bytes = 0;
            }
            at = word;
            is_after_line = is_line;
        } else if text.byte(at) == b'\\' {
            at += 1 + usize::from(matches!(text.byte(at + 1), b'n' | b'r' | b't'));
        } else if GAP.has(text.byte(at)) || text.byte(at) == b'.' {
            at += 1;
        } else {
            break;
        }
    }
    end
}
