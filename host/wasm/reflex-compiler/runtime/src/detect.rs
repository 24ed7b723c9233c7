//! The built-in detectors, and the reader that they share.
//!
//! A detector decides for each offset whether a match is anchored there.
//!
//! INVARIANT: a decision reads at most [`BEHIND_BYTES_MAX`] bytes before its offset, and reads
//! ahead only through [`Reader::byte`]. That makes it independent of how a stream is split. A form
//! that reads further back holds those bytes of a stream until it is decided.
//!
//! INVARIANT: a decision against a match reads a bounded number of bytes, or bytes that few other
//! decisions read. That makes the time linear.

use core::cell::Cell;

use crate::detect_name::trim_end;
use crate::detect_setting::is_named;
use crate::scan::Hit;
use crate::{detect_personal as personal, detect_phone as phone, detect_secret as secret};

/// The context of a stream is 64 bytes, less a partial character.
pub(crate) const BEHIND_BYTES_MAX: usize = 60;

/// The start of an ANSI colour code: raw, and as JSON and shells escape it.
const ESCAPES: [&str; 4] = ["\x1b[", "\\u001b[", "\\x1b[", "\\033["];
/// The parameters of a colour code.
const COLOUR: Class = Class::DIGIT.and(b";");
const BASE64: Class = Class::ALPHANUMERIC.and(b"+/");
pub(crate) const BLANK: Class = Class::NONE.and(b" \t");
/// Room for a long path in a margin, or for deep indentation.
pub(crate) const MARGIN_BYTES_MAX: usize = 200;

/// A kind of sensitive value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detector {
    /// API keys, tokens, private keys and passwords.
    Secret,
    /// Payment card numbers.
    Card,
    /// International bank account numbers.
    Iban,
    /// Email addresses.
    Email,
    /// Phone numbers.
    Phone,
}

/// The start and end of a match.
pub(crate) type Range = (usize, usize);

impl Detector {
    /// Every detector.
    pub const ALL: [Self; 5] = [
        Self::Secret,
        Self::Card,
        Self::Iban,
        Self::Email,
        Self::Phone,
    ];

    /// Returns the name that rules use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Card => "card",
            Self::Iban => "iban",
            Self::Email => "email",
            Self::Phone => "phone",
        }
    }

    /// Returns the first hit that is anchored at or after `from`.
    pub(crate) fn find(self, text: &str, from: usize, is_open: bool) -> Option<Hit> {
        let reader = Reader {
            bytes: text.as_bytes(),
            from,
            is_open,
            is_undecided: Cell::new(false),
            resume: Cell::new(0),
        };
        match self {
            Self::Secret => match reader.first(secret::skip, secret::secret) {
                hit if !is_open || hit.is_some_and(|hit| hit.span.is_some()) => hit,
                hit => secret::hold(&reader, hit.map_or(text.len(), |hit| hit.anchor)),
            },
            Self::Card => reader.first(personal::skip_to_digit, personal::card),
            Self::Iban => reader.first(personal::skip_to_iban, personal::iban),
            Self::Email => reader.first(personal::skip_to_email, personal::email),
            Self::Phone => reader.first(phone::skip, phone::phone),
        }
    }
}

/// `detects(text, name)`: whether the detector finds anything in the text.
pub fn detects(text: &str, detector: Detector) -> bool {
    detector.find(text, 0, false).is_some()
}

/// Returns the range of `value` that is secret when structured data holds it under `name`: an
/// object key, the name of a name/value pair, or a flag. Secrets that need no name, such as a token
/// with a known prefix, are left to [`Detector::Secret`].
pub(crate) fn named_secret(name: &str, value: &str) -> Option<Range> {
    is_named(name.as_bytes(), value.as_bytes()).then_some((0, value.len()))
}

/// A text that notes when a decision needs a byte that has not arrived yet.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    /// Where a match may begin.
    pub from: usize,
    /// Whether more text may follow.
    pub is_open: bool,
    is_undecided: Cell<bool>,
    /// Set by a decision against a match that also holds for the offsets before this one.
    pub resume: Cell<usize>,
}

impl Reader<'_> {
    /// Returns the first hit of `decide`. `skip` returns the next offset that is worth a decision.
    fn first(
        &self,
        skip: fn(&[u8], usize) -> usize,
        decide: fn(&Self, usize) -> Option<Range>,
    ) -> Option<Hit> {
        let mut anchor = self.from;
        loop {
            anchor = skip(self.bytes, anchor);
            if anchor >= self.bytes.len() {
                return None;
            }
            let span = decide(self, anchor);
            if self.is_undecided.get() {
                return Some(Hit { anchor, span: None });
            }
            if let Some((start, end)) = span {
                let start = start.max(self.from);
                return Some(Hit {
                    anchor: anchor.min(start),
                    span: Some((start, end)),
                });
            }
            anchor = self.resume.get().max(anchor + 1);
        }
    }

    /// Returns the byte at `at`; 0 beyond the end.
    #[inline(always)]
    pub fn byte(&self, at: usize) -> u8 {
        match self.bytes.get(at) {
            Some(byte) => *byte,
            None => {
                self.is_undecided.set(self.is_open);
                0
            }
        }
    }

    /// Returns the bytes from `at` that have arrived. They may only rule a match out.
    #[inline(always)]
    pub fn arrived(&self, at: usize) -> &[u8] {
        self.bytes.get(at..).unwrap_or_default()
    }

    /// Returns the bytes before `at` that a decision may read.
    #[inline(always)]
    pub fn behind(&self, at: usize) -> &[u8] {
        let start = at.saturating_sub(BEHIND_BYTES_MAX);
        self.bytes.get(start..at).unwrap_or_default()
    }

    /// Returns the bytes of a range that [`Self::byte`] has read.
    pub fn slice(&self, (start, end): Range) -> &[u8] {
        self.bytes.get(start..end).unwrap_or_default()
    }

    /// Whether a word can start at `at`. An escape such as `\n` or `%20` separates words, and so
    /// does a colour code.
    pub fn starts_word(&self, at: usize) -> bool {
        match self.behind(at) {
            [.., b'\\', b'n' | b'r' | b't'] | [.., b'%', b'0'..=b'7', _] | [] => true,
            behind @ [.., b'm' | b'K'] => strip_colour(behind).is_some(),
            [.., before] => !before.is_ascii_alphanumeric(),
        }
    }

    /// Returns the end of the colour codes at `at`.
    pub fn skip_colours(&self, mut at: usize) -> usize {
        for _ in 0..3 {
            let Some(code) = self.any_literal(at, &ESCAPES) else {
                break;
            };
            let end = self.run(code, 20, COLOUR);
            at = end + usize::from(matches!(self.byte(end), b'm' | b'K'));
        }
        at
    }

    /// Returns each offset at which the margin of the line at `line` may end, from `line` itself.
    /// A margin is what a tool prints before a line: `12:`, `12→`, `a.yaml-12-`, `web-1 |` or `+`.
    /// Content can look the same, so the caller picks the offset that its form follows.
    pub fn margins(&self, line: usize, label_bytes_max: usize) -> impl Iterator<Item = usize> {
        const SPACE: Class = Class::NONE.and(b" ");
        const PATH: Class = Class::ALPHANUMERIC.and(b"_-./:+@~[]");
        let label = self.run(line, 8, SPACE);
        let class = if label > line { Class::DIGIT } else { PATH };
        let mut has_dot = false;
        let mut colons = 0;
        // The label ends at its first other byte, or at the second colon of `path:12:`.
        let bytes = (label..=label + label_bytes_max).map_while(move |at| {
            let byte = (colons < 2).then(|| self.byte(at))?;
            colons += if class.has(byte) {
                u8::from(byte == b':')
            } else {
                2
            };
            Some((at, byte))
        });
        let marks = bytes.filter_map(move |(at, byte)| {
            let is_number = || at > label && self.byte(at - 1).is_ascii_digit();
            // `key: value` and `- item` are YAML.
            let is_yaml = || self.byte(at + 1) == b' ' && self.byte(at + 2) != b' ';
            let is_mark = match byte {
                b':' | b'-' if is_number() => true,
                b':' => has_dot || !is_yaml(),
                b'-' => (at == line || has_dot) && !is_yaml(),
                b'+' => at == line,
                b'\t' | b'\\' if is_number() => return self.any_literal(at, &["\t", "\\t"]),
                b' ' | b'|' | 0x80.. if at > label => {
                    let marks = ["|", "→", "+", "-"];
                    let marks = marks.get(..if is_number() { 4 } else { 1 })?;
                    return self.any_literal(self.run(at, 40, SPACE), marks);
                }
                _ => false,
            };
            has_dot = (has_dot || byte == b'.') && !(is_mark && (byte == b':' || is_number()));
            is_mark.then_some(at + 1)
        });
        core::iter::once(line).chain(marks)
    }

    /// Returns the first offset after a margin and indentation at `line` that `is_content` accepts.
    pub fn skip_margin(&self, line: usize, is_content: impl Fn(usize) -> bool) -> Option<usize> {
        let margins = self.margins(line, MARGIN_BYTES_MAX);
        let mut starts = margins.map(|end| self.run(end, MARGIN_BYTES_MAX, BLANK));
        starts.find(|start| is_content(*start))
    }

    /// Returns each way in which the word at `word..at` is the first of its line: the length of the
    /// margin, unless its start is out of sight, and the width of the indentation.
    pub fn indents(&self, (word, at): Range) -> impl Iterator<Item = (Option<usize>, usize)> {
        let behind = self.behind(at);
        // `contains` is much faster than a search by byte.
        let line = if behind.contains(&b'\n') {
            at - behind.iter().rev().take_while(|it| **it != b'\n').count()
        } else {
            at - behind.len()
        };
        let is_whole = at - line < BEHIND_BYTES_MAX;
        let indent = line + trim_end(self.slice((line, word)), const { BLANK.and(b"-") }).len();
        let margins = self.margins(line, at - line).skip(usize::from(!is_whole));
        let margins = margins.filter(move |end| (indent..=at).contains(end));
        margins.map(move |end| (is_whole.then_some(end - line), word.saturating_sub(end)))
    }

    /// Whether only a margin, indentation and list dashes precede the word at `word..at`.
    pub fn starts_line(&self, (word, at): Range) -> bool {
        // Rules out most words without a search for the line's start. 0x92 ends `→`.
        let before = self.slice((at - self.behind(at).len(), word));
        let last = trim_end(before, const { Class::NONE.and(b" ") }).last();
        let is_likely = last.is_none_or(|last| b"\n\t:|+-\x92".contains(last));
        (is_likely || self.slice((word, at)).contains(&b'-'))
            && self.indents((word, at)).next().is_some()
    }

    /// Returns the start of the next line, if only blanks follow `at`.
    pub fn next_line(&self, at: usize) -> Option<usize> {
        self.literal(self.run(at, 40, const { BLANK.and(b"\r") }), "\n")
    }

    /// Whether `at` is within encoded media: a long run of Base64, on one line or on many.
    pub fn is_in_media(&self, at: usize) -> bool {
        // A word that merely follows such a run is no full line of it (RFC 2045, RFC 7468).
        let is_line = || (60..=76).contains(&(self.run(at, 77, BASE64) - at));
        self.follows_base64(at)
            && (matches!(self.behind(at), [.., b'+' | b'/' | b'-' | b'_']) || is_line())
    }

    /// Whether all that a decision may read before `at` is Base64, with one line break at most.
    pub fn follows_base64(&self, at: usize) -> bool {
        let behind = self.behind(at);
        let line = trim_end(behind, const { BASE64.and(b"-_\\") });
        let gap = trim_end(line, const { Class::NONE.and(b" \t\r\n") });
        let is_wrapped = behind
            .get(gap.len()..line.len())
            .is_some_and(|gap| gap.contains(&b'\n'));
        let rest = if is_wrapped {
            trim_end(gap, BASE64)
        } else {
            line
        };
        rest.ends_with(b"base64,")
            || (rest.is_empty() && behind.len() == BEHIND_BYTES_MAX && !is_path(behind))
    }

    /// Returns the end of `literal`, if it is at `at`.
    pub fn literal(&self, at: usize, literal: &str) -> Option<usize> {
        let mut bytes = (at..).zip(literal.bytes());
        let is_there = bytes.all(|(at, byte)| self.byte(at) == byte);
        is_there.then_some(at + literal.len())
    }

    /// Returns the end of the first of `literals` that is at `at`.
    pub fn any_literal(&self, at: usize, literals: &[&str]) -> Option<usize> {
        let first = self.byte(at);
        let mut likely = literals
            .iter()
            .filter(|literal| literal.as_bytes().first() == Some(&first));
        likely.find_map(|literal| self.literal(at, literal))
    }

    /// Returns the end of the run of at most `length_max` bytes of `class` at `at`.
    pub fn run(&self, mut at: usize, length_max: usize, class: Class) -> usize {
        let end_max = at.saturating_add(length_max);
        while at < end_max && class.has(self.byte(at)) {
            at += 1;
        }
        at
    }
}

/// Whether characters of Base64 are a path or a long name: they mix its two alphabets, or have
/// several separators and one case. Zero bytes, which Base64 writes as `A`, have one case too.
fn is_path(text: &[u8]) -> bool {
    let mut slashes = 0;
    let mut dashes = 0;
    let mut zeros = 0;
    let mut upper = 0;
    let mut lower = 0;
    for byte in text {
        match byte {
            b'+' | b'/' => slashes += 1,
            b'-' | b'_' => dashes += 1,
            b'A' => (zeros, upper) = (zeros + 1, upper + 1),
            b'B'..=b'Z' => upper += 1,
            b'a'..=b'z' => lower += 1,
            _ => {}
        }
    }
    let has_one_case = upper.min(lower) < 6 && zeros < 20;
    slashes.min(dashes) > 0 || (has_one_case && (3..20).contains(&(slashes + dashes)))
}

/// Returns `text` without the ANSI colour code at its end, if it has one.
pub(crate) fn strip_colour(text: &[u8]) -> Option<&[u8]> {
    let [code @ .., b'm' | b'K'] = text else {
        return None;
    };
    strip_escape(code)
}

/// Returns `text` without the unfinished colour code at its end, if it has one.
pub(crate) fn strip_escape(text: &[u8]) -> Option<&[u8]> {
    let text = Some(trim_end(text, COLOUR)).filter(|text| text.ends_with(b"["))?;
    ESCAPES
        .iter()
        .find_map(|escape| text.strip_suffix(escape.as_bytes()))
}

/// A set of ASCII characters, without NUL.
#[derive(Clone, Copy)]
pub(crate) struct Class([u64; 2]);

impl Class {
    pub const NONE: Self = Self([0; 2]);
    pub const DIGIT: Self = Self::NONE.and(b"0123456789");
    pub const UPPER: Self = Self::NONE.and(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ");
    pub const LOWER: Self = Self::NONE.and(b"abcdefghijklmnopqrstuvwxyz");
    pub const LETTER: Self = Self::UPPER.and(b"abcdefghijklmnopqrstuvwxyz");
    pub const UPPER_OR_DIGIT: Self = Self::UPPER.and(b"0123456789");
    pub const ALPHANUMERIC: Self = Self::LETTER.and(b"0123456789");

    /// Returns this class with more characters.
    pub const fn and(self, mut more: &[u8]) -> Self {
        let [mut low, mut high] = self.0;
        while let [byte, rest @ ..] = more {
            match *byte {
                0..64 => low |= 1 << *byte,
                _ => high |= 1 << (*byte % 64),
            }
            more = rest;
        }
        Self([low, high])
    }

    #[inline(always)]
    pub const fn has(self, byte: u8) -> bool {
        let [low, high] = self.0;
        let half = if byte < 64 { low } else { high };
        byte < 128 && (half >> (byte % 64)) & 1 == 1
    }
}

#[cfg(test)]
mod tests;
