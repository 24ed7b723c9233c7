//! Recognizes the `GAP` events, each of which says that the log lacks records.

use kgents_types::audit::{ActionType, Reason};
use serde::Serialize;

use crate::event::AgentAuditEvent;
use crate::record::Record;

/// The `action.target` of a gap in the nucleus's own records. A sidecar's gap names the sidecar.
pub const TARGET: &str = "audit:log";

/// Missing records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The name of its `GAP` event; `None` until the mesh starts.
    pub event: Option<String>,
    /// When that event was recorded, in RFC 3339.
    pub timestamp: Option<String>,
    /// [`TARGET`], or `sidecar:ID`.
    pub target: String,
    /// The cause.
    pub reason: Option<Reason>,
    /// What happened, and which records are missing.
    pub description: String,
}

impl Gap {
    /// A gap that the next start records.
    #[must_use]
    pub fn unrecorded(reason: Reason, description: String) -> Self {
        Self {
            event: None,
            timestamp: None,
            target: TARGET.to_owned(),
            reason: Some(reason),
            description,
        }
    }

    /// Whether `kgents restore` caused it.
    #[must_use]
    pub fn is_restore(&self) -> bool {
        self.target == TARGET && self.reason == Some(Reason::NucleusRestored)
    }

    /// Whether this is the gap of a sidecar that has returned, and so has shipped its records.
    fn ends_with_return_of(&self, sidecar: &str) -> bool {
        self.target == sidecar
            && matches!(
                self.reason,
                Some(Reason::SidecarLost | Reason::SidecarRevoked)
            )
    }
}

/// The gaps in consecutive records.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    pub open: Vec<Gap>,
    /// The targets of the lost sidecars that have returned, perhaps from a gap before these records.
    returned: Vec<String>,
}

impl Gaps {
    /// Decodes a record only if it may matter, since verification reads every record.
    pub fn note(&mut self, payload: &[u8]) {
        let text = str::from_utf8(payload).unwrap_or_default();
        if !text.contains(r#""GAP""#) && !text.contains(r#""returned"#) {
            return;
        }
        let Ok(Record::Outcome(outcome)) = Record::decode(payload) else {
            return;
        };
        let event = *outcome.event;
        // A sidecar could forge either event.
        if event.metadata.recorded_by.is_some() {
            return;
        }
        let action = event.spec.action;
        let description = action.operation.unwrap_or_default();
        match action.kind {
            ActionType::Gap => self.open.push(Gap {
                event: Some(event.metadata.name.to_string()),
                timestamp: Some(event.spec.timestamp.to_string()),
                target: action.target.to_string(),
                reason: event.spec.decision.reason,
                description,
            }),
            ActionType::Sidecar if description.starts_with("returned") => {
                self.close(action.target.to_string());
            }
            _ => {}
        }
    }

    /// Adds the gaps of the records that follow.
    pub fn extend(&mut self, later: Self) {
        for sidecar in later.returned {
            self.close(sidecar);
        }
        self.open.extend(later.open);
    }

    fn close(&mut self, sidecar: String) {
        self.open.retain(|gap| !gap.ends_with_return_of(&sidecar));
        self.returned.push(sidecar);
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
