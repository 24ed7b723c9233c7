//! Reads the signed events of verified trails, in order.

use std::collections::HashSet;
use std::ops::Range;

use jiff::Timestamp;
use kgents_audit::calls::Calls;
use kgents_audit::{Intent, Position, Record, Trail};
use serde::{Deserialize, Serialize};

use super::{Checkpoint, Row, Trails};
use crate::error::Error;
use crate::gaps::{Missing, Tracker};

/// What a scan remembers of one trail's earlier records.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Scanner {
    calls: Calls,
    pub gaps: Tracker,
}

impl Trails {
    /// Calls `visit` with each event, trail by trail. Returns the missing records.
    ///
    /// # Errors
    /// When a trail cannot be read, or what `visit` returns.
    pub fn scan(&self, visit: impl FnMut(&Row<'_>) -> Result<(), Error>) -> Result<Missing, Error> {
        self.scan_records(0..u64::MAX, visit)
    }

    /// Like [`Self::scan`], and each trail's events are followed by those of its calls that were cut
    /// off. Such a row is no interaction, and has the index of the record that reports the crash.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub fn scan_with_cut_off(
        &self,
        mut visit: impl FnMut(&Row<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for trail in &self.0 {
            let mut scanner = Scanner::default();
            scanner.read(self, trail, 0..u64::MAX, &mut visit)?;
            let (source, checkpoint) = trail;
            if source.has_crashed() {
                let ended = ended_calls(source, checkpoint.size)?;
                let is_cut_off = |intent: &Intent| {
                    intent.sidecar().is_none() && !ended.contains(intent.event.as_str())
                };
                scanner.gaps.interrupt(checkpoint.size, is_cut_off);
            }
            let mut cut_off: Vec<_> = scanner.gaps.cut_off().collect();
            cut_off.sort_by_key(|(index, intent)| (*index, intent.timestamp_ms, &intent.event));
            for (index, intent) in cut_off {
                let began = Timestamp::from_millisecond(intent.timestamp_ms.cast_signed());
                visit(&Row {
                    event: &intent.interrupted_event(checkpoint.cluster()),
                    time: began.unwrap_or_default(),
                    trail: checkpoint.cluster(),
                    index,
                    is_interaction: false,
                })?;
            }
        }
        Ok(())
    }

    /// Like [`Self::scan`], but only for the records with these indices.
    pub(crate) fn scan_records(
        &self,
        records: Range<u64>,
        mut visit: impl FnMut(&Row<'_>) -> Result<(), Error>,
    ) -> Result<Missing, Error> {
        let mut missing = Missing::default();
        for trail in &self.0 {
            let mut scanner = Scanner::default();
            scanner.read(self, trail, records.clone(), &mut visit)?;
            scanner.gaps.finish(&mut missing);
        }
        Ok(missing)
    }
}

/// The events among the unsigned records from `first` on, which a crash may have left torn.
fn ended_calls(source: &Trail, first: u64) -> Result<HashSet<String>, Error> {
    let records = source.replay(Position::at(first))?.map_while(Result::ok);
    let outcomes = records.filter(|(_, record)| matches!(record, Record::Outcome(_)));
    Ok(outcomes
        .map(|(_, record)| record.event().to_owned())
        .collect())
}

impl Scanner {
    /// Calls `visit` with the events among the next `records` of one of the `trails`.
    pub fn read(
        &mut self,
        trails: &Trails,
        (source, checkpoint): &(Trail, Checkpoint),
        records: Range<u64>,
        mut visit: impl FnMut(&Row<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let first = records.start.max(checkpoint.expired);
        let count = checkpoint.size.min(records.end).saturating_sub(first);
        let has_trail = |name: &str| trails.0.iter().any(|(_, other)| other.cluster() == name);
        let cluster = checkpoint.cluster();
        let replay = source.replay(Position::at(first))?;
        replay.visit_in_parallel(count, |position, record| {
            let event = match record {
                Record::Intent(intent) => {
                    self.gaps.intent(intent);
                    return Ok(());
                }
                Record::Outcome(outcome) => outcome.event,
            };
            let index = position.index();
            let row = Row::new(&event, (cluster, index), &mut self.calls, has_trail);
            let row = row.ok_or_else(|| Error::Damaged {
                dir: source.disk().place(),
                index,
                why: "its timestamp is invalid".to_owned(),
            })?;
            self.gaps.outcome(index, &event, row.time);
            visit(&row)
        })
    }
}
