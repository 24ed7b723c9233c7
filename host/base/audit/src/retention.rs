//! Expires the oldest records, in whole segments. Headers, leaf hashes and heads stay, so proofs
//! for the rest still hold. A signed note records where the trail now begins. Without it, anyone
//! with write access to the folder could disguise a deletion as expiry.

use std::io::ErrorKind;

use crate::disk::{Disk, read_all, write_atomically};
use crate::error::{Error, Failure};
use crate::event::read_timestamp;
use crate::keyring::{self, Keyring};
use crate::note::{NoteSigner, split_first};
use crate::segment::{Part, file_name};

/// The note's file, in the trail's folder.
pub const FILE: &str = "retention";
/// The note's first line. It cannot be mistaken for a checkpoint, whose origin has no spaces.
const PURPOSE: &str = "kgents retention v1\n";

/// A segment's number and record range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The number in its files' names.
    pub number: u64,
    /// The index of its first record.
    pub first: u64,
    /// The index after its last record; `None` for the active segment.
    pub end: Option<u64>,
}

/// The index of the first record that has not expired. With `keys`, the note is verified.
///
/// # Errors
/// When the note is unreadable or invalid.
pub fn first_kept(disk: &dyn Disk, keys: Option<&Keyring>) -> Result<u64, Error> {
    let note = match disk.open(FILE).and_then(|file| read_all(&*file, 0)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(0),
        read => read.map_err(|error| Failure::new("read", FILE, error))?,
    };
    let text = std::str::from_utf8(&note).ok();
    let index = text.and_then(|text| text.strip_prefix(PURPOSE)?.lines().next()?.parse().ok());
    // The last rotation vouches for the note of a retired key.
    let is_signed = |keys: &Keyring, index: u64| {
        let is_earlier = keys.rotations.last().is_some_and(|it| index <= it.expired);
        is_earlier || keys.current.open(&note).is_ok()
    };
    let index = index.filter(|index| keys.is_none_or(|keys| is_signed(keys, *index)));
    index.ok_or_else(|| invalid("the retention note is not signed by the trail's key"))
}

pub(crate) fn invalid(why: &str) -> Error {
    keyring::damage(FILE, why.to_owned())
}

/// When a segment's last head was signed, in milliseconds since the epoch.
pub(crate) fn signed_ms(
    disk: &dyn Disk,
    number: u64,
    keys: &Keyring,
) -> Result<Option<u64>, Error> {
    let name = file_name(number, Part::Heads);
    let bytes = disk
        .open(&name)
        .and_then(|file| read_all(&*file, 0))
        .map_err(|error| Failure::new("read", &name, error))?;
    let last = std::iter::successors(split_first(&bytes), |(_, rest)| split_first(rest)).last();
    Ok(last.and_then(|(note, _)| read_timestamp(&keys.open_head(note).ok()?.signed_at?)))
}

/// Writes the note that the trail begins at `index`.
pub(crate) fn write_note(disk: &dyn Disk, index: u64, signer: &NoteSigner) -> Result<(), Error> {
    let note = signer.sign(&format!("{PURPOSE}{index}\n"));
    Ok(write_atomically(disk, FILE, &note)?)
}
