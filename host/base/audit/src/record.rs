//! A log entry: the intent before an interaction, or its outcome. Each can carry opaque state
//! that must be exactly as durable as the entry.

mod encode;
mod intent;

pub use encode::needs_escaping;
pub use intent::{Intent, IntentDetails};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use smol_str::SmolStr;

use crate::error::Error;
use crate::event::AgentAuditEvent;

/// Maximum size of a record's JSON. Events hold no content, so most of this is for carried state.
pub const RECORD_BYTES_MAX: usize = 1024 * 1024;

/// One entry of the log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// An interaction is about to start.
    Intent(Intent),
    /// An interaction ended.
    Outcome(Outcome),
}

/// An interaction ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The event. Boxed, since a record is moved several times on its way to the reader.
    pub event: Box<AgentAuditEvent>,
    /// Opaque state that is committed atomically with the event, such as a budget settlement or a
    /// task's owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub carried: Option<Box<RawValue>>,
}

impl Record {
    /// An [`Outcome`].
    #[must_use]
    pub fn outcome(event: AgentAuditEvent, carried: Option<Box<RawValue>>) -> Self {
        let event = Box::new(event);
        Self::Outcome(Outcome { event, carried })
    }

    /// The event's name.
    #[must_use]
    pub fn event(&self) -> &str {
        match self {
            Self::Intent(intent) => &intent.event,
            Self::Outcome(outcome) => &outcome.event.metadata.name,
        }
    }

    /// Appends the record's JSON to `bytes`. On failure `bytes` is as before.
    ///
    /// # Errors
    /// [`Error::Record`] for an empty name, a confidence outside 0 to 1, or
    /// more than [`RECORD_BYTES_MAX`].
    pub fn encode(&self, bytes: &mut Vec<u8>) -> Result<(), Error> {
        self.check()?;
        let start = bytes.len();
        let written = encode::record(self, bytes);
        let length = bytes.len().saturating_sub(start);
        let why = match written {
            Err(error) => error.to_string(),
            Ok(()) if length > RECORD_BYTES_MAX => {
                format!("is too large ({length} bytes, limit {RECORD_BYTES_MAX})")
            }
            Ok(()) => return Ok(()),
        };
        bytes.truncate(start);
        Err(Error::Record {
            field: "record",
            why,
        })
    }

    /// Parses a record's JSON.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }

    fn check(&self) -> Result<(), Error> {
        if self.event().is_empty() {
            return Err(Error::Record {
                field: "event",
                why: "is empty; set an event name".to_owned(),
            });
        }
        let Self::Outcome(outcome) = self else {
            return Ok(());
        };
        match &outcome.event.spec.routing {
            Some(routing) if !(0.0..=1.0).contains(&routing.confidence) => Err(Error::Record {
                field: "spec.routing.confidence",
                why: format!("must be between 0 and 1, found {}", routing.confidence),
            }),
            _ => Ok(()),
        }
    }
}

/// A record's kind and event name, the only parts that the log itself needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordSummary {
    Intent(SmolStr),
    Outcome(SmolStr),
}

impl RecordSummary {
    pub(crate) fn of(record: &Record) -> Self {
        match record {
            Record::Intent(intent) => Self::Intent(intent.event.clone()),
            Record::Outcome(outcome) => Self::Outcome(outcome.event.metadata.name.clone()),
        }
    }

    /// Reads just the event's name, skipping the rest.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Shape {
            Intent { event: SmolStr },
            Outcome { event: Event },
        }
        #[derive(Deserialize)]
        struct Event {
            metadata: Name,
        }
        #[derive(Deserialize)]
        struct Name {
            name: SmolStr,
        }
        match serde_json::from_slice(bytes)? {
            Shape::Intent { event } => Ok(Self::Intent(event)),
            Shape::Outcome { event } => Ok(Self::Outcome(event.metadata.name)),
        }
    }

    pub(crate) fn event(&self) -> &str {
        match self {
            Self::Intent(event) | Self::Outcome(event) => event,
        }
    }
}

/// Extracts the event name from a possibly damaged record. Falls back to the first quoted string
/// that starts with `evt-`.
pub(crate) fn name_in(bytes: &[u8]) -> Option<String> {
    if let Ok(summary) = RecordSummary::decode(bytes) {
        return Some(summary.event().to_owned());
    }
    let start = bytes.windows(5).position(|five| five == b"\"evt-")?;
    let rest = bytes.get(start.checked_add(1)?..)?;
    let end = rest.iter().take(128).position(|byte| *byte == b'"')?;
    let name = rest.get(..end)?;
    let plain = |byte: &u8| byte.is_ascii_graphic();
    name.iter()
        .all(plain)
        .then(|| String::from_utf8_lossy(name).into_owned())
}

#[cfg(test)]
mod tests {
    use kgents_types::audit::ActionType;
    use proptest::prelude::*;

    use super::*;

    fn outcome(confidence: f64) -> Record {
        let text = format!(
            r#"{{"outcome":{{"event":{{"apiVersion":"audit.kgents.io/v1","kind":"AgentAuditEvent",
            "metadata":{{"name":"evt-1"}},"spec":{{"timestamp":"t","agent":{{"name":"a","svid":"s","cluster":"c"}},
            "action":{{"type":"INVOKE","target":"t","method":"m","input_hash":"h"}},
            "decision":{{"outcome":"DENIED","policy":"p","policies_checked":[],"latency_ms":1}},
            "routing":{{"method":"exact","confidence":{confidence},"fallback":false}},
            "trace":{{"trace_id":"0","span_id":"1"}}}}}},"carried":{{"spent": 1.50}}}}}}"#
        );
        Record::decode(text.as_bytes()).unwrap()
    }

    #[test]
    fn carried_state_round_trips_byte_for_byte() {
        let mut bytes = Vec::new();
        outcome(0.5).encode(&mut bytes).unwrap();
        let Record::Outcome(decoded) = Record::decode(&bytes).unwrap() else {
            panic!("an outcome was written");
        };
        assert_eq!(decoded.carried.unwrap().get(), r#"{"spent": 1.50}"#);
        assert_eq!(
            RecordSummary::decode(&bytes).unwrap(),
            RecordSummary::Outcome("evt-1".into())
        );
        assert_eq!(
            RecordSummary::of(&outcome(0.5)),
            RecordSummary::decode(&bytes).unwrap()
        );
    }

    #[test]
    fn invalid_records_are_rejected_and_leave_the_buffer_unchanged() {
        let mut bytes = b"before".to_vec();
        let check = |record: Record, field: &str, bytes: &mut Vec<u8>| {
            let error = record.encode(bytes).unwrap_err();
            assert_eq!(error.code(), "audit-record");
            assert!(error.to_string().contains(field), "{error}");
            assert_eq!(bytes, b"before");
        };
        check(outcome(1.5), "confidence", &mut bytes);
        let intent = |event: &str, target: String| {
            Record::Intent(Intent {
                event: event.into(),
                timestamp_ms: 0,
                svid: Default::default(),
                action: ActionType::Invoke,
                target: target.into(),
                trace_id: None,
                details: None,
                carried: None,
            })
        };
        check(intent("", String::new()), "`event`", &mut bytes);
        check(
            intent("evt-1", "x".repeat(RECORD_BYTES_MAX)),
            "bytes",
            &mut bytes,
        );
    }

    #[test]
    fn the_event_name_is_extracted_from_damaged_bytes() {
        assert_eq!(
            name_in(b"{\"intent\":{\"ev\x00nt\":\"evt-7\",\"tim").as_deref(),
            Some("evt-7")
        );
        assert_eq!(name_in(b"{\"intent\":{\"event\":\"evt-7"), None);
    }

    proptest! {
        #[test]
        fn a_mutated_record_is_rejected_or_has_a_matching_summary(at: prop::sample::Index, byte in 0x20_u8..0x7f) {
            let mut bytes = Vec::new();
            outcome(0.5).encode(&mut bytes).unwrap();
            *at.get_mut(&mut bytes) = byte;
            let name = name_in(&bytes);
            if let Ok(record) = Record::decode(&bytes) {
                let summary = RecordSummary::of(&record);
                prop_assert_eq!(name.as_deref(), Some(summary.event()));
                prop_assert_eq!(RecordSummary::decode(&bytes).unwrap(), summary);
            }
        }

        #[test]
        fn any_intent_round_trips(event in "\\PC{1,20}", at in any::<u64>(), target in "\\PC*") {
            let intent = Intent { event: event.into(), timestamp_ms: at, svid: target.as_str().into(), action: "X".into(), target: target.into(), trace_id: None, details: None, carried: None };
            let mut bytes = Vec::new();
            Record::Intent(intent.clone()).encode(&mut bytes).unwrap();
            let Record::Intent(decoded) = Record::decode(&bytes).unwrap() else { panic!("an intent was written") };
            prop_assert_eq!(decoded.event, intent.event);
            prop_assert_eq!(decoded.timestamp_ms, intent.timestamp_ms);
            prop_assert_eq!(decoded.target, intent.target);
        }
    }
}
