//! Compresses finished segments, in the Zstandard seekable format.
//!
//! A compressed segment keeps its name, so one atomic rename replaces the plain file and no crash
//! leaves both or neither. Its first bytes tell the two forms apart.
//!
//! INVARIANT: a compressed segment decompresses to exactly the file that it replaced. So offsets,
//! bookmarks and uploaded copies stay valid.

mod file;
mod table;

use std::io::{self, ErrorKind};

use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::disk::{Disk, DiskFile, read_exactly, read_up_to};
use crate::segment::{Part, file_name, temporary_name};
pub use file::SegmentFile;
use table::SeekTable;

/// The first bytes of a zstd frame. As the length word of a segment header, they exceed the limit.
const MAGIC: [u8; 4] = 0xFD2F_B528_u32.to_le_bytes();
/// The plain bytes of a frame, which is the unit of seeking. Four times as many save only 2 %.
const FRAME_BYTES: usize = 256 * 1024;
/// Higher levels are slower, and gain nothing on records.
const LEVEL: i32 = 1;
/// Compressed bytes between two syncs. A database stores them as one row, and commits no group
/// meanwhile.
const SYNC_BYTES: usize = 128 * 1024;

/// The sizes of a segment's file before and after its compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compressed {
    /// The size before.
    pub plain_bytes: u64,
    /// The size after.
    pub stored_bytes: u64,
}

/// Whether a segment's file, as it is stored, is compressed.
pub(crate) fn is_compressed(file: &dyn DiskFile) -> io::Result<bool> {
    Ok(read_up_to(file, 0, MAGIC.len())? == MAGIC)
}

/// A segment to compress.
#[derive(Clone, Copy)]
pub(crate) struct Finished {
    pub(crate) number: u64,
    /// The length of its header, after which the records start.
    pub(crate) header_bytes: u64,
}

/// Replaces a finished segment with its compressed form, unless it is compressed or has no records.
/// Before each write, `may_write` gets the size that the new file will have, and can refuse it.
pub(crate) fn compress(
    disk: &dyn Disk,
    segment: Finished,
    may_write: impl Fn(u64) -> io::Result<()>,
) -> io::Result<Option<Compressed>> {
    let name = file_name(segment.number, Part::Log);
    let plain = disk.open(&name)?;
    if plain.length()? <= segment.header_bytes || is_compressed(&*plain)? {
        return Ok(None);
    }
    let temporary = temporary_name(segment.number);
    // Remove any leftover file, since `create` fails if one exists.
    let _ = disk.remove(&temporary);
    let replaced = disk.create(&temporary).and_then(|mut stored| {
        let sizes = write(&*plain, segment.header_bytes, &mut *stored, may_write)?;
        disk.rename(&temporary, &name)?;
        disk.sync_dir().map(|()| Some(sizes))
    });
    if replaced.is_err() {
        // If this fails too, the next attempt or the next start removes the file.
        let _ = disk.remove(&temporary);
    }
    replaced
}

/// Writes the frames and their table durably. The segment header gets a frame of its own, since
/// opening the log reads every header.
fn write(
    plain: &dyn DiskFile,
    header_bytes: u64,
    stored: &mut dyn DiskFile,
    may_write: impl Fn(u64) -> io::Result<()>,
) -> io::Result<Compressed> {
    let plain_bytes = plain.length()?;
    let mut table = SeekTable::default();
    let mut pending = Vec::new();
    let mut stored_bytes = 0_u64;
    loop {
        let start = table.plain_bytes();
        let end = if start < header_bytes {
            header_bytes
        } else {
            plain_bytes
        };
        let end = end.min(start.saturating_add(FRAME_BYTES as u64));
        let frame = encode(&read_exactly(plain, start..end)?)?;
        table.push(frame.len() as u64, end.saturating_sub(start))?;
        pending.extend(frame);
        let is_last = end >= plain_bytes;
        if is_last {
            pending.extend(table.encode()?);
        }
        if is_last || pending.len() >= SYNC_BYTES {
            stored_bytes = stored_bytes.saturating_add(pending.len() as u64);
            may_write(stored_bytes)?;
            stored.append(&pending)?;
            stored.sync()?;
            pending.clear();
        }
        if is_last {
            return Ok(Compressed {
                plain_bytes,
                stored_bytes,
            });
        }
    }
}

/// Compresses one frame, and checks it with the decoder, which is another implementation. The frame
/// becomes the only copy of its records.
fn encode(plain: &[u8]) -> io::Result<Vec<u8>> {
    // Each record has a checksum. Another one, which only `zstd` checked, could fail unnoticed.
    let options = zrip_encode::strategy::Options::default().content_checksum(false);
    let frame = zrip_encode::compress_opts(plain, LEVEL, &options).map_err(io::Error::other)?;
    if decode(&mut frame.as_slice())? != plain {
        return Err(io::Error::other("a frame does not decompress to its input"));
    }
    Ok(frame)
}

/// Decompresses the frame at the start of `stored`, and advances past it. Fails for a frame of more
/// than [`FRAME_BYTES`], whatever its header claims.
fn decode(stored: &mut &[u8]) -> io::Result<Vec<u8>> {
    let mut decoder = FrameDecoder::new();
    decoder.set_max_window_size(FRAME_BYTES as u64);
    decoder.init(&mut *stored).map_err(invalid)?;
    let limit = BlockDecodingStrategy::UptoBytes(FRAME_BYTES.saturating_add(1));
    let is_whole = decoder.decode_blocks(stored, limit);
    let plain = is_whole.map_err(invalid)?.then(|| decoder.collect());
    let plain = plain.flatten().filter(|plain| plain.len() <= FRAME_BYTES);
    plain.ok_or_else(|| invalid(format!("it expands to more than {FRAME_BYTES} bytes")))
}

/// An error that `Failure::is_altered` reports as damage.
fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}
