//! Verifies runs of segments on all cores. Each run starts from its first header, and the run before
//! it checks that header.

use super::{Report, Verifier, segment_at, trusted_keys, verify_disk};
use crate::disk::Disk;
use crate::error::Error;
use crate::gaps::Gaps;
use crate::note::VerifierKey;
use crate::{chain, retention, threads};

/// Like [`verify_disk`], on all cores. It takes the records before `from` as verified, if a segment
/// begins there. [`Report::events`] then leaves them out.
///
/// # Errors
/// As [`verify_disk`].
pub fn verify_from(
    disk: &dyn Disk,
    trusted: Option<&VerifierKey>,
    from: u64,
) -> Result<Report, Error> {
    // Only a single pass finds the first damage.
    verify_intact(disk, trusted, from, threads::cores())
        .map_or_else(|| verify_disk(disk, trusted), Ok)
}

/// Returns `None` after any damage or error.
pub(crate) fn verify_intact(
    disk: &dyn Disk,
    trusted: Option<&VerifierKey>,
    from: u64,
    runs: usize,
) -> Option<Report> {
    let keys = &trusted_keys(disk, trusted).ok()?;
    let links = &chain::load(disk).ok()?.links;
    let first = from.max(retention::first_kept(disk, Some(keys)).ok()?);
    let start = segment_at(links, first).ok()?;
    let length = links.len().saturating_sub(start).div_ceil(runs).max(1);
    let verify = |start: usize| {
        let mut verifier = Verifier::new(disk);
        let run = start..start.saturating_add(length);
        verifier.check_segments(links, run, keys).ok()?;
        let gaps = std::mem::take(&mut verifier.gaps);
        Some((verifier.report(None), gaps))
    };
    let reports: Option<Vec<(Report, Gaps)>> = std::thread::scope(|scope| {
        let starts = (start..links.len()).step_by(length);
        let running: Vec<_> = starts.map(|at| scope.spawn(move || verify(at))).collect();
        running.into_iter().map(threads::join).collect()
    });
    let mut gaps = Gaps::default();
    let mut events = 0_u64;
    let mut last = None;
    for (report, later_gaps) in reports? {
        gaps.extend(later_gaps);
        events = events.saturating_add(report.events);
        last = Some(report);
    }
    Some(Report {
        events,
        gaps: gaps.open,
        ..last?
    })
}
