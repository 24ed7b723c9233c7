//! Frees the space of old records that have expired or were shipped to the nucleus.

use std::io;

use crate::compression::{SegmentFile, is_compressed};
use crate::disk::{Disk, read_exactly};
use crate::error::{Error, Failure};
use crate::replay::Span;
use crate::segment::{Part, file_name, temporary_name};

/// Empties the sealed segments whose records all lie before `index`. Returns the index of the
/// first record that is still there.
pub(crate) fn before(disk: &dyn Disk, spans: &[Span], index: u64) -> Result<u64, Error> {
    let mut first_kept = 0;
    for (span, next) in spans.iter().zip(spans.iter().skip(1)) {
        let name = file_name(span.number, Part::Log);
        let is_empty = empty(disk, span, next.first <= index);
        if !is_empty.map_err(|error| Failure::new("empty", &name, error))? {
            break;
        }
        first_kept = next.first;
    }
    Ok(first_kept)
}

/// Empties a segment if allowed, and returns whether it is now empty. Recovery needs its header
/// and heads, so those stay.
fn empty(disk: &dyn Disk, span: &Span, may_empty: bool) -> io::Result<bool> {
    let name = file_name(span.number, Part::Log);
    let file = disk.open(&name)?;
    let is_empty = file.length()? <= span.start && !is_compressed(&*file)?;
    if is_empty || !may_empty {
        return Ok(is_empty);
    }
    let header = read_exactly(&SegmentFile::open(disk, &name)?, 0..span.start)?;
    let temporary = temporary_name(span.number);
    // Remove any leftover file, since `create` fails if one exists.
    let _ = disk.remove(&temporary);
    let mut emptied = disk.create(&temporary)?;
    emptied.append(&header)?;
    emptied.sync()?;
    disk.rename(&temporary, &name).map(|()| true)
}
