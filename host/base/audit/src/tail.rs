//! Distinguishes a torn write at the end of the last segment from corruption.
//!
//! The segment is truncated at an invalid frame if and only if all of these hold:
//! 1. It is the last segment. Any other was durable up to the length that its successor's header
//!    states.
//! 2. No signed head covers the record. Heads cover only durable records.
//! 3. No valid marker follows the frame. A group is written only after the previous one is
//!    durable, so a marker proves that the bytes before it are not a torn write.
//! 4. The frame is incomplete or has a bad checksum. A crash cannot produce an intact marker with
//!    the wrong location, or an intact record that does not parse.
//!
//! So only the group that was being written can be truncated, from its first incomplete record on.
//! That group was never acknowledged, since its `sync` had not returned. Disks write sectors in
//! any order, so intact frames may follow the bad one. They are dropped too, to avoid a gap.
//!
//! Limitation: corruption of the last group looks like a torn write until a head covers it, which
//! takes at most `Config::head_ms`.

use std::io;

use crate::scan::{Bad, Scan, later_marker};

/// Returns whether the invalid frame `bad` in the last segment is a torn write. `signed` is the
/// number of records that heads cover.
pub(crate) fn is_torn(scan: &Scan<'_>, segment: u64, bad: &Bad, signed: u64) -> io::Result<bool> {
    if !bad.may_be_torn || bad.index < signed {
        return Ok(false);
    }
    let search_from = bad.offset.saturating_add(1);
    Ok(later_marker(scan.file(), segment, search_from)?.is_none())
}
