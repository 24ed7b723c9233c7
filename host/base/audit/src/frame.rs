//! The framing of a segment file: each frame has a length, a checksum and a body.
//!
//! ```text
//! record   length u32 | crc32c u32 | payload (length bytes of JSON)
//! marker   0x80000018 | crc32c u32 | segment u64 | offset u64 | first u64
//! header   0x4… length | crc32c u32 | JSON
//! ```
//! All numbers are little-endian; the checksum covers the length word and the
//! body. Each group of records that was written at once begins with a marker,
//! which names its own segment and offset and the index of its first record.
//!
//! INVARIANT: a group is written only after everything before it in its
//! segment is durable. So a marker at offset `n` proves that the bytes below
//! `n` had reached the disk, and that damage there is no torn write.

use crate::error::Error;
use crate::record::{RECORD_BYTES_MAX, Record};

/// Bytes before the body: length and checksum.
pub const PREFIX_BYTES: usize = 8;
/// Bytes of a marker with its prefix.
pub const MARKER_BYTES: usize = PREFIX_BYTES + MARKER_BODY;
/// The longest body of a header: room for a million open intents.
pub const HEADER_BYTES_MAX: usize = 256 * 1024 * 1024;

const MARKER_BODY: usize = 24;
const MARKER_WORD: u32 = 0x8000_0018;
const HEADER_FLAG: u32 = 0x4000_0000;

/// The beginning of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Number of the segment that contains it.
    pub segment: u64,
    /// Its byte offset in the segment.
    pub offset: u64,
    /// Index of the record after it.
    pub first: u64,
}

/// The result of decoding one frame.
#[derive(Debug, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// A record's payload. The frame is `PREFIX_BYTES` longer.
    Record(&'a [u8]),
    /// The beginning of a group.
    Marker(Marker),
    /// A header's JSON. The frame is `PREFIX_BYTES` longer.
    Header(&'a [u8]),
    /// The frame is incomplete, and needs at least this many bytes in total.
    Incomplete(usize),
    /// The frame is invalid, for this reason.
    Bad(&'static str),
}

/// Reads the frame at the beginning of `bytes`.
#[must_use]
pub fn decode(bytes: &[u8]) -> Decoded<'_> {
    let Some((&word_bytes, rest)) = bytes.split_first_chunk::<4>() else {
        return Decoded::Incomplete(PREFIX_BYTES);
    };
    let Some((&crc, rest)) = rest.split_first_chunk::<4>() else {
        return Decoded::Incomplete(PREFIX_BYTES);
    };
    let word = u32::from_le_bytes(word_bytes);
    let header = word != MARKER_WORD && word & HEADER_FLAG != 0;
    let length = match word {
        MARKER_WORD => MARKER_BODY,
        _ => usize::try_from(word & !HEADER_FLAG).unwrap_or(usize::MAX),
    };
    let limit = if header {
        HEADER_BYTES_MAX
    } else {
        RECORD_BYTES_MAX
    };
    if length == 0 || length > limit {
        return Decoded::Bad("invalid frame length");
    }
    let Some(body) = rest.get(..length) else {
        return Decoded::Incomplete(PREFIX_BYTES.saturating_add(length));
    };
    if checksum(word_bytes, body) != u32::from_le_bytes(crc) {
        return Decoded::Bad("checksum mismatch");
    }
    if header {
        return Decoded::Header(body);
    }
    if word != MARKER_WORD {
        return Decoded::Record(body);
    }
    let mut numbers = body
        .as_chunks::<8>()
        .0
        .iter()
        .copied()
        .map(u64::from_le_bytes);
    match (numbers.next(), numbers.next(), numbers.next()) {
        (Some(segment), Some(offset), Some(first)) => Decoded::Marker(Marker {
            segment,
            offset,
            first,
        }),
        _ => Decoded::Bad("truncated group marker"),
    }
}

/// Appends a record's frame. The payload is 1 to [`RECORD_BYTES_MAX`] bytes.
pub fn encode_record(payload: &[u8], bytes: &mut Vec<u8>) {
    encode(length_word(payload), payload, bytes);
}

/// Replaces the content of `bytes` with a record's frame. The JSON is written in place.
pub(crate) fn encode_in_place(record: &Record, bytes: &mut Vec<u8>) -> Result<(), Error> {
    bytes.clear();
    bytes.resize(PREFIX_BYTES, 0);
    record.encode(bytes)?;
    write_prefix(length_word(bytes.split_at(PREFIX_BYTES).1), bytes);
    Ok(())
}

/// Appends a header's frame. The JSON is 1 to [`HEADER_BYTES_MAX`] bytes.
pub fn encode_header(json: &[u8], bytes: &mut Vec<u8>) {
    encode(length_word(json) | HEADER_FLAG, json, bytes);
}

/// A group's marker as bytes.
#[must_use]
pub fn marker_bytes(marker: Marker) -> [u8; MARKER_BYTES] {
    let mut bytes = [0; MARKER_BYTES];
    let (_, body) = bytes.split_at_mut(PREFIX_BYTES);
    let numbers = [marker.segment, marker.offset, marker.first].map(u64::to_le_bytes);
    body.copy_from_slice(numbers.as_flattened());
    write_prefix(MARKER_WORD, &mut bytes);
    bytes
}

/// Returns the position in `bytes` of the first valid marker whose stated location is its actual
/// one. `bytes` starts at `offset` in `segment`.
///
/// Record content cannot forge a marker: JSON has no bytes below 0x20 except white space, and a
/// marker states its own location.
#[must_use]
pub fn find_marker(bytes: &[u8], segment: u64, offset: u64) -> Option<usize> {
    let word = MARKER_WORD.to_le_bytes();
    let mut from = 0;
    while let Some(rest) = bytes.get(from..) {
        let found = rest.windows(word.len()).position(|four| four == word)?;
        let at = from.saturating_add(found);
        if let Decoded::Marker(marker) = decode(bytes.get(at..).unwrap_or_default())
            && marker.segment == segment
            && Some(marker.offset) == offset.checked_add(at as u64)
        {
            return Some(at);
        }
        from = at.saturating_add(1);
    }
    None
}

fn length_word(body: &[u8]) -> u32 {
    // Both size limits are far below 2^30, and callers enforce them.
    u32::try_from(body.len()).unwrap_or(u32::MAX >> 2)
}

fn encode(word: u32, body: &[u8], bytes: &mut Vec<u8>) {
    let word = word.to_le_bytes();
    bytes.extend_from_slice(&word);
    bytes.extend_from_slice(&checksum(word, body).to_le_bytes());
    bytes.extend_from_slice(body);
}

/// Writes the prefix of a frame whose body is in place.
fn write_prefix(word: u32, frame: &mut [u8]) {
    let word = word.to_le_bytes();
    let (first, rest) = frame.split_at_mut(word.len());
    first.copy_from_slice(&word);
    // A copy of the word stands in the checksum's place, so that one pass covers word and body.
    rest.split_at_mut(word.len()).0.copy_from_slice(&word);
    let checksum = crc32c::crc32c(rest).to_le_bytes();
    rest.split_at_mut(word.len()).0.copy_from_slice(&checksum);
}

fn checksum(word: [u8; 4], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&word), body)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MARKER: Marker = Marker {
        segment: 3,
        offset: 7,
        first: 9,
    };

    #[test]
    fn frames_round_trip() {
        let mut bytes = Vec::new();
        encode_record(b"{}", &mut bytes);
        assert_eq!(decode(&bytes), Decoded::Record(b"{}"));
        let mut bytes = Vec::new();
        encode_header(b"{\"a\":1}", &mut bytes);
        assert_eq!(decode(&bytes), Decoded::Header(b"{\"a\":1}"));
        assert_eq!(marker_bytes(MARKER).len(), MARKER_BYTES);
        assert_eq!(decode(&marker_bytes(MARKER)), Decoded::Marker(MARKER));
    }

    #[test]
    fn a_frame_encoded_in_place_equals_a_copied_one() {
        let json = br#"{"intent":{"event":"evt-1","timestamp_ms":1,"svid":"s","action":"a","target":"t"}}"#;
        let mut in_place = b"an earlier frame".to_vec();
        let mut copied = Vec::new();
        encode_in_place(&Record::decode(json).unwrap(), &mut in_place).unwrap();
        encode_record(json, &mut copied);
        assert_eq!(in_place, copied);
    }

    #[test]
    fn a_marker_is_valid_only_at_its_stated_location() {
        let bytes = [b"\x18garbage\x18\x00".as_slice(), &marker_bytes(MARKER)].concat();
        assert_eq!(find_marker(&bytes, 3, 0), None);
        let relocated = Marker {
            offset: 110,
            ..MARKER
        };
        let bytes = [b"\x18garbage\x18\x00".as_slice(), &marker_bytes(relocated)].concat();
        assert_eq!(find_marker(&bytes, 3, 100), Some(10));
        assert_eq!(find_marker(&bytes, 4, 100), None);
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_decoder_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            match decode(&bytes) {
                Decoded::Record(body) | Decoded::Header(body) => prop_assert!(body.len() + PREFIX_BYTES <= bytes.len()),
                Decoded::Incomplete(needed) => prop_assert!(needed > bytes.len()),
                Decoded::Marker(_) | Decoded::Bad(_) => {}
            }
            let _ = find_marker(&bytes, 0, 0);
        }

        #[test]
        fn every_flipped_bit_is_detected(payload in proptest::collection::vec(any::<u8>(), 1..64), bit in any::<prop::sample::Index>()) {
            let mut bytes = Vec::new();
            encode_record(&payload, &mut bytes);
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(matches!(decode(&bytes), Decoded::Bad(_) | Decoded::Incomplete(_)));
        }

        #[test]
        fn every_prefix_is_incomplete(payload in proptest::collection::vec(any::<u8>(), 1..64), cut in any::<prop::sample::Index>()) {
            let mut bytes = Vec::new();
            encode_record(&payload, &mut bytes);
            bytes.truncate(cut.index(bytes.len()));
            prop_assert!(matches!(decode(&bytes), Decoded::Incomplete(_)));
        }
    }
}
