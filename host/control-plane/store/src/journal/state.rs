//! The journal's in-memory state: the ledger, open reservations and the newest record. Both
//! appends and replay update it.

use super::{Error, unavailable};
use crate::store::{LedgerCheckpoint, SidecarAccount};
use crate::tasks::Tasks;
use kgents_audit::{Log, Record};
use kgents_budget::lease::Grant;
use kgents_budget::{Entry, Ledger};
use kgents_exchange::ownership::TaskOwner;
use kgents_exchange::ports::LogPosition;
use kgents_exchange::ports::Reservation;
use kgents_types::Failure;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The applied state, which may be ahead of the last checkpoint.
#[derive(Default)]
pub(super) struct JournalState {
    pub ledger: Ledger,
    /// Reservations of calls in flight, by event id.
    pub open: BTreeMap<String, Reservation>,
    pub sidecars: BTreeMap<String, SidecarAccount>,
    /// The newest record; none while nothing was appended.
    pub last: Option<LogPosition>,
}

/// The effects stored in an audit record, with everything needed to replay them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RecordEffects {
    /// Milliseconds since the epoch; selects the budget window.
    pub at_ms: u64,
    /// The applied ledger entries, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ledger: Vec<Entry>,
    /// A task that began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskOwner>,
    /// Conversations that began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conversations: Vec<TaskOwner>,
    /// What changed for a sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<SidecarChange>,
}

/// The new state of a sidecar's account.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SidecarChange {
    pub id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shipped: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
    /// Ledger entries of the lease, whose reservation outlasts this record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ledger: Vec<Entry>,
}

impl JournalState {
    pub fn append(&mut self, log: &Log, record: &Record) -> Result<LogPosition, Failure> {
        let place = log.append(record).map_err(|error| unavailable(&error))?;
        self.last = Some(place);
        Ok(place)
    }

    /// A checkpoint. `stored` is its position if nothing was appended or replayed.
    pub fn snapshot(&self, stored: u64) -> LedgerCheckpoint {
        LedgerCheckpoint {
            position: self.last.map_or(stored, |last| last.next().index()),
            ledger: self.ledger.clone(),
            open: self.open.clone(),
            sidecars: self.sidecars.clone(),
        }
    }

    /// Settles a call's reservation, if it has one, with the tokens used and the cost.
    pub fn settle(&mut self, event: &str, (used, micros): (u64, u64), at_ms: u64) -> Vec<Entry> {
        let Some(reserved) = self.open.remove(event) else {
            return Vec::new();
        };
        let spend = (micros > 0).then(|| Entry::Spend {
            account: reserved.account.clone(),
            micros,
        });
        [Entry::Settle { reserved, used }]
            .into_iter()
            .chain(spend)
            .inspect(|entry| self.ledger.replay(entry, at_ms))
            .collect()
    }

    /// Charges all open reservations as spent, because a restart interrupted their calls.
    pub fn interrupt(&mut self, now_ms: u64) {
        for (event, reservation) in std::mem::take(&mut self.open) {
            let tokens = reservation.tokens;
            tracing::warn!(
                event,
                tokens,
                "charging the reservation of an interrupted call as spent"
            );
            self.ledger.replay(
                &Entry::Spend {
                    account: reservation.account.clone(),
                    micros: reservation.cost_micros,
                },
                now_ms,
            );
            let entry = Entry::Settle {
                reserved: reservation,
                used: tokens,
            };
            self.ledger.replay(&entry, now_ms);
        }
    }

    pub fn replay(&mut self, position: u64, record: &Record, tasks: &Tasks) -> Result<(), Error> {
        let (event, carried, is_intent) = match record {
            Record::Intent(intent) => (&intent.event, &intent.carried, true),
            Record::Outcome(outcome) => (&outcome.event.metadata.name, &outcome.carried, false),
        };
        let carried: RecordEffects = match carried {
            None => RecordEffects::default(),
            Some(carried) => serde_json::from_str(carried.get())
                .map_err(|source| Error::Carried { position, source })?,
        };
        // Sidecars choose their event ids, so their records must not close local reservations.
        let closes_reservation = !is_intent && carried.sidecar.is_none();
        let reserved = closes_reservation
            .then(|| self.open.remove(event))
            .flatten();
        if let Some(change) = carried.sidecar {
            let account = self.sidecars.entry(change.id).or_default();
            account.shipped = change.shipped.unwrap_or(account.shipped);
            if let Some(grant) = change.grant {
                account.grant = grant;
            }
            for entry in &change.ledger {
                self.ledger.replay(entry, carried.at_ms);
            }
        }
        for entry in carried.ledger {
            match entry {
                Entry::Reserve(reservation) => {
                    self.open.insert(event.clone(), reservation.clone());
                    let entry = Entry::Reserve(reservation);
                    self.ledger.replay(&entry, carried.at_ms);
                }
                Entry::Settle {
                    reserved: mut settled,
                    used,
                } => {
                    // The intent may have been lost while the outcome survived. Release only the
                    // amount that was actually reserved.
                    (settled.tokens, settled.cost_micros) = reserved
                        .as_ref()
                        .map_or((0, 0), |reserved| (reserved.tokens, reserved.cost_micros));
                    let entry = Entry::Settle {
                        reserved: settled,
                        used,
                    };
                    self.ledger.replay(&entry, carried.at_ms);
                }
                entry => self.ledger.replay(&entry, carried.at_ms),
            }
        }
        for owner in carried.task.iter().chain(&carried.conversations) {
            tasks.remember(owner);
        }
        Ok(())
    }
}

impl RecordEffects {
    pub fn raw(&self) -> Option<Box<RawValue>> {
        let has_owners = self.task.is_some() || !self.conversations.is_empty();
        if self.ledger.is_empty() && !has_owners && self.sidecar.is_none() {
            return None;
        }
        serde_json::value::to_raw_value(self).ok()
    }
}
