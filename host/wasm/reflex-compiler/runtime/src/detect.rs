//! The built-in detectors, and the reader that they share.
//!
//! A detector decides for each offset whether a match is anchored there.
//!
//! INVARIANT: a decision reads at most [`BEHIND_BYTES_MAX`] bytes before its offset, and reads
//! ahead only through [`Reader::byte`]. That makes it independent of how a stream is split.
//!
//! INVARIANT: a decision against a match reads a bounded number of bytes, or bytes that few other
//! decisions read. That makes the time linear.

use core::cell::Cell;

use crate::scan::Hit;
use crate::{detect_personal as personal, detect_secret as secret};

/// The context of a stream is 64 bytes, less a partial character.
const BEHIND_BYTES_MAX: usize = 60;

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
            is_open,
            is_undecided: Cell::new(false),
            resume: Cell::new(0),
        };
        match self {
            Self::Secret => reader.first(from, secret::skip, secret::secret),
            Self::Card => reader.first(from, personal::skip_to_digit, personal::card),
            Self::Iban => reader.first(from, personal::skip_to_iban, personal::iban),
            Self::Email => reader.first(from, personal::skip_to_email, personal::email),
            Self::Phone => reader.first(from, personal::skip_to_phone, personal::phone),
        }
    }
}

/// `detects(text, name)`: whether the detector finds anything in the text.
pub fn detects(text: &str, detector: Detector) -> bool {
    detector.find(text, 0, false).is_some()
}

/// Returns the range of `value` that is secret when structured data holds it under `name`: an
/// object key, the name of a name/value pair, or a flag. Secrets that need no name are not included.
pub(crate) fn named_secret(name: &str, value: &str) -> Option<Range> {
    secret::is_named(name.as_bytes(), value.as_bytes()).then_some((0, value.len()))
}

/// A text that notes when a decision needs a byte that has not arrived yet.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    is_open: bool,
    is_undecided: Cell<bool>,
    /// Set by a decision against a match that also holds for the offsets before this one.
    pub resume: Cell<usize>,
}

impl Reader<'_> {
    /// Returns the first hit of `decide`. `skip` returns the next offset that is worth a decision.
    fn first(
        &self,
        mut anchor: usize,
        skip: fn(&[u8], usize) -> usize,
        decide: fn(&Self, usize) -> Option<Range>,
    ) -> Option<Hit> {
        loop {
            anchor = skip(self.bytes, anchor);
            if anchor >= self.bytes.len() {
                return None;
            }
            let span = decide(self, anchor);
            if self.is_undecided.get() {
                return Some(Hit { anchor, span: None });
            }
            if span.is_some() {
                return Some(Hit { anchor, span });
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

    /// Whether a word can start at `at`. An escape such as `\n` or `%20` separates words.
    pub fn starts_word(&self, at: usize) -> bool {
        match self.behind(at) {
            [.., b'\\', b'n' | b'r' | b't'] | [.., b'%', b'0'..=b'7', _] | [] => true,
            [.., before] => !before.is_ascii_alphanumeric(),
        }
    }

    /// Returns the end of `literal`, if it is at `at`.
    pub fn literal(&self, at: usize, literal: &str) -> Option<usize> {
        let mut bytes = (at..).zip(literal.bytes());
        let is_there = bytes.all(|(at, byte)| self.byte(at) == byte);
        is_there.then_some(at + literal.len())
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

/// A set of ASCII characters, without NUL.
#[derive(Clone, Copy)]
pub(crate) struct Class([u64; 2]);

impl Class {
    pub const NONE: Self = Self([0; 2]);
    pub const DIGIT: Self = Self::NONE.and(b"0123456789");
    pub const UPPER: Self = Self::NONE.and(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ");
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
