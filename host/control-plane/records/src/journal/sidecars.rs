//! Records the budget leases and shipped audit records of sidecars in the journal.

use super::Journal;
use super::effects::{RecordEffects, SidecarChange};
use super::state::JournalState;
use crate::store::SidecarAccount;
use kgents_audit::{AgentAuditEvent, Record};
use kgents_budget::Entry;
use kgents_budget::lease::{Advance, Answer, Cover, LeaseLimits, Renewal, Report};
use kgents_ports::delegation::{ChainEffects, Restorer};
use kgents_ports::ownership::TaskOwner;
use kgents_ports::principal::Principal;
use kgents_ports::{Audit as _, LogPosition};
use kgents_types::{Failure, FailureKind};

/// One record from a sidecar's log.
pub struct Shipped {
    /// The sidecar's SPIFFE ID. The record counts against its share of the disk, for any caller.
    pub sender: smol_str::SmolStr,
    /// The number of the sidecar's records up to and including this one.
    pub next: u64,
    /// The fingerprint of the record as the sidecar wrote it.
    pub fingerprint: u32,
    /// The record.
    pub record: Record,
    /// The tasks and conversations that began with it.
    pub owners: Vec<TaskOwner>,
    /// The task that it has cancelled, if any.
    pub chain: ChainEffects,
}

impl Journal {
    /// Returns a sidecar's lease and audit position.
    pub fn sidecar(&self, id: &str) -> Option<SidecarAccount> {
        self.state.lock().sidecars.get(id).cloned()
    }

    /// Forgets the sidecars that hold no tokens, unless `keep` accepts their id.
    pub fn retain_sidecars(&self, keep: impl Fn(&str) -> bool) {
        let JournalState {
            sidecars,
            arrears,
            advances,
            ..
        } = &mut *self.state.lock();
        let is_gone =
            |id: &String, account: &mut SidecarAccount| account.grant.held() == 0 && !keep(id);
        for (_, SidecarAccount { grant, .. }) in sidecars.extract_if(.., is_gone) {
            if let Some((_, arrears)) = arrears.get_mut(grant.consumer()) {
                let mut cover = Cover::default();
                grant.add_to(&mut cover, "");
                arrears.add_paid(cover.forfeited);
            }
        }
        let holders = sidecars.values().map(|account| account.grant.consumer());
        let holders: foldhash::HashSet<_> = holders.collect();
        arrears.retain(|name, (_, arrears)| arrears.is_behind() || holders.contains(name.as_str()));
        advances.retain(|name, _| holders.contains(name.as_str()));
    }

    /// Renews a sidecar's lease durably. `event` builds the audit event if the ledger changes.
    /// Not cancel safe.
    ///
    /// # Errors
    /// `Unavailable` when the log fails or another renewal is pending. Nothing changes then, and the
    /// next report repeats the totals.
    pub async fn renew_lease(
        &self,
        id: &str,
        request: (&Principal, Report),
        limits: LeaseLimits,
        event: impl FnOnce(&Renewal) -> AgentAuditEvent,
    ) -> Result<Answer, Failure> {
        let _undoable = self.undoable.read().await;
        let now_ms = self.clock.now_ms();
        let (principal, report) = request;
        let (answer, renewal, before, after, counted, appended) = {
            let state = &mut *self.state.lock();
            let account = state.sidecars.entry(id.to_owned()).or_default();
            // A repeated report must not be answered with a grant that may still be undone.
            if account.is_renewing {
                let message = "the previous renewal of this lease is not recorded yet";
                return Err(Failure::new(FailureKind::Unavailable, message));
            }
            let before = account.grant.clone();
            let grant = &mut account.grant;
            let (answer, mut renewal) =
                grant.renew(&mut state.ledger, principal, report, limits, now_ms);
            if renewal.entries.is_empty() {
                return Ok(answer);
            }
            let after = grant.clone();
            account.is_renewing = true;
            let counted = state.count_report(principal, &mut renewal, now_ms);
            let changes = (renewal.entries.clone(), counted.advance.clone());
            let appended = self.append_lease(state, id, event(&renewal), changes);
            (answer, renewal, before, after, counted, appended)
        };
        let result = self.wait_durable(appended.map(Some)).await;
        let state = &mut *self.state.lock();
        let account = state.sidecars.entry(id.to_owned()).or_default();
        account.is_renewing = false;
        // Do not restore a lease that was forfeited in the meantime.
        if result.is_err() && account.grant == after {
            renewal.undo(&mut state.ledger, now_ms);
            account.grant = before;
            state.undo_report(principal, renewal.reported, counted);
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
        let now_ms = self.clock.now_ms();
        let state = &mut *self.state.lock();
        let account = state.sidecars.entry(id.to_owned()).or_default();
        let event = event(account);
        let entry = account.grant.forfeit(&mut state.ledger, now_ms);
        self.append_lease(state, id, event, (entry.into_iter().collect(), None))
    }

    /// Ends the lease of a sidecar whose identity is revoked. `event` receives the account after
    /// the change, and the tokens that count as spent.
    ///
    /// # Errors
    /// `Unavailable` when the log cannot take the record.
    pub fn revoke_lease(
        &self,
        id: &str,
        event: impl FnOnce(&SidecarAccount, u64) -> AgentAuditEvent,
    ) -> Result<LogPosition, Failure> {
        let now_ms = self.clock.now_ms();
        let state = &mut *self.state.lock();
        let account = state.sidecars.entry(id.to_owned()).or_default();
        let before = account.grant.forfeited();
        let entry = account.grant.revoke(&mut state.ledger, now_ms);
        let event = event(account, account.grant.forfeited().saturating_sub(before));
        self.append_lease(state, id, event, (entry.into_iter().collect(), None))
    }

    /// Durably appends a sidecar's records, which start at index `from` of its log, and skips
    /// duplicates. Returns how many of its records the trail has; less than `from` means that
    /// there is a gap. It stops early at the end of the sender's share of the disk. Not cancel safe.
    ///
    /// # Errors
    /// `Unavailable` when the log fails. The sidecar then ships all of them again.
    pub async fn ingest(&self, id: &str, from: u64, records: Vec<Shipped>) -> Result<u64, Failure> {
        let _undoable = self.undoable.read().await;
        let account = self.sidecar(id);
        let fingerprint = account.as_ref().and_then(|account| account.fingerprint);
        let before = account.map_or(from, |account| account.shipped);
        if before < from {
            return Ok(before);
        }
        let mut appended = Ok(Vec::new());
        let earlier = self.state.lock().last;
        let has_room = |shipped: &Shipped| self.disk_shares.check(&shipped.sender).is_ok();
        for shipped in records.into_iter().take_while(has_room) {
            // One record at a time, so that the nucleus's own calls do not wait for a batch.
            let state = &mut *self.state.lock();
            let account = state.sidecars.entry(id.to_owned()).or_default();
            if shipped.next > account.shipped
                && let Ok(mut positions) = appended.as_mut().map(std::mem::take)
            {
                account.shipped = shipped.next;
                account.fingerprint = Some(shipped.fingerprint);
                appended = self.append_shipped(state, id, shipped).map(|position| {
                    positions.push(position);
                    positions
                });
            }
        }
        // A write can fail and the next one succeed, so the last record says nothing of the others.
        let all_durable = async {
            let positions = appended?;
            let earlier = earlier.filter(|_| positions.is_empty());
            for position in positions.into_iter().chain(earlier) {
                self.durable(position).await?;
            }
            Ok(())
        };
        let result: Result<(), Failure> = all_durable.await;
        let sidecars = &mut self.state.lock().sidecars;
        let account = sidecars.entry(id.to_owned()).or_default();
        if result.is_err() {
            account.shipped = before;
            account.fingerprint = fingerprint;
        }
        result.map(|()| account.shipped)
    }

    /// Durably sets how many of a sidecar's records count as shipped, with an event that says why.
    /// Not cancel safe.
    ///
    /// # Errors
    /// `Unavailable` when the log fails. The position is then unchanged.
    pub async fn move_sidecar(
        &self,
        id: &str,
        shipped: u64,
        event: AgentAuditEvent,
    ) -> Result<(), Failure> {
        let _undoable = self.undoable.read().await;
        let effects = RecordEffects {
            sidecar: Some(SidecarChange {
                id: id.to_owned(),
                shipped: Some(shipped),
                ..SidecarChange::default()
            }),
            ..RecordEffects::default()
        };
        let carried = effects.raw();
        let (position, before) = {
            let state = &mut *self.state.lock();
            let position = state.append(&self.log, Record::outcome(event, carried))?;
            let account = state.sidecars.entry(id.to_owned()).or_default();
            let before = (account.shipped, account.fingerprint.take());
            account.shipped = shipped;
            (position, before)
        };
        self.durable(position).await.inspect_err(|_| {
            if let Some(account) = self.state.lock().sidecars.get_mut(id) {
                (account.shipped, account.fingerprint) = before;
            }
        })
    }

    fn append_shipped(
        &self,
        state: &mut JournalState,
        id: &str,
        shipped: Shipped,
    ) -> Result<LogPosition, Failure> {
        let Shipped {
            sender,
            next,
            fingerprint,
            mut record,
            owners,
            chain,
        } = shipped;
        let at_ms = if chain.is_empty() {
            0
        } else {
            self.clock.now_ms()
        };
        Restorer::new(self.calls()).apply(chain.clone(), at_ms);
        for owner in &owners {
            self.tasks.remember(owner);
        }
        let (tasks, conversations): (Vec<_>, _) = owners.into_iter().partition(TaskOwner::is_task);
        let effects = RecordEffects {
            at_ms,
            chain,
            task: tasks.into_iter().next(),
            conversations,
            sidecar: Some(SidecarChange {
                id: id.to_owned(),
                shipped: Some(next),
                fingerprint: Some(fingerprint),
                ..SidecarChange::default()
            }),
            ..RecordEffects::default()
        };
        match &mut record {
            Record::Intent(intent) => intent.carried = effects.raw(),
            Record::Outcome(outcome) => outcome.carried = effects.raw(),
        }
        state.append_for(self.disk_shares.tenant(&sender), &self.log, record)
    }

    fn append_lease(
        &self,
        state: &mut JournalState,
        id: &str,
        event: AgentAuditEvent,
        (ledger, advance): (Vec<Entry>, Option<Advance>),
    ) -> Result<LogPosition, Failure> {
        let grant = state.sidecars.get(id).map(|account| account.grant.clone());
        let effects = RecordEffects {
            at_ms: self.clock.now_ms(),
            advance,
            sidecar: Some(SidecarChange {
                id: id.to_owned(),
                shipped: None,
                fingerprint: None,
                grant,
                ledger,
            }),
            ..RecordEffects::default()
        };
        let carried = effects.raw();
        state.append(&self.log, Record::outcome(event, carried))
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
