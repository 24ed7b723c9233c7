//! Reads the log from a position onward, to rebuild derived state at startup or to inspect it
//! from another process.

mod parallel;

use std::sync::Arc;

use crate::chain::{self, Link};
use crate::compression::SegmentFile;
use crate::disk::{Disk, FileId};
use crate::error::{Damage, Error, Failure};
use crate::integrity::RecordView;
use crate::position::Position;
use crate::record::{Record, name_in};
use crate::scan::{Scan, ScanItem};
use crate::segment::{Part, file_name};
use crate::tail::is_torn;

/// The byte range of one segment's records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) number: u64,
    pub(crate) first: u64,
    pub(crate) start: u64,
    /// `u64::MAX` means up to the last complete record.
    pub(crate) end: u64,
    /// A file that is known to be plain, which saves its readers a look at the first bytes.
    pub(crate) plain_file: Option<FileId>,
}

impl Span {
    pub(crate) fn of(link: &Link) -> Self {
        Self {
            number: link.number,
            first: link.header.first,
            start: link.start,
            end: link.end.unwrap_or(u64::MAX),
            plain_file: link.plain_file,
        }
    }
}

/// Reads the log on `disk` from `from` to its last complete record. It writes nothing, so another
/// process may have the log open.
///
/// # Errors
/// [`Error::Corrupt`] or [`Error::DiskFailed`].
pub fn replay(disk: Arc<dyn Disk>, from: Position) -> Result<Replay, Error> {
    let chain = chain::load(&*disk)?;
    let from = Position::at(
        from.index()
            .max(crate::retention::first_kept(&*disk, None)?),
    );
    Ok(Replay::new(
        disk,
        chain.links.iter().map(Span::of).collect(),
        from,
    ))
}

/// A saved [`Replay`] position, for resuming without rescanning the segment.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct Bookmark {
    pub(crate) segment: u64,
    pub(crate) index: u64,
    pub(crate) offset: u64,
}

impl Bookmark {
    /// The index of the record that follows it.
    #[must_use]
    pub const fn index(self) -> u64 {
        self.index
    }
}

/// Records in order, each with its position. Ends after the first error.
pub struct Replay {
    disk: Arc<dyn Disk>,
    /// The remaining spans, in reverse order.
    spans: Vec<Span>,
    scan: Option<(Span, Scan<'static>)>,
    from: u64,
    returned_bytes: usize,
}

impl Replay {
    pub(crate) fn new(disk: Arc<dyn Disk>, mut spans: Vec<Span>, from: Position) -> Self {
        let from = from.index();
        let skipped = spans
            .iter()
            .skip(1)
            .take_while(|span| span.first <= from)
            .count();
        spans.drain(..skipped);
        spans.reverse();
        Self {
            disk,
            spans,
            scan: None,
            from,
            returned_bytes: 0,
        }
    }

    /// The size of the JSON of all records that it has returned.
    #[must_use]
    pub const fn returned_bytes(&self) -> usize {
        self.returned_bytes
    }

    /// Returns the position after the last returned record; `None` before the first and at the end.
    #[must_use]
    pub fn bookmark(&self) -> Option<Bookmark> {
        let (span, scan) = self.scan.as_ref()?;
        Some(Bookmark {
            segment: span.number,
            index: scan.index(),
            offset: scan.offset(),
        })
    }

    /// Skips to a bookmark of the same log, if it is in the starting segment and not past `from`.
    #[must_use]
    pub fn resuming(mut self, bookmark: Option<Bookmark>) -> Self {
        if let (Some(at), Some(span)) = (bookmark, self.spans.last_mut())
            && at.segment == span.number
            && at.index <= self.from
        {
            span.first = at.index;
            span.start = at.offset;
        }
        self
    }

    /// The next record as `convert` returns it, `None` at the end.
    fn read<T>(
        &mut self,
        convert: impl Fn(&RecordView<'_>) -> Result<T, Damage>,
    ) -> Result<Option<T>, Error> {
        loop {
            let Some((span, scan)) = &mut self.scan else {
                let Some(span) = self.spans.pop() else {
                    return Ok(None);
                };
                let name = file_name(span.number, Part::Log);
                let file = SegmentFile::open_known(Arc::clone(&self.disk), &name, span.plain_file);
                let file = file.map_err(|error| Failure::new("open", &name, error))?;
                let end = (span.end != u64::MAX).then_some(span.end);
                let scan = Scan::new(Box::new(file), span.number, span.first, span.start, end);
                self.scan = Some((span, scan));
                continue;
            };
            let segment = span.number;
            let fail = |error| Failure::new("read", &file_name(segment, Part::Log), error);
            let bad = match scan.next().map_err(fail)? {
                ScanItem::End => {
                    self.close()?;
                    continue;
                }
                ScanItem::Record { index, .. } if index < self.from => continue,
                ScanItem::Record {
                    index,
                    offset,
                    payload,
                } => {
                    let view = RecordView {
                        index,
                        segment,
                        offset,
                        payload,
                    };
                    self.returned_bytes = self.returned_bytes.saturating_add(payload.len());
                    return Ok(Some(convert(&view)?));
                }
                ScanItem::Bad(bad) => bad,
            };
            if span.end == u64::MAX && is_torn(scan, segment, &bad, 0).map_err(fail)? {
                self.scan = None;
                continue;
            }
            return Err(Damage {
                index: bad.index,
                event: name_in(&bad.bytes),
                file: file_name(segment, Part::Log),
                offset: bad.offset,
                why: bad.why,
            }
            .into());
        }
    }

    /// Finishes the current segment, checking its length and record count.
    fn close(&mut self) -> Result<(), Damage> {
        let Some((span, scan)) = self.scan.take() else {
            return Ok(());
        };
        let short = span.end != u64::MAX && scan.offset() < span.end;
        let next = self.spans.last().map(|next| next.first);
        if !short && next.is_none_or(|next| next == scan.index()) {
            return Ok(());
        }
        Err(Damage {
            index: scan.index(),
            event: None,
            file: file_name(span.number, Part::Log),
            offset: scan.offset(),
            why: "the segment does not end where the next segment's header says".to_owned(),
        })
    }
}

fn decode(view: &RecordView<'_>) -> Result<(Position, Record), Damage> {
    let record = Record::decode(view.payload)
        .map_err(|why| view.damage(format!("cannot decode the record: {why}")))?;
    Ok((Position::at(view.index), record))
}

impl Iterator for Replay {
    type Item = Result<(Position, Record), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.read(decode);
        if next.is_err() {
            self.scan = None;
            self.spans.clear();
        }
        next.transpose()
    }
}
