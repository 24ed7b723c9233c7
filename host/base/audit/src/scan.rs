//! Scans a segment's frames in chunks, checking each checksum and each marker's position.

use std::io;

use crate::disk::DiskFile;
use crate::frame::{self, Decoded, MARKER_BYTES, PREFIX_BYTES};

/// Bytes per read: large enough that the system call is negligible compared with hashing.
const CHUNK_BYTES: usize = 256 * 1024;

/// The next item in a segment.
#[derive(Debug)]
pub(crate) enum ScanItem<'a> {
    /// A record.
    Record {
        index: u64,
        offset: u64,
        payload: &'a [u8],
    },
    /// The end of the scanned range.
    End,
    /// An invalid frame.
    Bad(Bad),
}

/// The location and description of an invalid frame.
#[derive(Debug)]
pub(crate) struct Bad {
    /// Index that its record would have.
    pub(crate) index: u64,
    pub(crate) offset: u64,
    pub(crate) why: String,
    /// Whether a torn write could explain it.
    pub(crate) may_be_torn: bool,
    /// The frame's first bytes, from which the event name may be recovered.
    pub(crate) bytes: Vec<u8>,
}

/// A cursor over one segment's frames.
pub(crate) struct Scan<'a> {
    file: Box<dyn DiskFile + 'a>,
    segment: u64,
    /// Index of the next record.
    index: u64,
    /// The end offset; `None` for the end of the file.
    end: Option<u64>,
    /// `buffer[at..]` holds the unconsumed bytes, which start at file offset `offset`.
    buffer: Vec<u8>,
    at: usize,
    offset: u64,
    chunk: Vec<u8>,
}

impl<'a> Scan<'a> {
    /// Scans from byte `start`, the offset of record `first` or its marker, to byte `end` or the
    /// end of the file.
    pub(crate) fn new(
        file: Box<dyn DiskFile + 'a>,
        segment: u64,
        first: u64,
        start: u64,
        end: Option<u64>,
    ) -> Self {
        let range_bytes = end.and_then(|end| usize::try_from(end.saturating_sub(start)).ok());
        let chunk_bytes = range_bytes.unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        Self {
            file,
            segment,
            index: first,
            end,
            buffer: Vec::new(),
            at: 0,
            offset: start,
            chunk: vec![0; chunk_bytes],
        }
    }

    /// Index of the next record.
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Byte offset of the next frame.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) fn file(&self) -> &dyn DiskFile {
        &*self.file
    }

    /// Returns the next record, an invalid frame or the end. Markers are checked and skipped.
    pub(crate) fn next(&mut self) -> io::Result<ScanItem<'_>> {
        loop {
            let ahead = self.buffer.get(self.at..).unwrap_or_default();
            match frame::decode(ahead) {
                Decoded::Incomplete(needed) => {
                    if self.fill(needed)? {
                        continue;
                    }
                    let left = self.buffer.get(self.at..).unwrap_or_default();
                    if left.is_empty() {
                        return Ok(ScanItem::End);
                    }
                    return Ok(self.bad("truncated frame", true));
                }
                Decoded::Marker(marker) => {
                    let actual = (self.segment, self.offset, self.index);
                    let stated = (marker.segment, marker.offset, marker.first);
                    if actual != stated {
                        let why = format!(
                            "the group at segment {}, byte {}, record {} was written at segment \
                             {}, byte {}, record {}",
                            actual.0, actual.1, actual.2, stated.0, stated.1, stated.2
                        );
                        return Ok(self.bad(&why, false));
                    }
                    self.advance(MARKER_BYTES);
                }
                Decoded::Header(_) => {
                    return Ok(self.bad("unexpected segment header among records", false));
                }
                Decoded::Bad(why) => return Ok(self.bad(why, true)),
                Decoded::Record(payload) => {
                    let length = payload.len();
                    let index = self.index;
                    let offset = self.offset;
                    let from = self.at.saturating_add(PREFIX_BYTES);
                    self.advance(PREFIX_BYTES.saturating_add(length));
                    self.index = self.index.saturating_add(1);
                    let payload = self.buffer.get(from..self.at).unwrap_or_default();
                    return Ok(ScanItem::Record {
                        index,
                        offset,
                        payload,
                    });
                }
            }
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.at = self.at.saturating_add(bytes);
        self.offset = self.offset.saturating_add(bytes as u64);
    }

    fn bad(&self, why: &str, may_be_torn: bool) -> ScanItem<'static> {
        let bytes = self.buffer.get(self.at..).unwrap_or_default();
        ScanItem::Bad(Bad {
            index: self.index,
            offset: self.offset,
            why: why.to_owned(),
            may_be_torn,
            bytes: bytes.iter().take(1024).copied().collect(),
        })
    }

    /// Reads until `needed` bytes are buffered. Returns `false` if the range ends first.
    fn fill(&mut self, needed: usize) -> io::Result<bool> {
        self.buffer.drain(..self.at.min(self.buffer.len()));
        self.at = 0;
        while self.buffer.len() < needed {
            let filled = self.buffer.len();
            let from = self.offset.saturating_add(filled as u64);
            let left = self.end.map_or(u64::MAX, |end| end.saturating_sub(from));
            let left = usize::try_from(left).unwrap_or(usize::MAX);
            let room = self.chunk.len().min(left);
            let room = self.chunk.get_mut(..room).unwrap_or_default();
            let read = if room.is_empty() {
                0
            } else {
                self.file.read(from, room)?
            };
            self.buffer
                .extend_from_slice(room.get(..read).unwrap_or_default());
            if read == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the offset of the first valid marker of `segment` at or after byte `from`.
pub(crate) fn later_marker(
    file: &dyn DiskFile,
    segment: u64,
    from: u64,
) -> io::Result<Option<u64>> {
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut overlap = 0;
    let mut base = from;
    loop {
        let space = buffer.get_mut(overlap..).unwrap_or_default();
        let read = file.read(base.saturating_add(overlap as u64), space)?;
        if read == 0 {
            return Ok(None);
        }
        let filled = overlap.saturating_add(read);
        let bytes = buffer.get(..filled).unwrap_or_default();
        if let Some(at) = frame::find_marker(bytes, segment, base) {
            return Ok(Some(base.saturating_add(at as u64)));
        }
        // A marker may lie across two chunks.
        overlap = filled.min(MARKER_BYTES.saturating_sub(1));
        let cut = filled.saturating_sub(overlap);
        buffer.copy_within(cut..filled, 0);
        base = base.saturating_add(cut as u64);
    }
}
