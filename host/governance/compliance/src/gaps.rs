//! Distinguishes lost audit records from pending ones. Pure.
//!
//! A call without an outcome is lost once its process has restarted, or its sidecar is lost. Until
//! then it may still be running. A lost sidecar that reconnects ships its log, which closes its
//! gap.

use std::collections::HashMap;

use jiff::Timestamp;
use kgents_audit::{AgentAuditEvent, Intent, restores};
use kgents_types::audit::{ActionType, Reason};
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
    /// The gaps that no sidecar can close.
    permanent: Vec<(Cause, Timestamp)>,
}

/// The cause of a `GAP` event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// `kgents restore`.
    Restore,
    /// A sidecar had shipped records that the trail lacks, after a restore or any other rollback.
    Rollback,
    DatabaseLostWrites,
    SidecarRestored,
    RecordsDiscarded,
    SidecarLost,
}

impl Cause {
    /// The cause of a `GAP` that no sidecar can close.
    fn permanent(event: &AgentAuditEvent) -> Option<Self> {
        if event.spec.action.kind != ActionType::Gap || event.metadata.recorded_by.is_some() {
            return None;
        }
        match event.spec.decision.reason.as_ref()? {
            Reason::NucleusRestored if restores::is_restore(event) => Some(Self::Restore),
            Reason::NucleusRestored => Some(Self::Rollback),
            Reason::DatabaseLostWrites => Some(Self::DatabaseLostWrites),
            Reason::SidecarRestored => Some(Self::SidecarRestored),
            Reason::RecordsDiscarded => Some(Self::RecordsDiscarded),
            _ => None,
        }
    }

    /// The report's warning for `count` such gaps.
    pub fn warning(self, count: u64) -> String {
        match self {
            Self::Restore => format!(
                "Gap: the mesh was restored from a backup {count} times. The events between each backup and its restore are missing."
            ),
            Self::Rollback => format!(
                "Gap: {count} times, the trail lacked events that it had acknowledged, as after a restore, and they could not all be sent again."
            ),
            Self::DatabaseLostWrites => {
                format!("Gap: the database lost acknowledged writes {count} times.")
            }
            Self::SidecarRestored => format!(
                "Gap: a sidecar's own data was restored {count} times, and its unshipped events are missing."
            ),
            Self::RecordsDiscarded => format!(
                "Gap: {count} times, a sidecar had already discarded events that the trail lacks."
            ),
            Self::SidecarLost => format!(
                "Gap: sidecars were lost {count} times, and may not have shipped all their events."
            ),
        }
    }
}

/// The times of missing records: when each call began, or when its `GAP` event was recorded.
#[derive(Debug, Default)]
pub struct Missing {
    pub(crate) interrupted: Vec<Timestamp>,
    pub(crate) running: Vec<Timestamp>,
    pub(crate) gap_events: Vec<(Cause, Timestamp)>,
}

impl Tracker {
    pub fn intent(&mut self, intent: Intent) {
        self.open.insert(intent.event.to_string(), intent);
    }

    pub fn outcome(&mut self, event: &AgentAuditEvent, time: Timestamp) {
        let name = event.metadata.name.as_str();
        let action = &event.spec.action;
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
        if let Some(cause) = Cause::permanent(event) {
            self.permanent.push((cause, time));
            return;
        }
        match (&action.kind, about) {
            (ActionType::Recover, _) => self.interrupted.extend(
                self.open
                    .extract_if(|_, intent| sidecar(intent) == *recorder),
            ),
            (ActionType::Gap, Some(id)) => self.lost.push((id.to_owned(), time)),
            (ActionType::Sidecar, Some(id)) if has_returned() => {
                self.lost.retain(|(lost, _)| lost != id)
            }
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
            if sidecar(intent).is_some_and(is_lost) {
                missing.interrupted.extend(began(intent))
            } else {
                missing.running.extend(began(intent))
            }
        }
        let lost = self
            .lost
            .iter()
            .map(|(_, time)| (Cause::SidecarLost, *time));
        missing.gap_events.extend(lost.chain(self.permanent));
    }
}

/// The sidecar that shipped an intent, as the nucleus's journal noted it.
fn sidecar(intent: &Intent) -> Option<String> {
    let carried: Value = serde_json::from_str(intent.carried.as_ref()?.get()).ok()?;
    Some(carried.pointer("/sidecar/id")?.as_str()?.to_owned())
}
