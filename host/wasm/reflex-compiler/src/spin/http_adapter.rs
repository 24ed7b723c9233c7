//! Unpacks the prebuilt HTTP adapter components (`xtask/src/faces.rs`). One file holds an
//! adapter for each world and number of reflexes, and stores their shared module once.

use std::io::Read as _;

use flate2::read::ZlibDecoder;

use super::{Face, REFLEXES_MAX};

/// Maximum decompressed size in bytes. The actual size is about 3 MB.
const BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The start of every component: the magic number, and a version that differs from a module's.
const PREAMBLE: &[u8] = b"\0asm\x0d\0\x01\0";

/// Returns the adapter for the reflexes of `face`, or `None` if there is no such
/// adapter or the file is corrupt.
pub(super) fn of(adapters: &[u8], face: &Face<'_>) -> Option<Vec<u8>> {
    let mut pieces = Vec::new();
    let mut file = ZlibDecoder::new(adapters).take(BYTES_MAX);
    file.read_to_end(&mut pieces).ok()?;
    let (module, mut rest) = piece(&pieces)?;
    for _ in 1..face.world.place * REFLEXES_MAX + face.reflexes.len() {
        (_, rest) = piece(rest)?;
        (_, rest) = piece(rest)?;
    }
    let (before, rest) = piece(rest)?;
    let (after, _) = piece(rest)?;
    before
        .starts_with(PREAMBLE)
        .then(|| [before, module, after].concat())
}

/// Splits a length-prefixed piece from the bytes that follow it.
fn piece(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let length = u32::from_le_bytes(*length);
    rest.split_at_checked(usize::try_from(length).ok()?)
}
