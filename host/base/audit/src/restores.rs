//! Recognizes the event that a restored mesh records at its first start.

use kgents_types::audit::{ActionType, Reason};
use serde::Serialize;

use crate::event::AgentAuditEvent;
use crate::record::Record;

/// Its `action.target`. The gaps that sidecars then find have the same reason, and another target.
pub const TARGET: &str = "audit:log";

/// A restore, as the log records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Restore {
    /// The name of its `GAP` event; `None` until the mesh starts.
    pub event: Option<String>,
    /// When it happened, and which records are missing.
    pub description: String,
}

impl Restore {
    /// Decodes a record only if it may be such an event, since verification reads every record.
    pub(crate) fn in_record(payload: &[u8]) -> Option<Self> {
        if !str::from_utf8(payload)
            .ok()?
            .contains(Reason::NucleusRestored.as_str())
        {
            return None;
        }
        let Record::Outcome(outcome) = Record::decode(payload).ok()? else {
            return None;
        };
        is_restore(&outcome.event).then(|| Self {
            event: Some(outcome.event.metadata.name.to_string()),
            description: outcome.event.spec.action.operation.unwrap_or_default(),
        })
    }
}

/// Whether the nucleus recorded a restore with this event. A sidecar could forge the rest.
#[must_use]
pub fn is_restore(event: &AgentAuditEvent) -> bool {
    let action = &event.spec.action;
    action.kind == ActionType::Gap
        && action.target == TARGET
        && event.spec.decision.reason == Some(Reason::NucleusRestored)
        && event.metadata.recorded_by.is_none()
}
