//! Passes the journal to the next leader while calls are in flight.
//!
//! The last checkpoint lists this process as a standby that serves those calls, so their
//! reservations stay open. Their further records go to the next leader, as a standby's do.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent};
use kgents_ports::delegation::{Account, AccountRecord, ReportedCaps};
use kgents_ports::successor::{Successor, Write};
use kgents_ports::{Effects, LogPosition, Reservation, stopping};
use kgents_types::Failure;
use parking_lot::Mutex;

use super::effects::RecordEffects;
use super::{Error, Journal, Origin};
use crate::store::StandbyAccount;

/// Positions from here on are the numbers of writes that went to the successor.
const SENT: u64 = 1 << 63;
const CHANGES_POLL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Handover {
    /// Whether the last leader has handed over to this one.
    is_received: bool,
    successor: OnceLock<Arc<dyn Successor>>,
    caps: Mutex<ReportedCaps>,
    /// Each operation that delays a handover holds a clone.
    delays: Arc<()>,
}

impl Handover {
    pub fn new(is_received: bool) -> Self {
        Self {
            is_received,
            ..Self::default()
        }
    }
}

impl Journal {
    /// Sends all further records to `successor`, in the name of the standby `id`, and writes the
    /// last checkpoint.
    ///
    /// # Errors
    /// If the checkpoint fails. The next leader then charges the open reservations in full.
    pub async fn hand_over(&self, id: &str, successor: Arc<dyn Successor>) -> Result<(), Error> {
        let _one_at_a_time = self.checkpointing.lock().await;
        self.redirect(id, successor);
        while Arc::strong_count(&self.changes) > 1 {
            tokio::time::sleep(CHANGES_POLL).await;
        }
        self.checkpoint().await.map(drop)
    }

    fn redirect(&self, id: &str, successor: Arc<dyn Successor>) {
        let state = &mut *self.state.lock();
        for call in self.calls().all() {
            let event = call.hop.event.as_str();
            let tokens = call.model_tokens();
            let mut accounts = state.standbys.accounts.values_mut();
            if let Some(account) = accounts.find(|it| tokens > 0 && it.open.contains(event)) {
                *account.model_tokens.entry(event.to_owned()).or_default() += tokens;
            }
        }
        let own = state.open.keys().filter(|it| !state.standbys.serves(it));
        let account = StandbyAccount {
            open: own.chain(&state.running).map(ToString::to_string).collect(),
            seen_ms: self.clock.now_ms(),
            ..StandbyAccount::default()
        };
        state.standbys.accounts.insert(id.to_owned(), account);
        let caps = self
            .handover
            .caps
            .lock()
            .hand_over(self.calls(), &state.caps);
        state.handover = Some(caps);
        self.handover.successor.get_or_init(|| successor);
    }

    /// The next leader, once this process has handed over.
    pub fn successor(&self) -> Option<&dyn Successor> {
        self.handover.successor.get().map(Arc::as_ref)
    }

    /// Asks a stopping leader to keep its lease until the result is dropped. It is for short
    /// operations that write more than records.
    pub fn delay_handover(&self) -> impl Send + use<> {
        Arc::clone(&self.handover.delays)
    }

    /// Whether such an operation is running.
    pub fn is_handover_delayed(&self) -> bool {
        Arc::strong_count(&self.handover.delays) > 1
    }

    /// Whether a call that had no outcome when the journal was opened may still get one.
    pub fn may_be_running(&self, intent: &Intent) -> bool {
        let carried = intent.carried.as_ref();
        let effects = carried.and_then(|it| serde_json::from_str::<RecordEffects>(it.get()).ok());
        let is_at_sidecar = effects.is_some_and(|it| it.sidecar.is_some());
        self.handover.is_received || is_at_sidecar || self.is_open_at_standby(&intent.event)
    }

    /// The tokens that the agent of a standby's call has used in model calls at former leaders.
    pub fn earlier_model_tokens(&self, standby: &str, event: &str) -> u64 {
        let state = self.state.lock();
        let account = state.standbys.accounts.get(standby);
        account
            .and_then(|it| it.model_tokens.get(event).copied())
            .unwrap_or(0)
    }

    /// On a former leader: the caps of `account`, as the next leader knows them.
    pub fn reported_caps(&self, account: &Account) -> Vec<AccountRecord> {
        self.handover.caps.lock().last(&account.records())
    }

    /// On a leader: the account of such caps, unless their spending is lost.
    pub fn inherited_cap(&self, reported: &[AccountRecord]) -> Option<Arc<Account>> {
        self.state.lock().caps.find(reported)
    }

    #[cold]
    pub(super) fn send_intent(
        &self,
        mut intent: Intent,
        reserve: Option<Reservation>,
        mut effects: RecordEffects,
    ) -> Result<LogPosition, Failure> {
        self.send(effects.standby.as_ref(), |caps| {
            caps.report(&mut effects.chain);
            intent.carried = serde_json::value::to_raw_value(&effects.chain).ok();
            Write::Intent(Box::new(intent), reserve)
        })
    }

    #[cold]
    pub(super) fn send_outcome(
        &self,
        event: AgentAuditEvent,
        mut effects: Effects,
        standby: Option<&Origin>,
    ) -> Result<LogPosition, Failure> {
        self.send(standby, |caps| {
            caps.report(&mut effects.chain);
            Write::Outcome(Box::new(event), Box::new(effects))
        })
    }

    /// Refuses the record of a standby, which repeats it to the next leader by itself.
    fn send(
        &self,
        standby: Option<&Origin>,
        write: impl FnOnce(&mut ReportedCaps) -> Write,
    ) -> Result<LogPosition, Failure> {
        let successor = self.successor().filter(|_| standby.is_none());
        let successor = successor.ok_or_else(stopping)?;
        let number = successor.send(Box::new(|| write(&mut self.handover.caps.lock())));
        Ok(LogPosition::at(SENT + number))
    }

    pub(super) async fn send_owners(&self, successor: &dyn Successor) -> Result<(), Failure> {
        let owners = self.tasks.fresh();
        let number = successor.send(Box::new(|| Write::Owners(owners.clone())));
        successor.durable(number).await?;
        self.tasks.stored(&owners, &[]);
        Ok(())
    }

    /// `None` for a position in this process's log.
    pub(super) fn durable_at_successor(
        &self,
        position: LogPosition,
    ) -> Option<BoxFuture<'_, Result<(), Failure>>> {
        let number = position.index().checked_sub(SENT)?;
        Some(self.successor()?.durable(number))
    }
}

#[cfg(test)]
mod tests;
