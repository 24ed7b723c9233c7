//! Detects gaps between a sidecar's audit log and the nucleus's trail, for example after either is
//! restored from a backup. A `GAP` event records what is missing.

use crate::sidecars::Sidecars;
use kgents_peer::messages::{Batch, Continuity};
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::audit::{ActionType, Reason};
use std::sync::atomic::Ordering;

/// A mismatch between a sidecar's log and the trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Break {
    /// The sidecar's log was restored, so it reuses the numbers of shipped records.
    SidecarRestored,
    /// The trail lacks records that the nucleus had acknowledged.
    NucleusRestored,
    /// The sidecar no longer holds the next records.
    Discarded,
    /// The nucleus dropped the position of a sidecar that was away for a day.
    Forgotten,
}

/// `known` is the number of the sidecar's records in the trail. `from` is the batch's first index.
fn find_break(known: u64, from: u64, log: &Continuity) -> Option<Break> {
    if log.diverged_at == Some(known) && from <= known {
        Some(Break::SidecarRestored)
    } else if known == 0 && from > 0 && log.was_dormant {
        Some(Break::Forgotten)
    } else if known < from {
        Some(Break::NucleusRestored)
    } else {
        (known == from && known < log.first_kept).then_some(Break::Discarded)
    }
}

impl Sidecars {
    /// Notes that a restore of the nucleus already has its `GAP` event, to avoid a duplicate.
    pub fn note_restore(&self) {
        self.is_restore_recorded.store(true, Ordering::Relaxed);
    }

    /// Records any gap before this batch. Returns the index in the sidecar's log from which the
    /// batch is accepted, or `None` if the sidecar must send a different batch.
    pub(crate) async fn reconcile(
        &self,
        principal: &Principal,
        batch: &Batch,
        log: &Continuity,
    ) -> Result<Option<u64>, Failure> {
        let id = &batch.id;
        let from = batch.from;
        let journal = &self.services.journal;
        let known = journal.sidecar(id).unwrap_or_default().shipped;
        let gap = |reason: Reason, text: String| {
            tracing::warn!(
                sidecar = id,
                gap = text,
                reason = reason.as_str(),
                "the trail has a gap"
            );
            self.event(ActionType::Gap, principal.svid(), id, &text, Some(reason))
        };
        let (position, event) = match find_break(known, from, log) {
            None => return Ok((known == from).then_some(from)),
            Some(Break::NucleusRestored) => {
                if !self.is_restore_recorded.swap(true, Ordering::Relaxed) {
                    let text = format!(
                        "the sidecar says that {from} of its records were acknowledged, and the trail has {known}; \
                         after a restore of the nucleus, the calls that it served since the backup are missing"
                    );
                    let recorded = self.record(gap(Reason::NucleusRestored, text)).await;
                    self.is_restore_recorded
                        .store(recorded.is_ok(), Ordering::Relaxed);
                    recorded?;
                }
                return Ok(None);
            }
            Some(Break::SidecarRestored) => {
                let text = format!(
                    "its log was restored and continues after record {from}; of its earlier log, \
                     any records after the first {known} are missing"
                );
                (from, gap(Reason::SidecarRestored, text))
            }
            Some(Break::Discarded) => {
                let count = log.first_kept - known;
                let text = format!(
                    "{count} records after the first {known} are missing; the sidecar has discarded them"
                );
                (log.first_kept, gap(Reason::RecordsDiscarded, text))
            }
            Some(Break::Forgotten) => {
                let text = format!("resumed after record {from}");
                (
                    from,
                    self.event(ActionType::Sidecar, principal.svid(), id, &text, None),
                )
            }
        };
        journal.move_sidecar(id, position, event).await?;
        Ok((position >= log.first_kept).then_some(position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mismatch_of_log_and_trail_is_classified() {
        let log = |first_kept, diverged_at, was_dormant| Continuity {
            first_kept,
            diverged_at,
            was_dormant,
        };
        for (known, from, log, expected) in [
            (5, 5, log(5, None, true), None),
            // An acknowledgement was lost.
            (9, 5, log(0, None, false), None),
            (9, 5, log(0, Some(9), false), Some(Break::SidecarRestored)),
            // The request is repeated after it took effect.
            (7, 5, log(0, Some(9), false), None),
            (2, 5, log(4, None, true), Some(Break::NucleusRestored)),
            (0, 5, log(0, None, false), Some(Break::NucleusRestored)),
            (2, 2, log(4, None, false), Some(Break::Discarded)),
            (0, 5, log(4, None, true), Some(Break::Forgotten)),
        ] {
            assert_eq!(find_break(known, from, &log), expected, "{known} {from}");
        }
    }
}
