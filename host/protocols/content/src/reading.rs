//! Undoes the escapes in a text, so that a search finds a value in any spelling.
//!
//! Encoders disagree on which characters they escape, so the spellings of a value cannot be listed.
//! Each notation is undone in a reading of its own, because a value may itself contain `%41` or `\n`.

mod encoded;

use std::borrow::Cow;
use std::ops::Range;

use crate::escaping::ENTITIES;
use Notation::{Backslash, Entity, Form, Percent, Quote};

/// The notations, each with those that are looked for inside it.
const NESTINGS: [(Notation, &[Notation]); 5] = [
    (Percent, &[Percent, Backslash]),
    (Form, &[]),
    (Backslash, &[Backslash, Quote]),
    (Quote, &[]),
    (Entity, &[]),
];
/// A single quote within single quotes: twice for a shell, then for SQL and YAML.
const QUOTES: [&str; 3] = [r"'\''", r#"'"'"'"#, "''"];

#[derive(Clone, Copy)]
enum Notation {
    Percent,
    /// Like `Percent`, with `+` for a space.
    Form,
    /// That of JSON, shells and most languages.
    Backslash,
    Quote,
    /// That of XML and HTML.
    Entity,
}

/// A text as it is, or those of its lines that have escapes of one notation, without them.
pub(crate) struct Reading<'a> {
    pub text: Cow<'a, str>,
    /// Pairs of an offset in `text` and the same place in `outer`, from which both run alike.
    anchors: Vec<(u32, u32)>,
    outer: Option<&'a Reading<'a>>,
    /// Whether it is decoded from Base64 and hexadecimal. The anchors are then the starts and ends of the
    /// runs of digits, and any part of a run stands for all of it.
    is_decoded: bool,
}

impl Reading<'_> {
    /// Visits each reading of `text`, first the text itself. A reading may have a value's usual spelling
    /// too, so a search can find one place several times.
    pub fn each<E>(
        text: &str,
        mut visit: impl FnMut(&Reading<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let whole = Reading {
            text: text.into(),
            anchors: Vec::new(),
            outer: None,
            is_decoded: false,
        };
        visit(&whole)?;
        if let Some(decoded) = whole.decoded() {
            visit(&decoded)?;
        }
        for (notation, nested) in NESTINGS {
            let Some(once) = whole.without(notation) else {
                continue;
            };
            visit(&once)?;
            for twice in nested.iter().filter_map(|inner| once.without(*inner)) {
                visit(&twice)?;
            }
        }
        Ok(())
    }

    /// Returns the bytes of the original text that a range of this reading stands for.
    pub fn original(&self, range: Range<usize>) -> Range<usize> {
        if self.is_decoded {
            let anchors = &self.anchors;
            let first = anchors.partition_point(|own| own.0 as usize <= range.start);
            let last = anchors.partition_point(|own| (own.0 as usize) < range.end);
            let outside = |index| {
                anchors
                    .get(index)
                    .map_or(0, |own: &(u32, u32)| own.1 as usize)
            };
            return outside(first.saturating_sub(1))..outside(last);
        }
        let outside = |offset: usize| {
            let passed = self.anchors.partition_point(|own| own.0 as usize <= offset);
            let anchor = self.anchors.get(passed.saturating_sub(1));
            anchor.map_or(offset, |own| own.1 as usize + offset - own.0 as usize)
        };
        let range = outside(range.start)..outside(range.end);
        match self.outer {
            Some(outer) => outer.original(range),
            None => range,
        }
    }

    /// Whether a range of this reading is no part of a longer word.
    pub fn stands_alone(&self, range: &Range<usize>) -> bool {
        let neighbours = range.start.checked_sub(1).into_iter().chain([range.end]);
        let mut bytes = neighbours.filter_map(|offset| self.text.as_bytes().get(offset));
        !bytes.any(u8::is_ascii_alphanumeric)
    }

    /// Returns the texts that the runs of Base64 and hexadecimal digits encode, if there are any.
    fn decoded(&self) -> Option<Reading<'_>> {
        let mut text = String::new();
        let mut anchors = Vec::new();
        for (run, own) in encoded::texts(&self.text) {
            if !text.is_empty() {
                text.push('\0');
            }
            anchors.push((text.len() as u32, run.start as u32));
            text.push_str(&own);
            anchors.push((text.len() as u32, run.end as u32));
        }
        (!anchors.is_empty()).then(|| Reading {
            text: text.into(),
            anchors,
            outer: Some(self),
            is_decoded: true,
        })
    }

    /// Returns the reading without a notation's escapes, if there are any.
    fn without(&self, notation: Notation) -> Option<Reading<'_>> {
        let source = &*self.text;
        let slice = |range: Range<usize>| source.get(range).unwrap_or_default();
        let mut text = String::new();
        let mut anchors = Vec::new();
        let mut escapes = notation.escapes(source).peekable();
        while let Some((first, _)) = escapes.peek() {
            let line_break = slice(0..first.start).rfind('\n');
            let mut from = line_break.map_or(0, |offset| offset + 1);
            let rest = slice(first.end..source.len()).find('\n');
            let end = rest.map_or(source.len(), |length| first.end + length + 1);
            anchors.push((text.len() as u32, from as u32));
            while let Some((escape, letter)) = escapes.next_if(|(own, _)| own.start < end) {
                text.push_str(slice(from..escape.start));
                text.push(letter);
                from = escape.end;
                anchors.push((text.len() as u32, from as u32));
            }
            text.push_str(slice(from..end));
            if end < source.len() {
                // No value may run on over the lines that are left out.
                text.push('\0');
            }
        }
        (!anchors.is_empty()).then(|| Reading {
            text: text.into(),
            anchors,
            outer: Some(self),
            is_decoded: false,
        })
    }
}

/// Returns each value that a matched text may stand for, itself included.
pub(crate) fn values(text: &str) -> Vec<String> {
    let mut all = Vec::new();
    let Ok(()) = Reading::each::<std::convert::Infallible>(text, |reading| {
        // A later reading may lack some lines of a value that has escaped line breaks.
        let is_whole = reading.original(0..reading.text.len()) == (0..text.len());
        if is_whole && !reading.text.contains("\n\0") {
            all.push(reading.text.to_string());
        }
        Ok(())
    });
    all
}

impl Notation {
    /// Returns the escapes in a text, and their characters.
    fn escapes(self, text: &str) -> impl Iterator<Item = (Range<usize>, char)> {
        let marks = match self {
            Percent => [b'%'; 2],
            Form => *b"%+",
            Backslash => [b'\\'; 2],
            Quote => [b'\''; 2],
            Entity => [b'&'; 2],
        };
        let [first, second] = marks;
        let mut from = 0;
        memchr::memchr2_iter(first, second, text.as_bytes()).filter_map(move |start| {
            let rest = text.get(start..).filter(|_| start >= from)?;
            self.read(rest).map(|(length, letter)| {
                from = start + length;
                (start..from, letter)
            })
        })
    }

    /// Returns the length and the character of the escape at the start of `text`.
    fn read(self, text: &str) -> Option<(usize, char)> {
        match self {
            Form if text.starts_with('+') => Some((1, ' ')),
            Percent | Form => utf8(text, "%"),
            Backslash => backslash(text),
            Quote => {
                let mut quotes = QUOTES.into_iter();
                Some((quotes.find(|own| text.starts_with(own))?.len(), '\''))
            }
            Entity => entity(text),
        }
    }
}

/// Returns the number of `digits` hexadecimal digits that follow `prefix`, at an offset of `text`.
fn hex(text: &str, offset: usize, prefix: &str, digits: usize) -> Option<u32> {
    let own = text.get(offset..)?.strip_prefix(prefix)?.get(..digits)?;
    own.chars()
        .try_fold(0, |sum, digit| Some(sum * 16 + digit.to_digit(16)?))
}

/// Reads a character whose bytes are each written as `prefix` and two digits.
fn utf8(text: &str, prefix: &str) -> Option<(usize, char)> {
    let width = prefix.len() + 2;
    let mut bytes = [0; 4];
    for index in 0..bytes.len() {
        *bytes.get_mut(index)? = hex(text, index * width, prefix, 2)? as u8;
        if let Ok(letter) = std::str::from_utf8(bytes.get(..=index)?) {
            return Some(((index + 1) * width, letter.chars().next()?));
        }
    }
    None
}

fn backslash(text: &str) -> Option<(usize, char)> {
    let letter = match *text.as_bytes().get(1)? {
        b'u' => {
            let units = (0..2).map_while(|index| Some(hex(text, index * 6, r"\u", 4)? as u16));
            let letter = char::decode_utf16(units).next()?.ok()?;
            return Some((6 * letter.len_utf16(), letter));
        }
        b'x' => {
            let latin = || Some((4, char::from_u32(hex(text, 0, r"\x", 2)?)?));
            return utf8(text, r"\x").or_else(latin);
        }
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        byte if byte == b' ' || byte.is_ascii_punctuation() => byte.into(),
        _ => return None,
    };
    Some((2, letter))
}

fn entity(text: &str) -> Option<(usize, char)> {
    let Some(number) = text.strip_prefix("&#") else {
        let found = ENTITIES.into_iter().find(|own| text.starts_with(own.0));
        return found.and_then(|(name, letter)| Some((name.len(), letter.chars().next()?)));
    };
    let length = number.bytes().take(8).position(|byte| byte == b';')?;
    let digits = number.get(..length)?;
    let code = match digits.strip_prefix(['x', 'X']) {
        Some(digits) => u32::from_str_radix(digits, 16),
        None => digits.parse(),
    };
    Some((length + 3, char::from_u32(code.ok()?)?))
}
