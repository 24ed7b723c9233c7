//! A batch of records that share one write and one sync.

use crate::frame::{self, MARKER_BYTES, Marker, PREFIX_BYTES};
use crate::recent::Entry;
use crate::record::{Record, RecordSummary};
use crate::replay::Bookmark;

#[derive(Default)]
pub(crate) struct Group {
    /// Room for the marker, then the frames.
    bytes: Vec<u8>,
    /// The end offset of each frame in `bytes`, with its record's summary.
    frames: Vec<(usize, RecordSummary)>,
    /// The record of each frame, until the group is durable.
    records: Vec<Record>,
}

impl Group {
    pub(crate) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub(crate) fn count(&self) -> u64 {
        self.frames.len() as u64
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.frames.clear();
        self.records.clear();
    }

    /// Adds a record with its frame.
    pub(crate) fn push(&mut self, framed: &[u8], record: Record) {
        if self.bytes.is_empty() {
            self.bytes.resize(MARKER_BYTES, 0);
        }
        self.bytes.extend_from_slice(framed);
        self.frames
            .push((self.bytes.len(), RecordSummary::of(&record)));
        self.records.push(record);
    }

    pub(crate) fn mark(&mut self, marker: Marker) {
        if let Some(room) = self.bytes.first_chunk_mut() {
            *room = frame::marker_bytes(marker);
        }
    }

    /// Takes the records out of a group that was written at `marker`.
    pub(crate) fn take_records(&mut self, marker: Marker) -> impl Iterator<Item = Entry> {
        let mut start = MARKER_BYTES;
        let ends = self.frames.iter().zip(marker.first.saturating_add(1)..);
        let records = self.records.drain(..).zip(ends);
        records.map(move |(record, ((end, _), index))| {
            let framed_bytes = end.saturating_sub(std::mem::replace(&mut start, *end));
            Entry {
                record,
                bytes: framed_bytes.saturating_sub(PREFIX_BYTES),
                end: Bookmark {
                    segment: marker.segment,
                    index,
                    offset: marker.offset.saturating_add(*end as u64),
                },
            }
        })
    }

    /// Drains the frames as summaries and payloads.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (RecordSummary, &[u8])> {
        let mut start = MARKER_BYTES;
        let bytes = &self.bytes;
        self.frames.drain(..).map(move |(end, summary)| {
            let from = start.saturating_add(PREFIX_BYTES);
            start = end;
            (summary, bytes.get(from..end).unwrap_or_default())
        })
    }
}
