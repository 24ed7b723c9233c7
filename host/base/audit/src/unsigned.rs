//! Detects records that have gone without a signed head for longer than a writer allows, which
//! means that heads were removed or the records were inserted.
//!
//! A writer signs within `Config::head_ms` of a record, on close, on opening a log with unsigned
//! records, and before writing after a long pause (see `Store::sign_if_late`). So a crash leaves
//! at most a few seconds of records unsigned. This module has no clock. It estimates write times
//! from the records, conservatively, to avoid false alarms:
//!
//! - A record is written after its interaction began, and an outcome after it ended. So the
//!   latest such timestamp up to a record is a lower bound on that record's write time.
//! - An outcome is written as soon as its interaction ends, so the first unsigned outcome starts
//!   the timer. An intent does not, since routing may have been slow. Nor does a sidecar's event,
//!   which may be shipped much later.

use serde::Deserialize;

use crate::event::read_timestamp;

/// Maximum time span of the unsigned records. Heads normally follow within a second; the rest
/// allows for a stalled disk.
const UNSIGNED_MS_MAX: u64 = 60_000;

/// Tracks the time span of the records that no head covers.
#[derive(Debug, Default)]
pub(crate) struct Unsigned {
    /// The latest timestamp among them.
    newest_ms: u64,
    /// The estimated write time of the first outcome among them.
    since_ms: Option<u64>,
}

impl Unsigned {
    /// Adds the next unsigned record. Ignores it if it has no readable timestamp.
    pub(crate) fn note(&mut self, payload: &[u8]) {
        match RecordTime::decode(payload) {
            Some(RecordTime::Began(at)) => self.newest_ms = self.newest_ms.max(at),
            Some(RecordTime::Ended(at)) => {
                self.newest_ms = self.newest_ms.max(at);
                self.since_ms.get_or_insert(self.newest_ms);
            }
            None => {}
        }
    }

    /// Returns whether the records span more time than a writer leaves unsigned.
    pub(crate) fn is_overdue(&self) -> bool {
        self.since_ms
            .is_some_and(|since| self.newest_ms.saturating_sub(since) > UNSIGNED_MS_MAX)
    }
}

/// A record's timestamp, in milliseconds since the Unix epoch.
enum RecordTime {
    Began(u64),
    Ended(u64),
}

impl RecordTime {
    fn decode(payload: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Shape {
            Intent { timestamp_ms: u64 },
            Outcome { event: Event },
        }
        #[derive(Deserialize)]
        struct Event {
            #[serde(default)]
            metadata: Metadata,
            spec: Spec,
        }
        #[derive(Default, Deserialize)]
        struct Metadata {
            #[serde(rename = "recordedBy")]
            recorded_by: Option<serde::de::IgnoredAny>,
        }
        #[derive(Deserialize)]
        struct Spec {
            timestamp: String,
            decision: Decision,
        }
        #[derive(Deserialize)]
        struct Decision {
            latency_ms: u64,
        }
        match serde_json::from_slice(payload).ok()? {
            Shape::Intent { timestamp_ms } => Some(Self::Began(timestamp_ms)),
            Shape::Outcome { event } if event.metadata.recorded_by.is_some() => None,
            Shape::Outcome { event } => {
                let began = read_timestamp(&event.spec.timestamp)?;
                let ended = began.saturating_add(event.spec.decision.latency_ms);
                Some(Self::Ended(ended))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp;

    const START: u64 = 1_765_463_452_123;

    fn began(at: u64) -> String {
        format!(
            r#"{{"intent":{{"event":"evt-1","timestamp_ms":{}}}}}"#,
            START + at
        )
    }

    fn ended(began: u64, latency: u64) -> String {
        let at = timestamp(START + began);
        format!(
            r#"{{"outcome":{{"event":{{"spec":{{"timestamp":"{at}","decision":{{"latency_ms":{latency}}}}}}}}}}}"#
        )
    }

    fn check(records: &[String], expected: bool) {
        let mut unsigned = Unsigned::default();
        for record in records {
            unsigned.note(record.as_bytes());
        }
        assert_eq!(unsigned.is_overdue(), expected, "{records:?}");
    }

    #[test]
    fn records_of_more_than_a_minute_are_overdue() {
        check(&[], false);
        check(&[ended(0, 5)], false);
        check(&[ended(0, 5), ended(59_000, 1_005)], false);
        check(&[ended(0, 5), ended(59_000, 1_006)], true);
        check(&[ended(0, 5), began(60_006)], true);
    }

    #[test]
    fn events_shipped_late_by_a_sidecar_are_not_overdue() {
        let shipped =
            |at| ended(at, 1).replace(r#""spec""#, r#""metadata":{"recordedBy":"a-1"},"spec""#);
        check(&[shipped(0), shipped(600_000), ended(600_001, 1)], false);
        check(&[ended(0, 1), shipped(0), ended(600_001, 1)], true);
    }

    #[test]
    fn a_long_call_and_a_clock_set_back_are_not_overdue() {
        let hour = 3_600_000;
        check(&[began(0), ended(0, hour), began(hour)], false);
        check(&[began(0), began(hour)], false);
        check(&[began(hour), ended(0, 1), began(hour)], false);
        check(&[ended(hour, 1), ended(0, 1)], false);
        check(&["{}".to_owned(), ended(0, 1)], false);
    }
}
