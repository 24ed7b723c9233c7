//! The protobuf wire format, without a schema. Source: protobuf.dev, "Encoding".

use bytes::Bytes;

use super::{CodecError, FieldPath};

/// The wire type of numbers.
const VARINT: u64 = 0;
/// The wire type of doubles.
const FIXED64: u64 = 1;
/// The wire type of length-delimited values.
const LENGTH: u64 = 2;
/// The wire type of floats.
const FIXED32: u64 = 5;

/// One encoded field of a message.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Record<'a> {
    pub number: u32,
    pub value: Wire<'a>,
    /// The encoded bytes, including the tag.
    pub raw: &'a [u8],
}

/// The value of a record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Wire<'a> {
    Varint(u64),
    Double(f64),
    Float,
    Delimited(&'a [u8]),
}

/// Iterates over the records of a message. Stops after the first error.
#[derive(Clone, Debug)]
pub(crate) struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    fn read(&mut self) -> Option<Record<'a>> {
        let message = self.rest;
        let mut rest = message;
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
                Wire::Delimited(value)
            }
            // Groups are not part of proto3.
            _ => return None,
        };
        self.rest = rest;
        let raw = message.get(..message.len() - rest.len())?;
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

/// Writes a message. Nested messages are written in place, and `finish` inserts their length
/// prefixes, so that the bytes are copied only once.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
    /// The offset and value of each length prefix to insert, in order of offset.
    lengths: Vec<(usize, usize)>,
    /// The total size of the prefixes of all closed messages.
    prefix_bytes: usize,
}

/// A nested message that has been opened but not closed.
#[must_use]
pub(crate) struct OpenField {
    length: usize,
    at: usize,
    prefix_bytes: usize,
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

    pub(crate) fn delimited(&mut self, number: u32, value: &[u8]) {
        self.tag(number, LENGTH);
        push(&mut self.bytes, value.len() as u64);
        self.bytes.extend_from_slice(value);
    }

    /// Appends records that are already encoded.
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
            prefix_bytes: self.prefix_bytes,
        }
    }

    pub(crate) fn end(&mut self, open: OpenField) {
        let length = self.bytes.len() - open.at + self.prefix_bytes - open.prefix_bytes;
        if let Some(prefix_bytes) = self.lengths.get_mut(open.length) {
            prefix_bytes.1 = length;
        }
        self.prefix_bytes += width(length as u64);
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        if self.lengths.is_empty() {
            return self.bytes;
        }
        let mut message = Vec::with_capacity(self.bytes.len() + self.prefix_bytes);
        let mut from = 0;
        for (at, length) in self.lengths {
            message.extend_from_slice(self.bytes.get(from..at).unwrap_or_default());
            push(&mut message, length as u64);
            from = at;
        }
        message.extend_from_slice(self.bytes.get(from..).unwrap_or_default());
        message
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

/// Returns the encoded size of a varint.
fn width(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

/// Sets the string field `number` to `text`, or removes it if `text` is empty. All other fields keep
/// their bytes. Also returns the previous value.
///
/// # Errors
/// The message is malformed, or the field is duplicated or not a string.
pub fn with_text(bytes: &Bytes, number: u32, text: &str) -> Result<(Bytes, String), CodecError> {
    let mut previous = None;
    let mut rest = Writer::default();
    for record in Records::new(bytes) {
        let record = record.map_err(|()| malformed(&FieldPath::TOP))?;
        if record.number != number {
            continue;
        }
        let value = match record.value {
            Wire::Delimited(value) => std::str::from_utf8(value).ok(),
            _ => None,
        };
        let value = value.ok_or_else(|| {
            FieldPath::TOP.error(format!("has no valid string in field {number}"))
        })?;
        if previous.replace(value).is_some() {
            return Err(FieldPath::TOP.error(format!("has field {number} twice")));
        }
    }
    let previous = previous.unwrap_or_default();
    if previous == text {
        return Ok((bytes.clone(), text.to_owned()));
    }
    if !text.is_empty() {
        rest.delimited(number, text.as_bytes());
    }
    for record in Records::new(bytes)
        .flatten()
        .filter(|record| record.number != number)
    {
        rest.raw(record.raw);
    }
    Ok((Bytes::from(rest.finish()), previous.to_owned()))
}

/// Returns the error for bytes that are not a protobuf message.
pub(crate) fn malformed(at: &FieldPath<'_>) -> CodecError {
    at.error("is not a valid protobuf message")
}
