//! Distinguishes lost audit records from pending ones. Pure.
//!
//! A call without an outcome is lost once its process has restarted, or its sidecar is lost. Until
//! then it may still be running. A lost sidecar that reconnects ships its log, which closes its
//! gap.

use std::collections::HashMap;

use jiff::Timestamp;
use kgents_audit::{AgentAuditEvent, Intent};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The state of one trail after the records so far.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tracker {
    /// Intents without an outcome, by event.
    open: HashMap<String, Intent>,
    /// The intents without an outcome whose process has restarted.
    interrupted: HashMap<String, Intent>,
    /// The sidecars that have not returned, and when each was lost.
    lost: Vec<(String, Timestamp)>,
    /// The times of gaps caused by restoring a backup. These gaps are permanent.
    restores: Vec<Timestamp>,
}

/// The times of missing records: when each call began, or when its `GAP` event was recorded.
#[derive(Debug, Default)]
pub struct Missing {
    pub(crate) interrupted: Vec<Timestamp>,
    pub(crate) running: Vec<Timestamp>,
    pub(crate) gap_events: Vec<Timestamp>,
}

impl Tracker {
    pub fn intent(&mut self, intent: Intent) {
        self.open.insert(intent.event.to_string(), intent);
    }

    pub fn outcome(&mut self, event: &AgentAuditEvent, time: Timestamp) {
        let (name, action) = (event.metadata.name.as_str(), &event.spec.action);
        self.open
            .remove(name)
            .or_else(|| self.interrupted.remove(name));
        let recorder = &event.metadata.recorded_by;
        // Only the nucleus reports on sidecars.
        let about = action
            .target
            .strip_prefix("sidecar:")
            .filter(|_| recorder.is_none());
        let has_returned = || {
            action
                .operation
                .as_ref()
                .is_some_and(|text| text.starts_with("returned"))
        };
        let is_restore = matches!(
            event.spec.decision.reason.as_deref(),
            Some("NUCLEUS_RESTORED" | "SIDECAR_RESTORED" | "RECORDS_DISCARDED")
        );
        match (action.kind.as_str(), about) {
            ("GAP", _) if is_restore && recorder.is_none() => self.restores.push(time),
            ("RECOVER", _) => self.interrupted.extend(
                self.open
                    .extract_if(|_, intent| sidecar(intent) == *recorder),
            ),
            ("GAP", Some(id)) => self.lost.push((id.to_owned(), time)),
            ("SIDECAR", Some(id)) if has_returned() => self.lost.retain(|(lost, _)| lost != id),
            _ => {}
        }
    }

    pub fn finish(self, missing: &mut Missing) {
        let began =
            |intent: &Intent| Timestamp::from_millisecond(intent.timestamp_ms.cast_signed()).ok();
        missing
            .interrupted
            .extend(self.interrupted.values().filter_map(began));
        for intent in self.open.values() {
            let is_lost = |id: String| self.lost.iter().any(|(lost, _)| *lost == id);
            match sidecar(intent).is_some_and(is_lost) {
                true => missing.interrupted.extend(began(intent)),
                false => missing.running.extend(began(intent)),
            }
        }
        let lost = self.lost.iter().map(|(_, time)| *time);
        missing.gap_events.extend(lost.chain(self.restores));
    }
}

/// The sidecar that shipped an intent, as the nucleus's journal noted it.
fn sidecar(intent: &Intent) -> Option<String> {
    let carried: Value = serde_json::from_str(intent.carried.as_ref()?.get()).ok()?;
    Some(carried.pointer("/sidecar/id")?.as_str()?.to_owned())
}
