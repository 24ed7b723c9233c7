//! The protobuf wire format, without a schema. Source: protobuf.dev, "Encoding".

use bytes::Bytes;

use super::{CodecError, Place};

/// The wire type of numbers.
const VARINT: u64 = 0;
/// The wire type of doubles.
const FIXED64: u64 = 1;
/// The wire type of what has a length.
const LENGTH: u64 = 2;
/// The wire type of floats.
const FIXED32: u64 = 5;

/// A field as it stands in a message.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Record<'a> {
    pub number: u32,
    pub value: Wire<'a>,
    /// All of its bytes, with its number.
    pub raw: &'a [u8],
}

/// The value of a record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Wire<'a> {
    Varint(u64),
    Double(f64),
    Float,
    Long(&'a [u8]),
}

/// The records of a message, in order. What is no record ends them with an error.
#[derive(Clone, Debug)]
pub(crate) struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    fn read(&mut self) -> Option<Record<'a>> {
        let whole = self.rest;
        let mut rest = whole;
        let tag = varint(&mut rest)?;
        let number = u32::try_from(tag >> 3)
            .ok()
            .filter(|number| (1..1 << 29).contains(number))?;
        let value = match tag & 7 {
            VARINT => Wire::Varint(varint(&mut rest)?),
            FIXED64 => {
                let (value, after) = rest.split_first_chunk()?;
                rest = after;
                Wire::Double(f64::from_le_bytes(*value))
            }
            FIXED32 => {
                rest = rest.get(4..)?;
                Wire::Float
            }
            LENGTH => {
                let length = usize::try_from(varint(&mut rest)?).ok()?;
                let (value, after) = rest.split_at_checked(length)?;
                rest = after;
                Wire::Long(value)
            }
            // Groups are older than proto3, and nothing writes them any more.
            _ => return None,
        };
        self.rest = rest;
        let raw = whole.get(..whole.len() - rest.len())?;
        Some(Record { number, value, raw })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, ()>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let record = self.read().ok_or(());
        if record.is_err() {
            self.rest = &[];
        }
        Some(record)
    }
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for index in 0..10 {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(first & 0x7f).checked_shl(7 * index)?;
        if *first < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Writes a message. A message within it is written where it belongs, and its
/// length put before it at the end, so that nothing is written twice.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
    /// Where a length is missing, and what it is; in the order of their places.
    lengths: Vec<(usize, usize)>,
    /// Bytes that all lengths known by now will take.
    owed: usize,
}

/// A message that was begun.
#[must_use]
pub(crate) struct OpenField {
    length: usize,
    at: usize,
    owed: usize,
}

impl Writer {
    pub(crate) fn varint(&mut self, number: u32, value: u64) {
        self.tag(number, VARINT);
        push(&mut self.bytes, value);
    }

    pub(crate) fn double(&mut self, number: u32, value: f64) {
        self.tag(number, FIXED64);
        self.bytes.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn long(&mut self, number: u32, value: &[u8]) {
        self.tag(number, LENGTH);
        push(&mut self.bytes, value.len() as u64);
        self.bytes.extend_from_slice(value);
    }

    /// Records as they are.
    pub(crate) fn raw(&mut self, records: &[u8]) {
        self.bytes.extend_from_slice(records);
    }

    pub(crate) fn begin(&mut self, number: u32) -> OpenField {
        self.tag(number, LENGTH);
        let at = self.bytes.len();
        self.lengths.push((at, 0));
        OpenField {
            length: self.lengths.len() - 1,
            at,
            owed: self.owed,
        }
    }

    pub(crate) fn end(&mut self, begun: OpenField) {
        let length = self.bytes.len() - begun.at + self.owed - begun.owed;
        if let Some(owed) = self.lengths.get_mut(begun.length) {
            owed.1 = length;
        }
        self.owed += width(length as u64);
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        if self.lengths.is_empty() {
            return self.bytes;
        }
        let mut whole = Vec::with_capacity(self.bytes.len() + self.owed);
        let mut from = 0;
        for (at, length) in self.lengths {
            whole.extend_from_slice(self.bytes.get(from..at).unwrap_or_default());
            push(&mut whole, length as u64);
            from = at;
        }
        whole.extend_from_slice(self.bytes.get(from..).unwrap_or_default());
        whole
    }

    fn tag(&mut self, number: u32, kind: u64) {
        push(&mut self.bytes, u64::from(number) << 3 | kind);
    }
}

fn push(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}

/// Bytes that a number takes.
fn width(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

/// A message whose field `number`, one of text, says `text`, or nothing where that
/// is empty, whatever it said before. All else stays byte for byte. Gives what it
/// said too.
///
/// # Errors
/// When the bytes are no message, or the field is no text or there twice.
pub fn with_text(bytes: &Bytes, number: u32, text: &str) -> Result<(Bytes, String), CodecError> {
    let mut said = None;
    let mut rest = Writer::default();
    for record in Records::new(bytes) {
        let record = record.map_err(|()| no_message(&Place::TOP))?;
        if record.number != number {
            continue;
        }
        let value = match record.value {
            Wire::Long(value) => std::str::from_utf8(value).ok(),
            _ => None,
        };
        let value = value
            .ok_or_else(|| Place::TOP.broken(format!("has no valid string in field {number}")))?;
        if said.replace(value).is_some() {
            return Err(Place::TOP.broken(format!("has field {number} twice")));
        }
    }
    let said = said.unwrap_or_default();
    if said == text {
        return Ok((bytes.clone(), text.to_owned()));
    }
    if !text.is_empty() {
        rest.long(number, text.as_bytes());
    }
    for record in Records::new(bytes)
        .flatten()
        .filter(|record| record.number != number)
    {
        rest.raw(record.raw);
    }
    Ok((Bytes::from(rest.finish()), said.to_owned()))
}

/// Bytes that are no records.
pub(crate) fn no_message(at: &Place<'_>) -> CodecError {
    at.broken("is not a valid protobuf message")
}
