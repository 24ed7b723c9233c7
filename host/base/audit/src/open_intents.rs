//! Tracks the durable intents that have no outcome yet.

use foldhash::HashMap;
use serde_json::value::RawValue;
use smol_str::SmolStr;

use crate::record::{Intent, Record, RecordSummary};
use crate::segment::OpenIntent;

#[derive(Clone, Default)]
pub(crate) struct OpenIntents {
    by_event: HashMap<SmolStr, (u64, Box<[u8]>)>,
}

impl OpenIntents {
    /// Restores the intents listed in a segment header. `None` if an entry is not an intent.
    pub(crate) fn from_header(open: &[OpenIntent]) -> Option<Self> {
        let mut intents = Self::default();
        for entry in open {
            let payload = entry.record.get().as_bytes();
            match RecordSummary::decode(payload).ok()? {
                RecordSummary::Outcome(_) => return None,
                intent => intents.note(intent, entry.index, payload),
            }
        }
        Some(intents)
    }

    /// Lists the intents for a segment header, sorted by index.
    pub(crate) fn to_header(&self) -> Vec<OpenIntent> {
        let entries = self.by_event.values().filter_map(|(index, payload)| {
            let text = std::str::from_utf8(payload).ok()?.to_owned();
            let record = RawValue::from_string(text).ok()?;
            Some(OpenIntent {
                index: *index,
                record,
            })
        });
        let mut open: Vec<_> = entries.collect();
        open.sort_unstable_by_key(|entry| entry.index);
        open
    }

    /// Adds an intent, or removes the intent that an outcome completes.
    pub(crate) fn note(&mut self, summary: RecordSummary, index: u64, payload: &[u8]) {
        match summary {
            RecordSummary::Intent(event) => {
                self.by_event.insert(event, (index, payload.into()));
            }
            RecordSummary::Outcome(event) => {
                self.by_event.remove(&event);
            }
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.by_event.len() as u64
    }

    /// Returns whether a header lists exactly these intents.
    pub(crate) fn matches(&self, header: &[OpenIntent]) -> bool {
        let expected = self.to_header();
        expected.len() == header.len()
            && expected.iter().zip(header).all(|(expected, listed)| {
                expected.index == listed.index && expected.record.get() == listed.record.get()
            })
    }

    /// Decodes the intents, in log order.
    pub(crate) fn intents(&self) -> Vec<Intent> {
        let records = self.to_header().into_iter();
        let records = records.map(|entry| Record::decode(entry.record.get().as_bytes()));
        records
            .filter_map(|record| match record {
                Ok(Record::Intent(intent)) => Some(intent),
                _ => None,
            })
            .collect()
    }
}
