//! Keeps a text that is JSON valid under any redaction, also while it arrives in pieces.
//!
//! A text counts as JSON for as long as all that has been read could begin an object or an array.

use crate::json;
use crate::splice::Splice;

/// The state of the parser: the token that it expects.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// A document.
    #[default]
    Start,
    Value,
    Key,
    Colon,
    Comma,
    /// More of a number, `true`, `false` or `null`.
    Scalar,
    /// More of a string.
    Text {
        is_key: bool,
    },
    /// Nothing, or another document.
    End,
    /// Anything: the text is not JSON.
    Prose,
}

/// The state of a JSON text at an offset.
#[derive(Clone, Copy, Default)]
pub(crate) struct Syntax {
    state: State,
    /// A bit for each open bracket, the innermost lowest: 1 for an object.
    objects: u128,
    depth: u32,
    /// The bytes that an escape still needs.
    escape_left: u8,
    /// The bytes that have been read of an unfinished escape or scalar.
    token_bytes: usize,
}

impl Syntax {
    /// Returns the state after `bytes`.
    pub fn after(mut self, bytes: &[u8]) -> Self {
        for byte in bytes {
            if self.state == State::Prose {
                break;
            }
            self.read(*byte);
        }
        self
    }

    /// The bytes at the end that must stay with what follows them.
    pub const fn token_bytes(&self) -> usize {
        self.token_bytes
    }

    fn read(&mut self, byte: u8) {
        use State::{Colon, Comma, End, Key, Prose, Scalar, Start, Text, Value};
        let in_object = self.objects & 1 == 1;
        let is_open = self.depth > 0;
        let token_bytes = std::mem::take(&mut self.token_bytes);
        self.state = match (self.state, byte) {
            (Text { .. }, _) if self.escape_left > 0 || byte == b'\\' => {
                self.escape_left = match (token_bytes, byte) {
                    (0, _) => 1,
                    (1, b'u') => 4,
                    _ => self.escape_left.saturating_sub(1),
                };
                self.token_bytes = (token_bytes + 1) * usize::from(self.escape_left > 0);
                self.state
            }
            (Text { is_key: true }, b'"') => Colon,
            (Text { .. }, b'"') | (Scalar, b' ' | b'\t' | b'\r' | b'\n') => Comma,
            (Text { .. }, _) | (_, b' ' | b'\t' | b'\r' | b'\n') => self.state,
            (Value | Scalar, _) if b"0123456789+-.Eaeflnrstu".contains(&byte) => {
                self.token_bytes = token_bytes + 1;
                Scalar
            }
            (Value | Key, b'"') => Text {
                is_key: self.state == Key,
            },
            (Start | End | Value, b'{' | b'[') if self.depth < u128::BITS => {
                self.objects = self.objects << 1 | u128::from(byte == b'{');
                self.depth += 1;
                if byte == b'{' { Key } else { Value }
            }
            (Colon, b':') => Value,
            (Scalar | Comma, b',') if in_object => Key,
            (Scalar | Comma, b',') => Value,
            (Value | Key | Scalar | Comma, b'}' | b']')
                if is_open && in_object == (byte == b'}') =>
            {
                self.objects >>= 1;
                self.depth -= 1;
                if self.depth == 0 { End } else { Comma }
            }
            _ => Prose,
        };
    }

    /// Returns `replacement` as the last item of the document, with the brackets that close it.
    fn ending_with(self, replacement: &str) -> String {
        let quoted = json::quote(replacement);
        let in_object = self.objects & 1 == 1;
        let mut text = match self.state {
            State::Text { is_key: true } => format!("{}\":null", json::unquoted(&quoted)),
            State::Text { .. } => format!("{}\"", json::unquoted(&quoted)),
            State::Key => format!("{quoted}:null"),
            State::Colon => format!(":{quoted}"),
            State::Comma | State::Scalar if in_object => format!(",{quoted}:null"),
            State::Comma | State::Scalar => format!(",{quoted}"),
            State::Start | State::End | State::Value | State::Prose => quoted,
        };
        let closer = |level| {
            if self.objects >> level & 1 == 1 {
                '}'
            } else {
                ']'
            }
        };
        text.extend((0..self.depth).map(closer));
        text
    }

    /// Rewrites the splices of `text`, whose state at `from` is `self`, so that JSON stays JSON. A
    /// replacement is escaped in a string, and becomes a string in place of a number.
    pub fn fit(mut self, text: &[u8], mut from: usize, splices: Vec<Splice>) -> Vec<Splice> {
        let bytes = |start: usize, end: usize| text.get(start..end).unwrap_or_default();
        let mut fitted = Vec::with_capacity(splices.len());
        for splice in splices {
            let start = splice.range.start.max(from);
            let end = splice.range.end;
            let mut before = self.after(bytes(from, start));
            let mut start = start;
            if before.continues_with(text.get(start)) {
                start = start.saturating_sub(before.token_bytes).max(from);
                before = self.after(bytes(from, start));
            }
            let (mut end, mut after) = (end, before.after(bytes(start, end)));
            while end > start && after.continues_with(text.get(end)) {
                after = after.after(bytes(end, end + 1));
                end += 1;
            }
            match after.state {
                _ if end <= start => continue,
                State::Start | State::Prose => fitted.push(Splice::new(start..end, splice.text)),
                State::End if before.state != State::End => {
                    fitted.push(Splice::new(start..end, before.ending_with(&splice.text)))
                }
                _ => before.replace_tokens(bytes(start, end), start, &splice.text, &mut fitted),
            }
            self = after;
            from = end;
        }
        fitted
    }

    /// Whether `byte` belongs to the escape or scalar that has begun.
    fn continues_with(self, byte: Option<&u8>) -> bool {
        let is_scalar = |byte: &u8| self.after(&[*byte]).state == State::Scalar;
        let continues = |byte: &u8| byte.is_ascii() && (self.escape_left > 0 || is_scalar(byte));
        self.token_bytes > 0 && byte.is_some_and(continues)
    }

    /// Replaces each string's content and each scalar in `bytes`, and keeps the punctuation.
    fn replace_tokens(mut self, bytes: &[u8], offset: usize, with: &str, all: &mut Vec<Splice>) {
        let quoted = json::quote(with);
        let mut is_in_token = false;
        for (at, byte) in (offset..).zip(bytes) {
            let was_text = matches!(self.state, State::Text { .. });
            self.read(*byte);
            let text = match self.state {
                State::Text { .. } if was_text => Some(json::unquoted(&quoted)),
                State::Scalar => Some(&*quoted),
                _ => None,
            };
            match (text, all.last_mut()) {
                (Some(_), Some(last)) if is_in_token => last.range.end = at + 1,
                (Some(text), _) => all.push(Splice::new(at..at + 1, text)),
                (None, _) => {}
            }
            is_in_token = text.is_some();
        }
    }
}
