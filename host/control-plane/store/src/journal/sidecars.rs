//! Records the budget leases and shipped audit records of sidecars in the journal.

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
    /// The number of the sidecar's records up to and including this one.
    pub next: u64,
    /// The record.
    pub record: Record,
    /// The tasks and conversations that began with it.
    pub owners: Vec<TaskOwner>,
}

impl Journal {
    /// Returns a sidecar's lease and audit position.
    pub fn sidecar(&self, id: &str) -> Option<SidecarAccount> {
        self.state.lock().sidecars.get(id).cloned()
    }

    /// Forgets the sidecars that hold no tokens, unless `keep` accepts their id.
    pub fn retain_sidecars(&self, keep: impl Fn(&str) -> bool) {
        let sidecars = &mut self.state.lock().sidecars;
        sidecars.retain(|id, account| account.grant.held() > 0 || keep(id));
    }

    /// Renews a sidecar's lease durably. `event` builds the audit event if the ledger changes.
    /// Not cancel safe.
    ///
    /// # Errors
    /// `Unavailable` when the log fails; the lease then counts as spent.
    pub async fn renew_lease(
        &self,
        id: &str,
        request: (&Principal, Report),
        limits: LeaseLimits,
        event: impl FnOnce(&Renewal) -> AgentAuditEvent,
    ) -> Result<Answer, Failure> {
        let (answer, appended) = {
            let (now_ms, state) = (self.clock.now_ms(), &mut *self.state.lock());
            let grant = &mut state.sidecars.entry(id.to_owned()).or_default().grant;
            let (principal, report) = request;
            let (answer, renewal) =
                grant.renew(&mut state.ledger, principal, report, limits, now_ms);
            let appended = match renewal.entries.is_empty() {
                // A repeated report must not be answered before the first is durable.
                true => Ok(state.last),
                false => self
                    .append_lease(state, id, event(&renewal), renewal.entries)
                    .map(Some),
            };
            (answer, appended)
        };
        let result = self.wait_durable(appended).await;
        if result.is_err() {
            let (now_ms, state) = (self.clock.now_ms(), &mut *self.state.lock());
            let account = state.sidecars.entry(id.to_owned()).or_default();
            account.grant.forfeit(&mut state.ledger, now_ms);
        }
        result.map(|()| answer)
    }

    /// Counts a sidecar's lease as spent. `event` receives the account before the change.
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

    /// Durably appends a sidecar's records, which start at index `from` of its log, and skips
    /// duplicates. Returns how many of its records the trail has; less than `from` means that
    /// there is a gap. Not cancel safe.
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
        let result = self.wait_durable(appended).await;
        let sidecars = &mut self.state.lock().sidecars;
        let account = sidecars.entry(id.to_owned()).or_default();
        if result.is_err() {
            account.shipped = before;
        }
        result.map(|()| account.shipped)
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

    async fn wait_durable(
        &self,
        last: Result<Option<LogPosition>, Failure>,
    ) -> Result<(), Failure> {
        match last? {
            Some(last) => self.durable(last).await,
            None => Ok(()),
        }
    }
}
