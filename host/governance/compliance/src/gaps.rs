//! Distinguishes lost audit records from pending ones. Pure.
//!
//! A call without an outcome is lost once its process has restarted, or its sidecar is lost. Until
//! then it may still be running. A lost sidecar that reconnects ships its log, which closes its
//! gap.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use kgents_audit::{AgentAuditEvent, Intent, gaps};
use kgents_types::audit::{ActionType, Method, Reason};
use serde::{Deserialize, Serialize};

/// The state of one trail after the records so far.
#[derive(Default, Serialize, Deserialize)]
pub struct Tracker {
    /// Intents without an outcome, by [`Intent::key`].
    open: HashMap<String, Intent>,
    /// The intents without an outcome whose process has restarted.
    interrupted: HashMap<String, Intent>,
    /// For each call that was cut off, the index of the record that says so.
    #[serde(default)]
    found_at: HashMap<String, u64>,
    /// The sidecars that have not returned, and when each was lost.
    lost: Vec<(String, Timestamp)>,
    /// The gaps that no sidecar can close.
    permanent: Vec<GapEvent>,
    /// The time of the nucleus's last event, apart from those of a recovery.
    last_time: Option<Timestamp>,
}

/// A `GAP` event.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct GapEvent {
    pub cause: Cause,
    /// The earliest time of the missing records; `None` if they may be of any earlier time.
    pub since: Option<Timestamp>,
    /// When it was recorded.
    pub time: Timestamp,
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
    /// The log of the nucleus or of a sidecar was removed, cut short or damaged.
    LogLost,
}

impl Cause {
    /// The cause of a `GAP` that no sidecar can close.
    fn permanent(event: &AgentAuditEvent) -> Option<Self> {
        if event.spec.action.kind != ActionType::Gap || event.metadata.recorded_by.is_some() {
            return None;
        }
        match event.spec.decision.reason.as_ref()? {
            Reason::NucleusRestored if gaps::is_restore(event) => Some(Self::Restore),
            Reason::NucleusRestored => Some(Self::Rollback),
            Reason::DatabaseLostWrites => Some(Self::DatabaseLostWrites),
            Reason::SidecarRestored => Some(Self::SidecarRestored),
            Reason::RecordsDiscarded => Some(Self::RecordsDiscarded),
            Reason::LogLost => Some(Self::LogLost),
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
            Self::LogLost => format!(
                "Gap: an audit log was removed, cut short or damaged {count} times, so events are missing."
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
    pub(crate) gap_events: Vec<GapEvent>,
}

impl Tracker {
    /// Takes the next record, if it is an intent.
    pub fn intent(&mut self, intent: Intent) {
        self.open.insert(intent.key(), intent);
    }

    /// Takes the next record, if it is an outcome. `time` is the event's start.
    pub fn outcome(&mut self, index: u64, event: &AgentAuditEvent, time: Timestamp) {
        let key = event.intent_key();
        let action = &event.spec.action;
        self.found_at.remove(&*key);
        self.open
            .remove(&*key)
            .or_else(|| self.interrupted.remove(&*key));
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
            // A gap in the nucleus's own records begins after the last of them.
            let is_own = action.target == gaps::TARGET;
            let since = if is_own { self.last_time } else { Some(time) };
            self.permanent.push(GapEvent { cause, since, time });
            return;
        }
        if recorder.is_none() && action.method != Method::Recovery {
            self.last_time = Some(time);
        }
        match (&action.kind, about) {
            (ActionType::Recover, _) => {
                let names: Option<HashSet<&str>> =
                    action.diff.as_ref().map(|diff| diff.lines().collect());
                self.interrupt(index, |intent| {
                    let is_named = |names: &HashSet<&str>| names.contains(intent.event.as_str());
                    intent.sidecar() == *recorder && names.as_ref().is_none_or(is_named)
                });
            }
            (ActionType::Gap, Some(id)) => {
                self.lost.push((id.to_owned(), time));
                let lost = self
                    .open
                    .iter()
                    .filter(|(_, intent)| intent.sidecar().as_deref() == Some(id));
                self.found_at
                    .extend(lost.map(|(key, _)| (key.clone(), index)));
            }
            (ActionType::Sidecar, Some(id)) if has_returned() => {
                self.lost.retain(|(lost, _)| lost != id);
                self.found_at.retain(|key, _| {
                    let open = self.open.get(key);
                    open.is_none_or(|intent| intent.sidecar().as_deref() != Some(id))
                });
            }
            _ => {}
        }
    }

    /// Marks the open calls that `is_cut_off` selects, as of the record at `index`.
    pub(crate) fn interrupt(&mut self, index: u64, is_cut_off: impl Fn(&Intent) -> bool) {
        for (key, intent) in self.open.extract_if(|_, intent| is_cut_off(intent)) {
            self.found_at.entry(key.clone()).or_insert(index);
            self.interrupted.insert(key, intent);
        }
    }

    /// The calls that a crash or the loss of a sidecar has cut off, each with the index of the record
    /// that says so. They are in no particular order.
    pub fn cut_off(&self) -> impl Iterator<Item = (u64, &Intent)> {
        self.found_at.iter().filter_map(|(key, index)| {
            let intent = self.interrupted.get(key).or_else(|| self.open.get(key))?;
            Some((*index, intent))
        })
    }

    pub(crate) fn finish(self, missing: &mut Missing) {
        let began =
            |intent: &Intent| Timestamp::from_millisecond(intent.timestamp_ms.cast_signed()).ok();
        missing
            .interrupted
            .extend(self.interrupted.values().filter_map(began));
        for intent in self.open.values() {
            let is_lost = |id: String| self.lost.iter().any(|(lost, _)| *lost == id);
            if intent.sidecar().is_some_and(is_lost) {
                missing.interrupted.extend(began(intent))
            } else {
                missing.running.extend(began(intent))
            }
        }
        let lost = self.lost.iter().map(|(_, time)| GapEvent {
            cause: Cause::SidecarLost,
            since: Some(*time),
            time: *time,
        });
        missing.gap_events.extend(lost.chain(self.permanent));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn intent(sidecar: Option<&str>) -> Intent {
        let intent = json!({ "event": "evt", "timestamp_ms": 1, "svid": "a", "action": "INVOKE",
            "target": "b", "carried": sidecar.map(|id| json!({ "sidecar": { "id": id } })) });
        serde_json::from_str(&intent.to_string()).unwrap()
    }

    fn outcome(sidecar: Option<&str>) -> AgentAuditEvent {
        serde_json::from_value(json!({
            "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent",
            "metadata": { "name": "evt", "recordedBy": sidecar },
            "spec": {
                "timestamp": "2025-12-01T00:00:00.000Z",
                "agent": { "name": "a", "svid": "a", "cluster": "eu" },
                "action": { "type": "INVOKE", "target": "b", "method": "m", "input_hash": "" },
                "decision": { "outcome": "ALLOWED", "policy": "p", "policies_checked": [], "latency_ms": 1 },
                "trace": { "trace_id": "0", "span_id": "0" },
            },
        }))
        .unwrap()
    }

    #[test]
    fn only_the_process_that_wrote_an_intent_completes_it() {
        for owner in [None, Some("honest")] {
            let mut tracker = Tracker::default();
            tracker.intent(intent(owner));
            tracker.intent(intent(Some("liar")));
            tracker.outcome(9, &outcome(Some("liar")), Timestamp::UNIX_EPOCH);
            tracker.outcome(9, &outcome(Some("liar")), Timestamp::UNIX_EPOCH);
            assert_eq!(tracker.open.len(), 1);
            tracker.outcome(9, &outcome(owner), Timestamp::UNIX_EPOCH);
            assert!(tracker.open.is_empty());
        }
    }

    fn notice(kind: ActionType, target: &str, diff: Option<&str>) -> AgentAuditEvent {
        let mut event = outcome(None);
        event.metadata.name = "notice".into();
        event.spec.action.kind = kind;
        event.spec.action.target = target.into();
        event.spec.action.diff = diff.map(str::to_owned);
        event
    }

    #[test]
    fn a_call_is_cut_off_from_the_end_of_its_process_until_a_late_outcome() {
        for (sidecar, kind, target, names, is_cut_off) in [
            (None, ActionType::Recover, "audit:log", None, true),
            (
                None,
                ActionType::Recover,
                "audit:log",
                Some("other\nevt"),
                true,
            ),
            (None, ActionType::Recover, "audit:log", Some("other"), false),
            (Some("a"), ActionType::Recover, "audit:log", None, false),
            (Some("a"), ActionType::Gap, "sidecar:a", None, true),
            (Some("a"), ActionType::Gap, "sidecar:b", None, false),
        ] {
            let mut tracker = Tracker::default();
            tracker.intent(intent(sidecar));
            assert_eq!(tracker.cut_off().count(), 0);
            tracker.outcome(7, &notice(kind, target, names), Timestamp::UNIX_EPOCH);
            let found: Vec<u64> = tracker.cut_off().map(|(index, _)| index).collect();
            assert_eq!(
                found,
                Vec::from_iter(is_cut_off.then_some(7)),
                "{target} {names:?}"
            );
            tracker.outcome(8, &outcome(sidecar), Timestamp::UNIX_EPOCH);
            assert_eq!(tracker.cut_off().count(), 0);
        }
    }
}
