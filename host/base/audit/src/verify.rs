//! Offline verification of a log directory: checks every record against its checksum, its leaf
//! hash and the signed heads.
//!
//! Limitations:
//! - A rollback of the entire log, with its heads, leaves no trace in it. The
//!   [`anchor`](crate::anchor), or any other head that is stored elsewhere, detects one.
//! - Unsigned records can be rewritten together with their checksums. That window closes within
//!   `Config::head_ms`, and records that stay unsigned too long count as damage (see `unsigned`).
//! - The key stored in the folder does not prove who wrote the log. Pass a trusted key if you have
//!   one.

pub(crate) mod parallel;

use std::ops::Range;
use std::path::Path;

use serde::Serialize;

use crate::chain::{self, Link};
use crate::compression::SegmentFile;
use crate::disk::{Disk, FsDisk};
use crate::error::{Damage, Error, Failure};
use crate::gaps::{Gap, Gaps};
use crate::heads;
use crate::integrity::{IntegrityCheck, Leaves, RecordView};
use crate::keyring::{self, Keyring, VERIFIER_FILE};
use crate::merkle::Tree;
use crate::note::{Head, VerifierKey};
use crate::open_intents::OpenIntents;
use crate::record::{RecordSummary, name_in};
use crate::recovery::read_leaves;
use crate::retention;
use crate::scan::{Bad, Scan, ScanItem};
use crate::segment::{Header, Part, file_name};
use crate::tail::is_torn;

pub use parallel::verify_from;

/// The result of verifying a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Whether no damage was found.
    pub ok: bool,
    /// Interactions with an outcome, up to the first bad record.
    pub events: u64,
    /// Intents without outcome, up to the first bad record.
    pub unknown: u64,
    /// The last head with a valid signature.
    pub head: Option<Head>,
    /// The first damage found, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_bad: Option<FirstBad>,
    /// The gaps that the log records, up to the first bad record.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// Number of records that no head covers yet.
    #[serde(skip)]
    pub unsigned: u64,
    /// Size of a torn write at the end, in bytes. Opening the log truncates it.
    #[serde(skip)]
    pub torn_bytes: u64,
}

/// The first damaged or altered record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FirstBad {
    /// Its index, counted from 0 over the whole log.
    pub index: u64,
    /// The name of the event now at that index, if it is readable.
    pub event: Option<String>,
    /// The file, relative to the log's folder.
    pub file: String,
    /// Bytes from the start of the file.
    pub offset: u64,
    /// A description of the damage.
    pub why: String,
}

impl From<Damage> for FirstBad {
    fn from(damage: Damage) -> Self {
        Self {
            index: damage.index,
            event: damage.event,
            file: damage.file,
            offset: damage.offset,
            why: damage.why,
        }
    }
}

/// Verifies the log in `dir` with the key stored there.
///
/// # Errors
/// [`Error::Absent`] if there is no log, [`Error::DiskFailed`] if it cannot be read. Damage is
/// returned in the report, not as an error.
pub fn verify(dir: &Path) -> Result<Report, Error> {
    verify_disk(&FsDisk::read_only(dir), None)
}

/// Verifies the log on `disk`, which may be written concurrently. If `trusted` is given, it must be
/// one of the log's keys.
///
/// # Errors
/// As [`verify`].
pub fn verify_disk(disk: &dyn Disk, trusted: Option<&VerifierKey>) -> Result<Report, Error> {
    let mut verifier = Verifier::new(disk);
    let read = trusted_keys(disk, trusted);
    let keys = read.as_ref().ok().cloned();
    let first_bad = match read.and_then(|keys| verifier.check_log(&keys)) {
        Ok(()) => None,
        // The key was rotated meanwhile.
        Err(_) if keys.is_some() && Keyring::read(disk).ok() != keys => {
            return verify_disk(disk, trusted);
        }
        Err(Error::Corrupt(damage)) => Some(FirstBad::from(*damage)),
        Err(Error::DiskFailed(failure)) if failure.is_altered() => Some(FirstBad {
            index: verifier.integrity.tree().size(),
            event: None,
            offset: 0,
            why: failure.source.to_string(),
            file: failure.file,
        }),
        Err(error) => return Err(error),
    };
    Ok(verifier.report(first_bad))
}

/// Reads the stored keys, and checks that the trusted one is among them.
fn trusted_keys(disk: &dyn Disk, trusted: Option<&VerifierKey>) -> Result<Keyring, Error> {
    let keys = Keyring::read(disk)?;
    match trusted.filter(|trusted| !keys.allows(&trusted.to_string(), 0)) {
        Some(trusted) => {
            let key = keys.current;
            let why = format!("the log's key is `{key}`, but the trusted key is `{trusted}`");
            Err(keyring::damage(VERIFIER_FILE, why))
        }
        None => Ok(keys),
    }
}

/// The place in `links` of the segment that begins with record `first`.
fn segment_at(links: &[Link], first: u64) -> Result<usize, Error> {
    let place = links.iter().position(|link| link.header.first == first);
    place.or((first == 0).then_some(0)).ok_or_else(wrong_start)
}

fn wrong_start() -> Error {
    retention::invalid("the trail does not begin where the retention note says")
}

struct Verifier<'a> {
    disk: &'a dyn Disk,
    integrity: IntegrityCheck,
    open: OpenIntents,
    events: u64,
    gaps: Gaps,
    head: Option<Head>,
    torn_bytes: u64,
}

impl<'a> Verifier<'a> {
    fn new(disk: &'a dyn Disk) -> Self {
        Self {
            disk,
            integrity: IntegrityCheck::new(Tree::default()),
            open: OpenIntents::default(),
            events: 0,
            gaps: Gaps::default(),
            head: None,
            torn_bytes: 0,
        }
    }

    fn report(self, first_bad: Option<FirstBad>) -> Report {
        let size = self.integrity.tree().size();
        Report {
            ok: first_bad.is_none(),
            events: self.events,
            gaps: self.gaps.open,
            unknown: self.open.count(),
            unsigned: size.saturating_sub(self.head.as_ref().map_or(0, |head| head.size)),
            torn_bytes: self.torn_bytes,
            head: self.head,
            first_bad,
        }
    }

    fn check_log(&mut self, keys: &Keyring) -> Result<(), Error> {
        let links = chain::load(self.disk)?.links;
        let start = segment_at(&links, retention::first_kept(self.disk, Some(keys))?)?;
        self.check_segments(&links, start..links.len(), keys)
    }

    /// Checks consecutive segments, and the header of the one after them.
    fn check_segments(
        &mut self,
        links: &[Link],
        range: Range<usize>,
        keys: &Keyring,
    ) -> Result<(), Error> {
        if let Some([.., previous, link]) = links.get(..=range.start) {
            self.resume(previous, &link.header, keys)?;
        }
        for link in links.iter().take(range.end).skip(range.start) {
            self.check_header(link)?;
            // Read heads before records. Otherwise a concurrent writer could sign records that
            // this scan has not seen, and they would look missing.
            let history = heads::read(self.disk, link.number, keys)?;
            if let Some(last) = history.heads.last() {
                self.head = Some(last.head.clone());
            }
            self.integrity.expect(history.heads)?;
            self.check_records(link)?;
            if history.absent {
                self.integrity.end_without_heads(link.number)?;
            }
            if link.end.is_some() {
                self.integrity.end_sealed(link.number)?;
            }
        }
        match links.get(range.end) {
            Some(next) => Ok(self.check_header(next)?),
            None => keys.check_reached(self.head.as_ref()),
        }
    }

    /// Starts after the segment `previous`. The next header summarizes the segments so far, and is
    /// checked against their last head.
    fn resume(&mut self, previous: &Link, header: &Header, keys: &Keyring) -> Result<(), Error> {
        let last = heads::read(self.disk, previous.number, keys)?.heads.pop();
        let last = last.ok_or_else(wrong_start)?;
        self.integrity = IntegrityCheck::new(header.tree().ok_or_else(wrong_start)?);
        self.open = OpenIntents::from_header(&header.open).ok_or_else(wrong_start)?;
        self.head = Some(last.head.clone());
        Ok(self.integrity.expect(vec![last])?)
    }

    /// Checks a segment header against the preceding records.
    fn check_header(&self, link: &Link) -> Result<(), Damage> {
        let Header {
            first, peaks, open, ..
        } = &link.header;
        let tree = self.integrity.tree();
        let why = if *first != tree.size() {
            format!(
                "the segment header counts {first} preceding records, found {}",
                tree.size()
            )
        } else if *peaks != Header::peaks_of(tree) {
            "the Merkle tree in the segment header does not match the preceding records".to_owned()
        } else if !self.open.matches(open) {
            "the open intents in the segment header do not match the preceding records".to_owned()
        } else {
            return Ok(());
        };
        Err(self.integrity.earliest(Damage {
            index: tree.size(),
            event: None,
            file: file_name(link.number, Part::Log),
            offset: 0,
            why,
        }))
    }

    fn check_records(&mut self, link: &Link) -> Result<(), Error> {
        let leaves = read_leaves(self.disk, link.number)?;
        let leaves = Leaves::new(link.number, link.header.first, leaves);
        let name = file_name(link.number, Part::Log);
        let fail = |error| Failure::new("read", &name, error);
        let file = match SegmentFile::open_known(self.disk, &name, link.plain_file) {
            Ok(file) => Box::new(file),
            Err(error) => return Err(Failure::new("open", &name, error).into()),
        };
        let mut scan = Scan::new(file, link.number, link.header.first, link.start, link.end);
        loop {
            match scan.next().map_err(fail)? {
                ScanItem::End => break,
                ScanItem::Record {
                    index,
                    offset,
                    payload,
                } => {
                    let segment = link.number;
                    self.check_record(
                        &RecordView {
                            index,
                            segment,
                            offset,
                            payload,
                        },
                        &leaves,
                    )?;
                }
                ScanItem::Bad(bad) => {
                    self.bad(link, &scan, bad)?;
                    break;
                }
            }
        }
        self.integrity.end(&name, scan.offset())?;
        match link.end {
            Some(end) if scan.offset() < end => Err(self
                .integrity
                .earliest(Damage {
                    index: scan.index(),
                    event: None,
                    file: name,
                    offset: scan.offset(),
                    why: format!("the segment ends here, but {end} bytes were durable"),
                })
                .into()),
            _ => Ok(()),
        }
    }

    fn check_record(&mut self, view: &RecordView<'_>, leaves: &Leaves) -> Result<(), Damage> {
        let summary = RecordSummary::decode(view.payload).map_err(|why| {
            self.integrity
                .earliest(view.damage(format!("cannot decode the record: {why}")))
        })?;
        self.integrity.check_record(view, leaves)?;
        if matches!(summary, RecordSummary::Outcome(_)) {
            self.events = self.events.saturating_add(1);
            self.gaps.note(view.payload);
        }
        self.open.note(summary, view.index, view.payload);
        Ok(())
    }

    /// Accepts a torn write at the end of the log. Any other invalid frame is damage.
    fn bad(&mut self, link: &Link, scan: &Scan<'_>, bad: Bad) -> Result<(), Error> {
        let name = file_name(link.number, Part::Log);
        let fail = |error| Failure::new("read", &name, error);
        let signed = self.integrity.signed();
        if link.end.is_none() && is_torn(scan, link.number, &bad, signed).map_err(fail)? {
            let length = scan.file().length().map_err(fail)?;
            self.torn_bytes = length.saturating_sub(bad.offset);
            return Ok(());
        }
        let damage = Damage {
            index: bad.index,
            event: name_in(&bad.bytes),
            file: name,
            offset: bad.offset,
            why: bad.why,
        };
        Err(self.integrity.earliest(damage).into())
    }
}
