//! A one-pass JSON parser that records where each value is, and decodes strings on demand.
//! Source: RFC 8259. It also accepts control characters in strings, as models write them.

use std::borrow::Cow;
use std::ops::Range;

use kgents_types::Payload;
use kgents_types::json::is_proto_name;

use crate::Error;

/// Above the limit of the mesh's codecs, to leave room for an envelope.
pub(crate) const DEPTH_MAX: usize = 160;

/// A value or key. `next` is the index of the token after all that it contains.
#[derive(Clone, Copy, Default)]
struct Token {
    start: u32,
    end: u32,
    next: u32,
}

/// A JSON text with its tokens in source order.
pub(crate) struct Document<'a> {
    pub source: &'a str,
    tokens: Vec<Token>,
}

/// A value or key in a document.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    document: &'a Document<'a>,
    index: u32,
}

pub(crate) fn source(payload: &Payload) -> Result<&str, Error> {
    std::str::from_utf8(payload.as_bytes()).map_err(|_| Error::Malformed)
}

impl<'a> Document<'a> {
    pub fn of(payload: &'a Payload) -> Result<Self, Error> {
        Self::parse(source(payload)?)
    }

    pub fn parse(source: &'a str) -> Result<Self, Error> {
        // INVARIANT: every offset and token index fits in 32 bits.
        u32::try_from(source.len()).map_err(|_| Error::Malformed)?;
        let tokens = Vec::new();
        let mut document = Self { source, tokens };
        let end = document.value(0, 0)?;
        match document.peek(end) {
            (_, None) => Ok(document),
            _ => Err(Error::Malformed),
        }
    }

    pub const fn root(&self) -> Node<'_> {
        Node {
            document: self,
            index: 0,
        }
    }

    fn rest(&self, at: usize) -> &'a [u8] {
        self.source.as_bytes().get(at..).unwrap_or_default()
    }

    /// The next byte that is not whitespace, and its offset.
    fn peek(&self, at: usize) -> (usize, Option<u8>) {
        let rest = self.rest(at).trim_ascii_start();
        (self.source.len() - rest.len(), rest.first().copied())
    }

    /// Parses one value, and returns its end.
    fn value(&mut self, at: usize, depth: usize) -> Result<usize, Error> {
        let (start, first) = self.peek(at);
        let index = self.tokens.len();
        let rest = self.rest(start);
        self.tokens.push(Token::default());
        let end = match first {
            Some(b'"') => self.string(start + 1).ok_or(Error::Malformed)?,
            Some(b'{' | b'[') if depth == DEPTH_MAX => return Err(Error::TooDeep),
            Some(b'{') => self.items(start + 1, b'}', depth + 1)?,
            Some(b'[') => self.items(start + 1, b']', depth + 1)?,
            Some(b'-' | b'0'..=b'9') => {
                let is_numeric =
                    |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
                start + rest.iter().take_while(is_numeric).count()
            }
            _ if rest.starts_with(b"true") || rest.starts_with(b"null") => start + 4,
            _ if rest.starts_with(b"false") => start + 5,
            _ => return Err(Error::Malformed),
        };
        let next = self.tokens.len() as u32;
        if let Some(token) = self.tokens.get_mut(index) {
            token.start = start as u32;
            token.end = end as u32;
            token.next = next;
        }
        Ok(end)
    }

    fn string(&self, mut at: usize) -> Option<usize> {
        loop {
            at += memchr::memchr2(b'"', b'\\', self.rest(at))?;
            if self.rest(at).starts_with(b"\"") {
                return Some(at + 1);
            }
            at += escape(self.rest(at))?.1;
        }
    }

    fn items(&mut self, mut at: usize, close: u8, depth: usize) -> Result<usize, Error> {
        let (end, first) = self.peek(at);
        if first == Some(close) {
            return Ok(end + 1);
        }
        loop {
            if close == b'}' {
                let is_key = self.peek(at).1 == Some(b'"');
                let key_end = self.value(at, depth)?;
                match self.peek(key_end) {
                    (colon, Some(b':')) if is_key => at = colon + 1,
                    _ => return Err(Error::Malformed),
                }
            }
            let end = self.value(at, depth)?;
            match self.peek(end) {
                (comma, Some(b',')) => at = comma + 1,
                (end, Some(byte)) if byte == close => return Ok(end + 1),
                _ => return Err(Error::Malformed),
            }
        }
    }
}

impl<'a> Node<'a> {
    fn token(self) -> Token {
        let token = self.document.tokens.get(self.index as usize);
        token.copied().unwrap_or_default()
    }

    pub fn span(self) -> Range<usize> {
        let token = self.token();
        token.start as usize..token.end as usize
    }

    pub fn raw(self) -> &'a str {
        self.document.source.get(self.span()).unwrap_or_default()
    }

    pub fn is_object(self) -> bool {
        self.raw().starts_with('{')
    }

    pub fn is_string(self) -> bool {
        self.raw().starts_with('"')
    }

    pub fn is_null(self) -> bool {
        self.raw() == "null"
    }

    pub fn string(self) -> Option<Cow<'a, str>> {
        self.is_string().then(|| decode(self.raw()))
    }

    /// A string as its text, and any other value as JSON.
    pub fn text(self) -> Cow<'a, str> {
        self.string().unwrap_or(Cow::Borrowed(self.raw()))
    }

    fn children(self, open: char) -> impl Iterator<Item = Self> {
        let end = if self.raw().starts_with(open) {
            self.token().next
        } else {
            0
        };
        let at = move |index| (index < end).then_some(Self { index, ..self });
        std::iter::successors(at(self.index + 1), move |child| at(child.token().next))
    }

    /// The elements of an array; none for another value.
    pub fn elements(self) -> impl Iterator<Item = Self> {
        self.children('[')
    }

    /// The keys and values of an object, with duplicates; none for another value.
    pub fn members(self) -> impl Iterator<Item = (Self, Self)> {
        let mut children = self.children('{');
        std::iter::from_fn(move || Some((children.next()?, children.next()?)))
    }

    /// The value of a member, unless it is `null` or a duplicate. A camelCase `name` also finds its
    /// ProtoJSON spelling.
    pub fn get(self, name: &str) -> Option<Self> {
        let mut found = self.members().filter(|(key, _)| is_name(&key.text(), name));
        let (_, value) = found.next()?;
        (found.next().is_none() && !value.is_null()).then_some(value)
    }

    /// The value at a path of member names.
    pub fn at(self, path: &[&str]) -> Option<Self> {
        path.iter().try_fold(self, |node, name| node.get(name))
    }

    /// The [`Self::text`] of a member; empty without one.
    pub fn word(self, name: &str) -> Cow<'a, str> {
        self.get(name).map(Self::text).unwrap_or_default()
    }

    /// The elements of a member.
    pub fn list(self, name: &str) -> impl Iterator<Item = Self> + use<'a> {
        self.get(name).into_iter().flat_map(Self::elements)
    }
}

fn is_name(key: &str, name: &str) -> bool {
    key == name || (key.len() > name.len() && is_proto_name(key, name))
}

/// Decodes the escape at the start of `bytes`, and returns its length too. A lone surrogate is
/// U+FFFD.
pub(crate) fn escape(bytes: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let mut digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit, digit| {
            Some(unit * 16 + char::from(*digit).to_digit(16)?)
        })
    };
    let letter = match bytes.get(1)? {
        b'n' => '\n',
        b't' => '\t',
        b'r' => '\r',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
        _ => {
            let (code, length) = match (unit(0)?, unit(6)) {
                (high @ 0xD800..0xDC00, Some(low @ 0xDC00..0xE000)) => {
                    (0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00), 12)
                }
                (code, _) => (code, 6),
            };
            return Some((char::from_u32(code).unwrap_or('\u{fffd}'), length));
        }
    };
    Some((letter, 2))
}

/// The text of a string literal that the parser has accepted.
pub(crate) fn decode(literal: &str) -> Cow<'_, str> {
    let mut rest = unquoted(literal);
    let mut text = String::new();
    while let Some(at) = memchr::memchr(b'\\', rest.as_bytes()) {
        text.reserve(rest.len());
        let (plain, escaped) = rest.split_at_checked(at).unwrap_or_default();
        let (letter, length) = escape(escaped.as_bytes()).unwrap_or(('\\', 1));
        text.push_str(plain);
        text.push(letter);
        rest = escaped.get(length..).unwrap_or_default();
    }
    if text.is_empty() {
        return Cow::Borrowed(rest);
    }
    Cow::Owned(text + rest)
}

pub(crate) fn unquoted(literal: &str) -> &str {
    let inner = literal.get(1..literal.len().saturating_sub(1));
    inner.unwrap_or_default()
}

/// The string literal for `text`.
pub(crate) fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
