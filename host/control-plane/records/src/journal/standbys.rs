//! Records the calls that standby replicas serve.
//!
//! A standby sends one batch of records at a time, and repeats it until some leader answers. Each
//! record says where in which batch it was, so the next leader appends only the missing ones. The
//! reservations of a standby's calls outlast the leader that made them.

use std::collections::{BTreeMap, BTreeSet};

use kgents_audit::{AgentAuditEvent, Intent};
use kgents_ports::{Effects, LogPosition, Reservation};
use kgents_types::Failure;
use serde::{Deserialize, Serialize};

use super::Journal;
use crate::store::StandbyAccount;

/// A standby that has been without calls for this long repeats no batch.
const FORGET_AFTER_MS: u64 = 24 * 60 * 60 * 1000;

/// The place of a record among those of a standby.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the standby's process.
    pub standby: String,
    /// The number of the batch.
    pub batch: u64,
    /// The record's index in the batch.
    pub index: usize,
}

/// What the journal knows of a standby's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// It is not appended.
    New,
    /// It is durable, or will be once this position is.
    Appended(Option<LogPosition>),
    /// An earlier leader has applied it, but could not write it.
    Lost,
    /// The standby has sent a later batch, so it no longer waits for this one.
    Superseded,
}

/// The accounts of all standbys, by id.
#[derive(Default)]
pub(super) struct Standbys {
    pub accounts: BTreeMap<String, StandbyAccount>,
    /// The last batch that each standby has sent to this process, also if it added no record.
    batches: BTreeMap<String, u64>,
    /// The positions of this process's records in each standby's last batch, by index.
    pub positions: BTreeMap<String, BTreeMap<usize, LogPosition>>,
    /// How often each standby with open calls has been checked since it was last heard.
    silences: BTreeMap<String, u32>,
    /// Set once standbys are told to send nothing more to this process.
    is_withdrawn: bool,
}

impl Standbys {
    pub fn restore(mut accounts: BTreeMap<String, StandbyAccount>, now_ms: u64) -> Self {
        accounts.retain(|_, account| {
            !account.open.is_empty() || now_ms.saturating_sub(account.seen_ms) < FORGET_AFTER_MS
        });
        Self {
            accounts,
            ..Self::default()
        }
    }

    /// Notes a record of `event`. `position` is `None` when the log is replayed.
    pub fn note(&mut self, origin: &Origin, record: Noted, position: Option<LogPosition>) {
        let account = self.accounts.entry(origin.standby.clone()).or_default();
        let positions = self.positions.entry(origin.standby.clone()).or_default();
        if account.batch != origin.batch {
            account.batch = origin.batch;
            account.appended = BTreeSet::new();
            account.lost.clear();
            positions.clear();
        }
        account.appended.insert(origin.index);
        positions.extend(position.map(|position| (origin.index, position)));
        account.seen_ms = record.at_ms;
        if record.is_intent {
            account.open.insert(record.event);
        } else {
            account.open.remove(&record.event);
            account.model_tokens.remove(&record.event);
        }
    }

    /// Whether a standby serves the call of this event.
    pub fn serves(&self, event: &str) -> bool {
        let mut accounts = self.accounts.values();
        accounts.any(|account| account.open.contains(event))
    }

    fn known(&mut self, origin: &Origin) -> Known {
        let account = self.accounts.get(&origin.standby);
        let latest = self.batches.entry(origin.standby.clone()).or_default();
        *latest = origin
            .batch
            .max(*latest)
            .max(account.map_or(0, |account| account.batch));
        if origin.batch < *latest {
            return Known::Superseded;
        }
        if !account.is_some_and(|account| {
            account.batch == origin.batch && account.appended.contains(&origin.index)
        }) {
            return Known::New;
        }
        if account.is_some_and(|account| account.lost.contains(&origin.index)) {
            return Known::Lost;
        }
        let positions = self.positions.get(&origin.standby);
        Known::Appended(positions.and_then(|positions| positions.get(&origin.index).copied()))
    }

    /// Counts one check, and takes the calls of the standbys that were silent for `checks_max`.
    fn expire(&mut self, checks_max: u32) -> Vec<String> {
        let mut events = Vec::new();
        for (id, account) in &mut self.accounts {
            if account.open.is_empty() || self.is_withdrawn {
                continue;
            }
            let checks = self.silences.entry(id.clone()).or_default();
            *checks = checks.saturating_add(1);
            if *checks > checks_max {
                events.extend(std::mem::take(&mut account.open));
            }
        }
        events
    }
}

/// The facts of a record that a standby's account needs.
pub(super) struct Noted {
    pub event: String,
    pub is_intent: bool,
    pub at_ms: u64,
}

impl Journal {
    /// Looks a standby's record up. The caller must append a new one before it asks again.
    pub fn known(&self, origin: &Origin) -> Known {
        self.state.lock().standbys.known(origin)
    }

    /// Whether this event has an intent from a standby, and no outcome.
    pub fn is_open_at_standby(&self, event: &str) -> bool {
        self.state.lock().standbys.serves(event)
    }

    /// The ids of the standbys that serve calls.
    pub fn busy_standbys(&self) -> BTreeSet<String> {
        let state = self.state.lock();
        let accounts = state.standbys.accounts.iter();
        let busy = accounts.filter(|(_, account)| !account.open.is_empty());
        busy.map(|(id, _)| id.clone()).collect()
    }

    /// Like `Audit::intend`, for a standby. Call [`Self::end_batch`] after the batch's last record.
    pub fn intend_for(
        &self,
        origin: Origin,
        intent: Intent,
        reserve: Option<Reservation>,
    ) -> Result<LogPosition, Failure> {
        self.append_intent(intent, reserve, Some(origin))
    }

    /// Like `Audit::conclude`, for a standby. Call [`Self::end_batch`] after the batch's last record.
    pub fn conclude_for(
        &self,
        origin: Origin,
        event: AgentAuditEvent,
        effects: Effects,
    ) -> Result<LogPosition, Failure> {
        self.append_outcome(event, effects, Some(origin))
    }

    /// Starts the write of a standby's batch.
    pub fn end_batch(&self) {
        self.log.end_batch();
    }

    /// Notes that a standby is running.
    pub fn heard_from(&self, standby: &str) {
        self.state.lock().standbys.silences.remove(standby);
    }

    /// Stops counting the silence of standbys, which now wait for the next leader.
    pub fn withdraw_from_standbys(&self) {
        self.state.lock().standbys.is_withdrawn = true;
    }

    /// Charges the reservations of standbys that have not been heard from in `checks_max` calls of
    /// this function. Returns the events of their calls. A late outcome is still recorded.
    pub fn expire_standbys(&self, checks_max: u32) -> Vec<String> {
        let now_ms = self.clock.now_ms();
        let state = &mut *self.state.lock();
        let events = state.standbys.expire(checks_max);
        for event in &events {
            if let Some(reservation) = state.open.remove(event.as_str()) {
                state.charge_interrupted(event, reservation, now_ms);
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(batch: u64, index: usize) -> Origin {
        Origin {
            standby: "s".to_owned(),
            batch,
            index,
        }
    }

    fn intent(event: &str) -> Noted {
        Noted {
            event: event.to_owned(),
            is_intent: true,
            at_ms: 5,
        }
    }

    #[test]
    fn the_next_leader_knows_which_records_of_a_batch_are_appended() {
        let mut first = Standbys::default();
        let position = Some(LogPosition::at(9));
        first.note(&origin(1, 0), intent("a"), position);
        first.note(&origin(2, 1), intent("b"), position);
        assert_eq!(first.known(&origin(2, 1)), Known::Appended(position));
        first.note(&origin(2, 2), intent("c"), position);
        first.accounts.get_mut("s").unwrap().lost.insert(2);
        let mut next = Standbys::restore(first.accounts, FORGET_AFTER_MS * 2);
        for (batch, index, known) in [
            (1, 0, Known::Superseded),
            (2, 0, Known::New),
            (2, 1, Known::Appended(None)),
            (2, 2, Known::Lost),
            (3, 1, Known::New),
            (2, 0, Known::Superseded),
        ] {
            assert_eq!(next.known(&origin(batch, index)), known, "{batch} {index}");
        }
    }

    #[test]
    fn only_the_calls_of_a_standby_that_stays_silent_expire() {
        let mut standbys = Standbys::default();
        standbys.note(&origin(1, 0), intent("a"), None);
        assert!(standbys.expire(1).is_empty());
        standbys.silences.clear();
        assert!(standbys.expire(1).is_empty() && standbys.serves("a"));
        assert_eq!(standbys.expire(1), ["a"]);
        assert!(!standbys.serves("a"));
    }
}
