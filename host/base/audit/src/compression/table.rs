//! The seek table at the end of a compressed segment. Source: the Zstandard seekable format, 0.1.0.
//!
//! ```text
//! 0x184D2A5E | size u32 | for each frame: stored u32, plain u32 | frames u32 | 0u8 | 0x8F92EAB1
//! ```
//! All numbers are little-endian. The table is a skippable frame, so `zstd` ignores it.

use std::io;
use std::ops::Range;

use super::{FRAME_BYTES, invalid};
use crate::disk::{DiskFile, read_exactly};

const SKIPPABLE_MAGIC: u32 = 0x184D_2A5E;
const SEEKABLE_MAGIC: u32 = 0x8F92_EAB1;
const PREFIX_BYTES: u64 = 8;
const ENTRY_BYTES: u64 = 8;
const FOOTER_BYTES: u64 = 9;
/// Limits a segment to 512 MiB, which is more than 64 MiB with the largest header and last group.
const FRAMES_MAX: usize = 2048;
/// zstd adds far less than this to incompressible bytes.
const STORED_BYTES_MAX: u64 = FRAME_BYTES as u64 + 1024;

/// The place of one frame in the file, and of its content in the segment.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub(super) stored: Range<u64>,
    pub(super) plain: Range<u64>,
}

/// The frames of a file, in order.
#[derive(Debug, Default)]
pub(super) struct SeekTable {
    frames: Vec<Frame>,
}

impl SeekTable {
    /// Reads the table, and checks that its frames fill the rest of the file.
    pub(super) fn read(file: &dyn DiskFile) -> io::Result<Self> {
        let damaged = || invalid("the compressed file is truncated, or its seek table is damaged");
        let length = file.length()?;
        let footer = length.checked_sub(FOOTER_BYTES).ok_or_else(damaged)?;
        let footer = read_exactly(file, footer..length)?;
        if !footer.ends_with(&SEEKABLE_MAGIC.to_le_bytes()) {
            return Err(damaged());
        }
        let count = footer.first_chunk().copied().map(u32::from_le_bytes);
        let count = count.filter(|count| *count as usize <= FRAMES_MAX);
        let start = count.and_then(|count| length.checked_sub(table_bytes(count.into())));
        let start = start.ok_or_else(damaged)?;
        let bytes = read_exactly(file, start..length)?;
        let words = bytes.as_chunks::<4>().0.iter().copied();
        let words: Vec<u64> = words.map(|word| u32::from_le_bytes(word).into()).collect();
        let mut table = Self::default();
        // The prefix and the footer each take the place of one entry.
        if let [_, entries @ .., _] = words.as_chunks::<2>().0 {
            for [stored, plain] in entries {
                table.push(*stored, *plain)?;
            }
        }
        if table.stored_bytes() != start || table.encode()? != bytes {
            return Err(damaged());
        }
        Ok(table)
    }

    /// Adds a frame with these sizes.
    pub(super) fn push(&mut self, stored_bytes: u64, plain_bytes: u64) -> io::Result<()> {
        if self.frames.len() >= FRAMES_MAX
            || stored_bytes > STORED_BYTES_MAX
            || !(1..=FRAME_BYTES as u64).contains(&plain_bytes)
        {
            return Err(invalid("the seek table is outside the limits of a segment"));
        }
        let range = |start: u64, bytes| start..start.saturating_add(bytes);
        self.frames.push(Frame {
            stored: range(self.stored_bytes(), stored_bytes),
            plain: range(self.plain_bytes(), plain_bytes),
        });
        Ok(())
    }

    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let count = self.frames.len() as u64;
        let sizes = self.frames.iter().flat_map(|frame| {
            [&frame.stored, &frame.plain].map(|range| range.end.saturating_sub(range.start))
        });
        let body_bytes = table_bytes(count).saturating_sub(PREFIX_BYTES);
        let mut bytes = SKIPPABLE_MAGIC.to_le_bytes().to_vec();
        for number in [body_bytes].into_iter().chain(sizes).chain([count]) {
            let word = u32::try_from(number).map_err(io::Error::other)?;
            bytes.extend(word.to_le_bytes());
        }
        // No checksums: each record has its own.
        bytes.push(0);
        bytes.extend(SEEKABLE_MAGIC.to_le_bytes());
        Ok(bytes)
    }

    /// The frame with the segment's byte `offset`; `None` beyond its end.
    pub(super) fn frame_at(&self, offset: u64) -> Option<&Frame> {
        let frames = &self.frames;
        frames.get(frames.partition_point(|frame| frame.plain.end <= offset))
    }

    pub(super) fn plain_bytes(&self) -> u64 {
        self.frames.last().map_or(0, |frame| frame.plain.end)
    }

    fn stored_bytes(&self) -> u64 {
        self.frames.last().map_or(0, |frame| frame.stored.end)
    }
}

fn table_bytes(frames: u64) -> u64 {
    let entries = frames.saturating_mul(ENTRY_BYTES);
    entries.saturating_add(PREFIX_BYTES + FOOTER_BYTES)
}
