//! Keeps the last report's progress through the sealed segments. While those are unchanged, the next
//! report does not verify them again, and with the same settings does not read them.

use std::ops::Range;
use std::path::Path;

use kgents_audit::{Sealed, Trail};
use kgents_engine::Agents;
use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};

use super::{Report, Settings, Tally, VERSION};
use crate::error::Error;
use crate::gaps::Missing;
use crate::period::Period;
use crate::trails::{Checkpoint, Scanner, Trails};

/// Its name in the data folder.
const FILE: &str = "report.cache";

/// Where a mesh's reports keep their progress.
pub struct Cache<'a> {
    /// The data folder.
    pub data_dir: &'a Path,
    /// The folder with the trail's private key. Without that key, nothing is cached.
    pub keys: &'a Documents,
    /// Whether to discard what earlier reports have verified.
    pub verifies_all: bool,
}

#[derive(Serialize, Deserialize)]
struct Progress {
    /// The number of records that had expired.
    expired: u64,
    scanner: Scanner,
    tally: Tally,
}

impl Cache<'_> {
    /// Verifies the trails and computes their report. It caches only for a single trail. A cache that
    /// cannot be read or written costs only time.
    ///
    /// # Errors
    /// As [`Trails::open`] and [`Report::compute`].
    pub fn report(
        &self,
        sources: &[Trail],
        settings: &Settings,
        decider: &Agents,
    ) -> Result<Report, Error> {
        let folder = Documents::from(self.data_dir);
        let period = settings.period()?;
        if self.verifies_all {
            // If this report finds damage, no later one may rely on the cache.
            let _ = folder.remove(FILE);
        }
        let purpose = format!("kgents {} report {VERSION}", env!("CARGO_PKG_VERSION"));
        let sealed = match sources {
            [only] => Sealed::of(only, self.keys, &purpose),
            _ => None,
        };
        let Some(sealed) = sealed else {
            let compute = |trails: &Trails| Report::compute(trails, settings.clone(), decider);
            return Trails::with_verified(sources, None, compute);
        };
        let stored = folder.read(FILE).ok().flatten();
        let stored = stored.filter(|_| !self.verifies_all);
        let (from, earlier) = stored
            .and_then(|it| sealed.decrypt(&it))
            .unwrap_or_default();
        let compute = |trails: &Trails| {
            resume(
                trails,
                (settings, &period),
                &earlier,
                from..sealed.end(),
                decider,
            )
        };
        let (report, progress) = Trails::with_verified_from(sources, None, from, compute)?;
        if let Some(bytes) = progress.and_then(|bytes| sealed.encrypt(bytes)) {
            let _ = folder.write(FILE, &bytes);
        }
        Ok(report)
    }
}

/// Computes the report of one trail. `earlier` is the progress up to the `newly_sealed` records, if
/// there is any. Also returns the progress up to their end, if that differs.
fn resume(
    trails: &Trails,
    (settings, period): (&Settings, &Period),
    earlier: &[u8],
    newly_sealed: Range<u64>,
    decider: &Agents,
) -> Result<(Report, Option<Vec<u8>>), Error> {
    let absent = || Error::Usage("a report needs a trail".to_owned());
    let trail = trails.0.first().ok_or_else(absent)?;
    let Checkpoint { expired, size, .. } = trail.1;
    let known = serde_json::from_slice::<Progress>(earlier).ok();
    let known = known.filter(|it| it.expired == expired && it.tally.settings == *settings);
    let start = known.as_ref().map_or(0, |_| newly_sealed.start);
    let end = newly_sealed.end;
    let mut progress = known.unwrap_or_else(|| Progress {
        expired,
        scanner: Scanner::default(),
        tally: Tally::new(VERSION, settings.clone()),
    });
    let read = |Progress { scanner, tally, .. }: &mut Progress, records: Range<u64>| {
        scanner.read(trails, trail, records, |row| {
            tally.add(row, period);
            Ok(())
        })
    };
    read(&mut progress, start..end)?;
    let stored = (start < end && end <= size).then(|| serde_json::to_vec(&progress));
    read(&mut progress, end..size)?;
    let mut missing = Missing::default();
    progress.scanner.gaps.finish(&mut missing);
    let mut report = progress
        .tally
        .finish(period, &missing, trails.checkpoints(), decider)?;
    report.proof.verified_earlier = newly_sealed.start.saturating_sub(expired);
    Ok((report, stored.and_then(Result::ok)))
}
