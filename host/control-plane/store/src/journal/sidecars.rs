//! Brings the leases and the audit records of sidecars into the journal.

use super::Journal;
use super::state::{JournalState, RecordEffects, SidecarChange};
use crate::store::SidecarAccount;
use kgents_audit::{AgentAuditEvent, Outcome, Record};
use kgents_budget::Entry;
use kgents_budget::lease::{Answer, LeaseLimits, Renewal, Report};
use kgents_exchange::ownership::TaskOwner;
use kgents_exchange::ports::{Audit as _, LogPosition};
use kgents_exchange::principal::Principal;
use kgents_types::Failure;

/// One record from a sidecar's log.
pub struct Shipped {
    /// How many records of that log are in the trail with this one.
    pub next: u64,
    /// The record.
    pub record: Record,
    /// The tasks and conversations that began with it.
    pub owners: Vec<TaskOwner>,
}

impl Journal {
    /// What is kept for a sidecar.
    pub fn sidecar(&self, id: &str) -> Option<SidecarAccount> {
        self.state.lock().sidecars.get(id).cloned()
    }

    /// Forgets the sidecars that hold no tokens, unless `keep` accepts their id.
    pub fn retain_sidecars(&self, keep: impl Fn(&str) -> bool) {
        let sidecars = &mut self.state.lock().sidecars;
        sidecars.retain(|id, account| account.grant.held() > 0 || keep(id));
    }

    /// Renews the lease of a sidecar, durably. `event` makes the record of a change.
    /// The future must run to its end.
    ///
    /// # Errors
    /// `Unavailable` when the log fails; the lease then counts as spent.
    pub async fn renew_lease(
        &self,
        id: &str,
        asked: (&Principal, Report),
        limits: LeaseLimits,
        event: impl FnOnce(&Renewal) -> AgentAuditEvent,
    ) -> Result<Answer, Failure> {
        let (answer, appended) = {
            let (now_ms, state) = (self.clock.now_ms(), &mut *self.state.lock());
            let grant = &mut state.sidecars.entry(id.to_owned()).or_default().grant;
            let (answer, renewal) = grant.renew(&mut state.ledger, asked, limits, now_ms);
            let appended = match renewal.entries.is_empty() {
                // A repeated report must not be answered before the first is durable.
                true => Ok(state.last),
                false => self
                    .append_lease(state, id, event(&renewal), renewal.entries)
                    .map(Some),
            };
            (answer, appended)
        };
        let kept = self.all_durable(appended).await;
        if kept.is_err() {
            let (now_ms, state) = (self.clock.now_ms(), &mut *self.state.lock());
            let account = state.sidecars.entry(id.to_owned()).or_default();
            account.grant.forfeit(&mut state.ledger, now_ms);
        }
        kept.map(|()| answer)
    }

    /// Counts a sidecar's lease as spent. `event` gets its account as it was.
    ///
    /// # Errors
    /// `Unavailable` when the log cannot take the record.
    pub fn forfeit_lease(
        &self,
        id: &str,
        event: impl FnOnce(&SidecarAccount) -> AgentAuditEvent,
    ) -> Result<LogPosition, Failure> {
        let (now_ms, state) = (self.clock.now_ms(), &mut *self.state.lock());
        let account = state.sidecars.entry(id.to_owned()).or_default();
        let event = event(account);
        let entry = account.grant.forfeit(&mut state.ledger, now_ms);
        self.append_lease(state, id, event, entry.into_iter().collect())
    }

    /// Appends the records of a sidecar that are not in the trail yet, durably. They follow its
    /// first `from` records. Returns how many of its records are in the trail, which is less
    /// than `from` if some are missing. The future must run to its end.
    ///
    /// # Errors
    /// `Unavailable` when the log fails. The sidecar then ships all of them again.
    pub async fn ingest(&self, id: &str, from: u64, records: Vec<Shipped>) -> Result<u64, Failure> {
        let before = self.sidecar(id).map_or(from, |account| account.shipped);
        if before < from {
            return Ok(before);
        }
        let mut appended = Ok(self.state.lock().last);
        for shipped in records {
            // One record at a time, so that the nucleus's own calls do not wait for a batch.
            let state = &mut *self.state.lock();
            let account = state.sidecars.entry(id.to_owned()).or_default();
            if shipped.next > account.shipped && appended.is_ok() {
                account.shipped = shipped.next;
                appended = self.append_shipped(state, id, shipped).map(Some);
            }
        }
        let kept = self.all_durable(appended).await;
        let sidecars = &mut self.state.lock().sidecars;
        let account = sidecars.entry(id.to_owned()).or_default();
        if kept.is_err() {
            account.shipped = before;
        }
        kept.map(|()| account.shipped)
    }

    fn append_shipped(
        &self,
        state: &mut JournalState,
        id: &str,
        shipped: Shipped,
    ) -> Result<LogPosition, Failure> {
        let Shipped {
            next,
            mut record,
            owners,
        } = shipped;
        for owner in &owners {
            self.tasks.remember(owner);
        }
        let (tasks, conversations): (Vec<_>, _) = owners.into_iter().partition(TaskOwner::is_task);
        let effects = RecordEffects {
            task: tasks.into_iter().next(),
            conversations,
            sidecar: Some(SidecarChange {
                id: id.to_owned(),
                shipped: Some(next),
                ..SidecarChange::default()
            }),
            ..RecordEffects::default()
        };
        match &mut record {
            Record::Intent(intent) => intent.carried = effects.raw(),
            Record::Outcome(outcome) => outcome.carried = effects.raw(),
        }
        state.append(&self.log, &record)
    }

    fn append_lease(
        &self,
        state: &mut JournalState,
        id: &str,
        event: AgentAuditEvent,
        ledger: Vec<Entry>,
    ) -> Result<LogPosition, Failure> {
        let grant = state.sidecars.get(id).map(|account| account.grant.clone());
        let effects = RecordEffects {
            at_ms: self.clock.now_ms(),
            sidecar: Some(SidecarChange {
                id: id.to_owned(),
                shipped: None,
                grant,
                ledger,
            }),
            ..RecordEffects::default()
        };
        let carried = effects.raw();
        state.append(&self.log, &Record::Outcome(Outcome { event, carried }))
    }

    async fn all_durable(&self, last: Result<Option<LogPosition>, Failure>) -> Result<(), Failure> {
        match last? {
            Some(last) => self.durable(last).await,
            None => Ok(()),
        }
    }
}
