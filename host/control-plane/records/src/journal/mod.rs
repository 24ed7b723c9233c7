//! Appends audit records and applies their effects on the ledger, task owners and chains.
//!
//! The audit log is the source of truth. The ledger and task owners change in memory when a
//! record is appended and are checkpointed to the store in batches; later records are replayed
//! at startup. An interaction waits for a store commit only if its record cannot hold its task in time.
//!
//! INVARIANT: a ledger change and the append of its record happen under the lock of `state`.
//! The log therefore has the changes in order, and a snapshot taken under the lock reflects
//! exactly the records up to the newest one.

mod arrears;
mod calls;
mod disk_shares;
mod effects;
mod failures;
mod handover;
mod removed_agents;
mod restored;
mod sidecars;
mod standbys;
mod state;

pub use disk_shares::{DiskShares, Room};
pub use effects::{charged_tokens, owners, reserved_tokens};
pub use restored::{LaterUsage, Spender, Spending};
pub use sidecars::Shipped;
pub use standbys::{Known, Origin};

use crate::chains::Chains;
use crate::store::{self, LedgerCheckpoint, Store};
use crate::tasks::Tasks;
use effects::RecordEffects;
use failures::unavailable;
use kgents_audit::{AgentAuditEvent, Log, Record};
use kgents_budget as ledger;
use kgents_budget::{Account, Budget, Entry, Ledger, Shares};
use kgents_ports::Reservation;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::{ChainEffects, OpenCalls};
use kgents_ports::principal::Principal;
use kgents_ports::{Audit as _, LogPosition, interrupted};
use kgents_types::Failure;
use parking_lot::Mutex;
use state::JournalState;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The journal cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log failed.
    #[error("cannot replay the audit log")]
    Log(#[from] kgents_audit::Error),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// The effects stored in a record cannot be parsed.
    #[error("record {position} of the audit log has an unreadable payload")]
    Carried {
        /// Number of the record.
        position: u64,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
    /// Shutdown or a panic interrupted the operation.
    #[error(transparent)]
    Interrupted(Failure),
}

impl Error {
    /// Returns the stable error code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Log(_) => "journal-log",
            Self::Store(_) => "journal-store",
            Self::Carried { .. } => "journal-carried",
            Self::Interrupted(failure) if failure.cause().is_some() => "journal-panic",
            Self::Interrupted(_) => "journal-stopping",
        }
    }
}

/// Keeps the audit log, the ledger and the task owners consistent.
pub struct Journal {
    log: Log,
    store: Arc<Store>,
    clock: Arc<dyn Clock>,
    state: Mutex<JournalState>,
    tasks: Arc<Tasks>,
    chains: Arc<Chains>,
    /// Number of records that the store contains.
    checkpointed: AtomicU64,
    /// Shared while a sidecar's change may still be undone, and exclusive for a snapshot. A write can
    /// fail and the next one succeed, so a durable last record does not show that such a change holds.
    undoable: tokio::sync::RwLock<()>,
    /// Each [`Changed`] holds a clone, for the same reason.
    changes: Arc<()>,
    /// The number of writes of owners that have begun.
    owner_writes: AtomicU64,
    /// Held during such a write. The number of the last one that succeeded.
    owners_written: tokio::sync::Mutex<u64>,
    /// Held during a checkpoint, so that an older one cannot overwrite a newer one.
    checkpointing: tokio::sync::Mutex<()>,
    handover: handover::Handover,
    /// Learns of each fault as its outcome is appended.
    pub steering: Arc<kgents_ports::steering::Steering>,
    /// Limits the records of each tenant when the disk runs low.
    pub disk_shares: Arc<DiskShares>,
    /// The words of the latest failures, which their records leave out.
    pub failure_texts: kgents_ports::FailureTexts,
}

/// A ledger change whose record is appended but not yet durable. Pass it to [`Journal::keep`].
#[derive(Debug)]
#[must_use = "the record may still be lost"]
pub struct Changed {
    /// The account after the change.
    pub account: Option<Account>,
    applied: Entry,
    at_ms: u64,
    log_position: LogPosition,
    pending: Arc<()>,
}

/// Why the ledger was not changed.
#[derive(Debug)]
pub enum Unchanged {
    /// The ledger refused the change, for example for lack of budget.
    Refused(ledger::Error),
    /// The record could not be appended to the log.
    Lost(Failure),
}

impl Journal {
    /// Restores the ledger, task owners and chains from the checkpoint, then replays the log.
    /// Reservations that a crash left open count as spent.
    pub fn open(
        log: Log,
        store: Arc<Store>,
        tasks: Arc<Tasks>,
        chains: Chains,
        budgets: &[Budget],
        shares: Option<Shares>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Error> {
        let checkpoint = store.ledger()?;
        let now_ms = clock.now_ms();
        // If the log was replaced, it may be shorter than the checkpoint. Keep the checkpoint's
        // state and continue from the end of the new log.
        let position = checkpoint.position.min(log.records());
        let disk_shares = Arc::new(DiskShares::new(
            shares.as_ref().map(|it| it.operator.clone()),
        ));
        let mut state = JournalState {
            disk_shares: Arc::clone(&disk_shares),
            ledger: checkpoint.ledger.with_shares(shares),
            open: checkpoint.open.into_iter().collect(),
            sidecars: checkpoint.sidecars,
            advances: checkpoint.advances,
            standbys: standbys::Standbys::restore(checkpoint.standbys, now_ms),
            ..JournalState::default()
        };
        state.ledger.configure(budgets, now_ms);
        let mut restorer = chains.load()?;
        let follows_handover = checkpoint.handover.is_some() && position == log.records();
        let handed_over = checkpoint.handover.into_iter().flatten();
        for accounts in handed_over.chain(checkpoint.inherited_caps) {
            let effects = ChainEffects {
                accounts,
                ..ChainEffects::default()
            };
            restorer.apply(effects, now_ms);
        }
        for record in log.replay(LogPosition::at(position)) {
            let (log_position, record) = record?;
            state.replay(log_position.index(), &record, &tasks, &mut restorer)?;
            state.last = Some(log_position);
        }
        state.caps = restorer.into();
        let is_interrupted = state.interrupt(now_ms);
        // Remove obsolete accounts that the replay recreated.
        state.ledger.configure(budgets, now_ms);
        // Checkpoint now. The charge for interrupted calls has no audit record, so the next start
        // would otherwise repeat it in a later budget window.
        let write = |()| {
            let checkpoint = LedgerCheckpoint {
                // No former leader has announced its calls yet.
                inherited_caps: state.caps.all(),
                ..state.snapshot(position, &chains.calls)
            };
            store.write_checkpoint(&checkpoint, &tasks.fresh())
        };
        if is_interrupted && let Err(error) = chains.save(now_ms).and_then(write) {
            tracing::warn!(code = error.code(), %error, "cannot store the ledger");
        }
        Ok(Self {
            log,
            store,
            disk_shares,
            failure_texts: Default::default(),
            steering: Arc::new(kgents_ports::steering::Steering::new(Arc::clone(&clock))),
            clock,
            state: Mutex::new(state),
            tasks,
            chains: Arc::new(chains),
            checkpointed: AtomicU64::new(position),
            undoable: Default::default(),
            changes: Arc::default(),
            owner_writes: AtomicU64::new(0),
            owners_written: Default::default(),
            checkpointing: Default::default(),
            handover: handover::Handover::new(follows_handover),
        })
    }

    /// The stored chains.
    pub fn chains(&self) -> &Chains {
        &self.chains
    }

    /// The open calls of this nucleus.
    pub fn calls(&self) -> &Arc<OpenCalls> {
        &self.chains.calls
    }

    /// Stores the chains of open tasks, as they are now.
    ///
    /// # Errors
    /// If the store fails. The changes stay in memory for the next attempt.
    pub async fn write_chains(&self) -> Result<(), Error> {
        let chains = Arc::clone(&self.chains);
        let now_ms = self.clock.now_ms();
        let saving = tokio::task::spawn_blocking(move || chains.save(now_ms));
        Ok(saving
            .await
            .map_err(|error| Error::Interrupted(interrupted(error)))??)
    }

    /// Reads from the ledger.
    pub fn ledger<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        read(&self.state.lock().ledger)
    }

    /// The amounts that an account could reserve once the calls in flight have ended at no charge.
    /// If there are none, what sidecars have leased stays unavailable, since a lease does not end.
    pub fn available_after_calls(&self, account: &str, now_ms: u64) -> ledger::Available {
        let state = self.state.lock();
        let open = state.open.values().filter(|held| held.tokens > 0);
        if state
            .ledger
            .shares_a_limit(account, open.flat_map(Reservation::accounts))
        {
            state.ledger.unspent(account, now_ms)
        } else {
            state.ledger.available(account, now_ms)
        }
    }

    /// The number of records that a restart does not need to replay.
    pub fn checkpointed(&self) -> u64 {
        self.checkpointed.load(Ordering::Relaxed)
    }

    /// Reapplies the budgets after their files or resources changed. Creates the accounts of
    /// `namespaces`, so that they are listed before their first use.
    pub fn configure(&self, budgets: &[Budget], namespaces: &[&str]) {
        let now_ms = self.clock.now_ms();
        let ledger = &mut self.state.lock().ledger;
        ledger.configure(budgets, now_ms);
        for namespace in namespaces {
            ledger.open_share(namespace, now_ms);
        }
    }

    /// An empty reservation on the account that pays for a caller.
    pub fn payer(&self, principal: &Principal) -> Reservation {
        let now_ms = self.clock.now_ms();
        self.state.lock().ledger.quote(principal, now_ms)
    }

    /// Changes the ledger for a built-in agent and appends the outcome record, atomically.
    pub fn change(&self, entry: Entry, event: AgentAuditEvent) -> Result<Changed, Unchanged> {
        let at_ms = self.clock.now_ms();
        let name = match &entry {
            Entry::Allocate { account, .. }
            | Entry::Spend { account, .. }
            | Entry::Charge { account, .. } => account.clone(),
            Entry::Reserve(reserved)
            | Entry::Settle { reserved, .. }
            | Entry::Refund {
                charged: reserved, ..
            } => reserved.account.to_string(),
        };
        let mut state = self.state.lock();
        let applied = state
            .ledger
            .apply(entry, at_ms)
            .map_err(Unchanged::Refused)?;
        let carried = RecordEffects {
            at_ms,
            ledger: vec![applied.clone()],
            ..RecordEffects::default()
        };
        let record = Record::outcome(event, carried.raw());
        match state.append(&self.log, record) {
            Ok(log_position) => Ok(Changed {
                account: state.ledger.account(&name, at_ms),
                applied,
                at_ms,
                log_position,
                pending: Arc::clone(&self.changes),
            }),
            Err(failure) => {
                state.ledger.undo(&applied, at_ms);
                Err(Unchanged::Lost(failure))
            }
        }
    }

    /// Waits until a change is durable, and undoes it if its record is lost. Runs to completion
    /// even if the caller drops the future.
    ///
    /// # Errors
    /// `Unavailable` when the record was lost.
    pub async fn keep(self: &Arc<Self>, changed: Changed) -> Result<(), Failure> {
        let journal = Arc::clone(self);
        let task = tokio::spawn(async move {
            let result = journal.durable(changed.log_position).await;
            if result.is_err() {
                let mut state = journal.state.lock();
                state.ledger.undo(&changed.applied, changed.at_ms);
            }
            drop(changed.pending);
            result
        });
        task.await.map_err(interrupted)?
    }

    /// Writes a checkpoint to the store, and returns how many new records it covers. Called in
    /// the background and at shutdown.
    ///
    /// # Errors
    /// If the log or the store fails. The changes stay in memory for the next attempt.
    pub async fn write_checkpoint(&self) -> Result<u64, Error> {
        let _one_at_a_time = self.checkpointing.lock().await;
        match self.successor() {
            Some(_) => Ok(0),
            None => self.checkpoint().await,
        }
    }

    async fn checkpoint(&self) -> Result<u64, Error> {
        let checkpointed = self.checkpointed.load(Ordering::Relaxed);
        let (mut checkpoint, last, of_standbys) = {
            let _settled = self.undoable.write().await;
            let mut state = self.state.lock();
            if Arc::strong_count(&self.changes) > 1 {
                return Ok(0);
            }
            // Needs no record: after a crash, the first checkpoint repeats it.
            state.ledger.rewind(self.clock.now_ms());
            let last = state.last.filter(|last| last.index() >= checkpointed);
            if last.is_none() && state.handover.is_none() {
                return Ok(0);
            }
            (
                state.snapshot(checkpointed, self.calls()),
                last,
                state.standbys.positions.clone(),
            )
        };
        // The checkpoint must never be ahead of the durable log.
        if let Some(last) = last
            && let Err(error) = self.log.durable(last).await
        {
            // The record is lost, so stop treating it as the newest.
            self.state.lock().last.take_if(|newest| *newest == last);
            return Err(error.into());
        }
        // The next leader must not take a lost record for a stored one.
        for (standby, positions) in of_standbys {
            for (index, position) in positions {
                if self.log.durable(position).await.is_err()
                    && let Some(account) = checkpoint.standbys.get_mut(&standby)
                {
                    account.lost.insert(index);
                }
            }
        }
        let position = checkpoint.position;
        // INVARIANT: a chain changes before its record is appended, so these rows cover the records
        // that a restart will skip.
        self.write_chains().await?;
        self.write_owners(Some(checkpoint)).await?;
        self.checkpointed.store(position, Ordering::Relaxed);
        Ok(position.saturating_sub(checkpointed))
    }

    /// Stores the owners recorded so far, in one commit with the checkpoint if there is one. Callers
    /// without one share a commit.
    async fn write_owners(&self, checkpoint: Option<LedgerCheckpoint>) -> Result<(), Error> {
        let begun = self.owner_writes.load(Ordering::SeqCst);
        let mut written = self.owners_written.lock().await;
        if checkpoint.is_none() && *written > begun {
            return Ok(());
        }
        let number = self.owner_writes.fetch_add(1, Ordering::SeqCst) + 1;
        let store = Arc::clone(&self.store);
        let owners = self.tasks.fresh();
        if checkpoint.is_none() && owners.is_empty() {
            return Ok(());
        }
        let writing = tokio::task::spawn_blocking(move || {
            let displaced = match checkpoint {
                Some(checkpoint) => store.write_checkpoint(&checkpoint, &owners),
                None => store.write_owners(&owners),
            };
            displaced.map(|displaced| (owners, displaced))
        });
        let (owners, displaced) = writing
            .await
            .map_err(|error| Error::Interrupted(interrupted(error)))??;
        self.tasks.stored(&owners, &displaced);
        *written = number;
        Ok(())
    }
}
