//! Segment file names and headers. A segment holds consecutive records and has two derived
//! files. Its header summarizes all earlier segments, so opening the log reads only the last
//! one.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::disk::{DiskFile, read_up_to};
use crate::frame::{self, Decoded};
use crate::merkle::{Tree, from_hex, to_hex};

const TEMPORARY_SUFFIX: &str = ".new";

/// The kinds of file that make up a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The records, which are the source of truth.
    Log,
    /// The leaf hash of each record, 32 bytes each.
    Leaves,
    /// The heads signed while the segment was the last, one after another.
    Heads,
}

impl Part {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Log, Self::Leaves, Self::Heads];

    fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::Leaves => ".leaves",
            Self::Heads => ".heads",
        }
    }
}

/// The name of a segment's file. Numbers grow, and none is used twice.
#[must_use]
pub fn file_name(number: u64, part: Part) -> String {
    format!("{number:020}{}", part.suffix())
}

/// The name under which the replacement of a segment's records is written.
pub(crate) fn temporary_name(number: u64) -> String {
    format!("{}{TEMPORARY_SUFFIX}", file_name(number, Part::Log))
}

/// Whether `name` is a [`temporary_name`].
pub(crate) fn is_temporary(name: &str) -> bool {
    let segment = name.strip_suffix(TEMPORARY_SUFFIX);
    segment.and_then(parse_name).is_some()
}

/// Parses a segment file's name into its number and part. Returns `None` for other names.
#[must_use]
pub fn parse_name(name: &str) -> Option<(u64, Part)> {
    Part::ALL.into_iter().find_map(|part| {
        let digits = name.strip_suffix(part.suffix())?;
        let plain = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
        Some((plain.then(|| digits.parse().ok())??, part))
    })
}

/// The first frame of a segment. It is derived from the earlier records, and `verify` checks it
/// against them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// The segment's number, as in its name.
    pub segment: u64,
    /// Index of its first record: the number of records before it.
    pub first: u64,
    /// The previous segment and its valid length. `None` in the first segment.
    ///
    /// INVARIANT: once a segment has a successor nothing is written to it, and
    /// any bytes beyond `bytes` were never acknowledged.
    pub follows: Option<PreviousSegment>,
    /// The Merkle tree over the records before it: its full subtrees' roots in
    /// hex, largest first.
    pub peaks: Vec<String>,
    /// Intents before it that had no outcome yet, by index.
    pub open: Vec<OpenIntent>,
}

/// A reference to the previous segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreviousSegment {
    /// Its number.
    pub segment: u64,
    /// Its durable length when it was sealed.
    pub bytes: u64,
}

/// An intent without outcome.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenIntent {
    /// Its index.
    pub index: u64,
    /// The record as it was written.
    pub record: Box<RawValue>,
}

/// Why a header cannot be read.
#[derive(Debug)]
pub enum HeaderFault {
    /// An I/O error.
    Disk(std::io::Error),
    /// The bytes are not a valid header.
    Bad(String),
}

impl Header {
    /// The tree over the records before the segment.
    #[must_use]
    pub fn tree(&self) -> Option<Tree> {
        let peaks = self.peaks.iter().map(|hex| from_hex(hex));
        Tree::from_peaks(self.first, peaks.collect::<Option<_>>()?)
    }

    /// Returns the peaks of `tree` in hex, as a header stores them.
    #[must_use]
    pub fn peaks_of(tree: &Tree) -> Vec<String> {
        tree.peaks().iter().map(|peak| to_hex(peak)).collect()
    }

    /// The header's frame.
    ///
    /// # Errors
    /// If it is longer than a frame may be, or cannot be written as JSON.
    pub fn encode(&self) -> std::io::Result<Vec<u8>> {
        let json = serde_json::to_vec(self)?;
        if json.len() > frame::HEADER_BYTES_MAX {
            return Err(std::io::Error::other("too many open intents"));
        }
        let mut bytes = Vec::with_capacity(json.len().saturating_add(frame::PREFIX_BYTES));
        frame::encode_header(&json, &mut bytes);
        Ok(bytes)
    }

    /// Reads the header of segment `number`, and returns it with its size in bytes.
    pub fn read(file: &dyn DiskFile, number: u64) -> Result<(Self, u64), HeaderFault> {
        let bad = |why: &str| Err(HeaderFault::Bad(why.to_owned()));
        // Read nothing beyond the header, which has its own frame in a compressed segment.
        let read = |count| read_up_to(file, 0, count).map_err(HeaderFault::Disk);
        let mut bytes = read(frame::PREFIX_BYTES)?;
        if let Decoded::Incomplete(needed) = frame::decode(&bytes) {
            bytes = read(needed)?;
        }
        let json = match frame::decode(&bytes) {
            Decoded::Header(json) => json,
            Decoded::Bad(why) => return bad(&format!("cannot read the segment header: {why}")),
            Decoded::Incomplete(_) => return bad("truncated segment header"),
            Decoded::Record(_) | Decoded::Marker(_) => return bad("missing segment header"),
        };
        let header: Self = serde_json::from_slice(json).map_err(|error| {
            HeaderFault::Bad(format!("cannot read the segment header: {error}"))
        })?;
        if header.segment != number {
            return bad("the header belongs to another segment");
        }
        if header.tree().is_none() {
            return bad("invalid Merkle tree in the segment header");
        }
        let start = json.len().saturating_add(frame::PREFIX_BYTES);
        Ok((header, start as u64))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::Disk;
    use crate::simulation::SimDisk;

    /// Reads the header of segment 1 from a file with this content.
    fn read_from(content: &[u8]) -> Result<Header, HeaderFault> {
        let mut file = SimDisk::new(1).create("a").unwrap();
        file.append(content).unwrap();
        Header::read(&*file, 1).map(|(header, _)| header)
    }

    #[test]
    fn segment_names_round_trip_and_others_are_rejected() {
        for part in Part::ALL {
            assert_eq!(parse_name(&file_name(12, part)), Some((12, part)));
        }
        for name in [
            "lock",
            "vkey",
            "12.log",
            "+0000000000000000012.log",
            "00000000000000000012.txt",
        ] {
            assert_eq!(parse_name(name), None);
        }
    }

    proptest! {
        #[test]
        fn no_name_makes_the_parser_panic(name in "\\PC{0,30}", digits in "[0-9]{20}") {
            let _ = parse_name(&name);
            let _ = parse_name(&format!("{digits}.log"));
        }

        #[test]
        fn a_mutated_header_is_rejected_or_consistent(at: prop::sample::Index, byte in 0x20_u8..0x7f) {
            let valid = format!(
                r#"{{"segment":1,"first":1,"follows":{{"segment":0,"bytes":9}},"peaks":["{}"],"open":[]}}"#,
                to_hex(&[7; 32]),
            );
            let read = |json: &[u8]| {
                let mut framed = Vec::new();
                frame::encode_header(json, &mut framed);
                read_from(&framed)
            };
            prop_assert!(read(valid.as_bytes()).is_ok());
            let mut json = valid.into_bytes();
            *at.get_mut(&mut json) = byte;
            match read(&json) {
                Ok(header) => prop_assert!(header.segment == 1 && header.tree().is_some()),
                Err(fault) => prop_assert!(matches!(fault, HeaderFault::Bad(_))),
            }
        }

        #[test]
        fn unframed_bytes_are_no_header(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            prop_assert!(matches!(read_from(&bytes), Err(HeaderFault::Bad(_))));
        }
    }
}
