//! Appends audit records and applies their effects on the ledger and task owners.
//!
//! The audit log is the source of truth. The ledger and task owners change in memory when a
//! record is appended and are checkpointed to the store in batches; later records are replayed
//! at startup. No interaction waits for a store commit.
//!
//! INVARIANT: a ledger change and the append of its record happen under the lock of `state`.
//! The log therefore has the changes in order, and a snapshot taken under the lock reflects
//! exactly the records up to the newest one.

mod failures;
mod sidecars;
mod state;

pub use sidecars::Shipped;

use crate::store::{self, Store};
use crate::tasks::Tasks;
use failures::{exhausted, unavailable};
use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent, Log, Outcome, Record};
use kgents_budget as ledger;
use kgents_budget::{Account, Budget, Entry, Ledger, Shares};
use kgents_directory::Agent;
use kgents_exchange::clock::Clock;
use kgents_exchange::ports;
use kgents_exchange::ports::Reservation;
use kgents_exchange::ports::{Audit, Effects, LogPosition};
use kgents_exchange::principal::Principal;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use state::{JournalState, RecordEffects};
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
    /// What rides on a record is unreadable.
    #[error("record {position} of the audit log has an unreadable payload")]
    Carried {
        /// Number of the record.
        position: u64,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// The work was cut off because the process ends.
    #[error("the mesh is shutting down")]
    Stopping,
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Log(_) => "journal-log",
            Self::Store(_) => "journal-store",
            Self::Carried { .. } => "journal-carried",
            Self::Stopping => "journal-stopping",
        }
    }
}

/// Audit log, ledger and task owners as one.
pub struct Journal {
    log: Log,
    store: Arc<Store>,
    clock: Arc<dyn Clock>,
    state: Mutex<JournalState>,
    tasks: Arc<Tasks>,
    /// Number of records that the store contains.
    brought: AtomicU64,
}

/// A change of the ledger that was made and appended together with its outcome.
/// It is to be kept with [`Journal::keep`].
#[derive(Debug)]
#[must_use = "the record may still be lost"]
pub struct Changed {
    /// The account after the change.
    pub account: Option<Account>,
    done: Entry,
    at_ms: u64,
    place: LogPosition,
}

/// Why the ledger was not changed.
#[derive(Debug)]
pub enum Unchanged {
    /// It is not covered.
    Refused(ledger::Error),
    /// The log cannot take the record.
    Lost(Failure),
}

impl Journal {
    /// Brings ledger and owners up from the store and the log. Reservations
    /// whose interaction never ended, because the process died, count as spent.
    ///
    /// # Errors
    /// When the log or the store cannot be read.
    pub fn open(
        log: Log,
        store: Arc<Store>,
        tasks: Arc<Tasks>,
        budgets: &[Budget],
        shares: Option<Shares>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Error> {
        let at = store.ledger()?;
        let now_ms = clock.now_ms();
        // A trail that was moved aside is begun anew: what the one before led to stays, and
        // this one counts from where it is.
        let position = at.position.min(log.records());
        if position < at.position {
            let (known, records) = (at.position, log.records());
            tracing::warn!(
                known,
                records,
                "the audit trail has fewer records than the state store expects; it may have \
                 been replaced"
            );
        }
        let mut state = JournalState {
            ledger: at.ledger.with_shares(shares),
            open: at.open,
            sidecars: at.sidecars,
            last: None,
        };
        state.ledger.configure(budgets, now_ms);
        for record in log.replay(LogPosition::at(position)) {
            let (place, record) = record?;
            state.replay(place.index(), &record, &tasks)?;
            state.last = Some(place);
        }
        let is_interrupted = !state.open.is_empty();
        state.interrupt(now_ms);
        // Accounts that the replay passed through and that nothing is left of.
        state.ledger.configure(budgets, now_ms);
        // No record says when interrupted calls were charged, so another start would charge them
        // again, in the window that is current then.
        if is_interrupted
            && let Err(error) = store.bring_up(&state.snapshot(position), &tasks.fresh())
        {
            tracing::warn!(code = error.code(), %error, "cannot store the ledger");
        }
        Ok(Self {
            log,
            store,
            clock,
            state: Mutex::new(state),
            tasks,
            brought: AtomicU64::new(position),
        })
    }

    /// Reads from the ledger.
    pub fn ledger<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        read(&self.state.lock().ledger)
    }

    /// The number of records that a restart does not need to replay.
    pub fn checkpointed(&self) -> u64 {
        self.brought.load(Ordering::Relaxed)
    }

    /// Applies the budgets anew, when their files or resources changed. The shares of `namespaces`
    /// are opened, so that they show before their first use.
    pub fn configure(&self, budgets: &[Budget], namespaces: &[&str]) {
        let (now_ms, ledger) = (self.clock.now_ms(), &mut self.state.lock().ledger);
        ledger.configure(budgets, now_ms);
        for namespace in namespaces {
            ledger.open_share(namespace, now_ms);
        }
    }

    /// An empty reservation on the account that pays for a caller.
    pub fn payer(&self, who: &Principal) -> Reservation {
        let now_ms = self.clock.now_ms();
        self.state.lock().ledger.quote(who, now_ms)
    }

    /// Changes the ledger for one of the mesh's own agents, and appends the
    /// outcome that carries the change: both or neither.
    ///
    /// # Errors
    /// When it is not covered, or the log cannot take the record.
    pub fn change(&self, asked: Entry, event: AgentAuditEvent) -> Result<Changed, Unchanged> {
        let at_ms = self.clock.now_ms();
        let name = match &asked {
            Entry::Allocate { account, .. }
            | Entry::Spend { account, .. }
            | Entry::Charge { account, .. } => account.clone(),
            Entry::Reserve(reserved) | Entry::Settle { reserved, .. } => reserved.account.clone(),
        };
        let mut state = self.state.lock();
        let done = state
            .ledger
            .apply(asked, at_ms)
            .map_err(Unchanged::Refused)?;
        let carried = RecordEffects {
            at_ms,
            ledger: vec![done.clone()],
            ..RecordEffects::default()
        };
        let record = Record::Outcome(Outcome {
            event,
            carried: carried.raw(),
        });
        match state.append(&self.log, &record) {
            Ok(place) => Ok(Changed {
                account: state.ledger.account(&name, at_ms),
                done,
                at_ms,
                place,
            }),
            Err(failure) => {
                state.ledger.undo(&done, at_ms);
                Err(Unchanged::Lost(failure))
            }
        }
    }

    /// Waits until a change cannot be lost any more, and takes it back if it
    /// is. What is begun is finished, also when nobody waits for it any more.
    ///
    /// # Errors
    /// `Unavailable` when the record was lost.
    pub async fn keep(self: &Arc<Self>, changed: Changed) -> Result<(), Failure> {
        let journal = Arc::clone(self);
        let keeping = tokio::spawn(async move {
            let kept = journal.durable(changed.place).await;
            if kept.is_err() {
                let mut state = journal.state.lock();
                state.ledger.undo(&changed.done, changed.at_ms);
            }
            kept
        });
        keeping.await.unwrap_or_else(|error| {
            tracing::error!(%error, "a ledger update was interrupted");
            Err(Failure::new(
                FailureKind::Unavailable,
                "the mesh is shutting down",
            ))
        })
    }

    /// Brings what has changed into the store; called in the background and at
    /// the end. Returns how many records that were.
    ///
    /// # Errors
    /// When the log or store fails; it is tried again next time, and what is
    /// new is kept in memory until then.
    pub async fn bring_up(&self) -> Result<u64, Error> {
        let brought = self.brought.load(Ordering::Relaxed);
        let (at, last) = {
            let state = self.state.lock();
            let Some(last) = state.last.filter(|last| last.index() >= brought) else {
                return Ok(0);
            };
            (state.snapshot(brought), last)
        };
        let owners = self.tasks.fresh();
        // The store must never know more than the log.
        if let Err(error) = self.log.durable(last).await {
            // That record is lost; the next to be appended is the newest then.
            self.state.lock().last.take_if(|newest| *newest == last);
            return Err(error.into());
        }
        let (store, position) = (Arc::clone(&self.store), at.position);
        let writing = tokio::task::spawn_blocking(move || {
            store.bring_up(&at, &owners).map(|gone| (owners, gone))
        });
        let (owners, displaced) = writing.await.map_err(|_| Error::Stopping)??;
        self.tasks.stored(&owners, &displaced);
        self.brought.store(position, Ordering::Relaxed);
        Ok(position.saturating_sub(brought))
    }
}

impl Audit for Journal {
    fn intend(
        &self,
        mut intent: Intent,
        reserve: Option<Reservation>,
    ) -> Result<LogPosition, Failure> {
        let _span = tracing::debug_span!("audit.append", record = "intent").entered();
        let Some(reservation) = reserve else {
            return self.state.lock().append(&self.log, &Record::Intent(intent));
        };
        let at_ms = self.clock.now_ms();
        let event = intent.event.clone();
        let mut state = self.state.lock();
        let done = state
            .ledger
            .apply(Entry::Reserve(reservation.clone()), at_ms)
            .map_err(|error| exhausted(&error, &state.ledger, at_ms))?;
        let carried = RecordEffects {
            at_ms,
            ledger: vec![done],
            ..RecordEffects::default()
        };
        intent.carried = carried.raw();
        match state.append(&self.log, &Record::Intent(intent)) {
            Ok(place) => {
                state.open.insert(event, reservation);
                Ok(place)
            }
            Err(failure) => {
                // Nothing was done, so nothing is used.
                let back = Entry::Settle {
                    reserved: reservation,
                    used: 0,
                };
                state.ledger.replay(&back, at_ms);
                Err(failure)
            }
        }
    }

    fn conclude(&self, event: AgentAuditEvent, effects: Effects) -> Result<LogPosition, Failure> {
        let _span = tracing::debug_span!("audit.append", record = "outcome").entered();
        let at_ms = self.clock.now_ms();
        let Effects {
            used,
            task,
            conversations,
        } = effects;
        let mut state = self.state.lock();
        // What is done stays done also when the log cannot take the record: the
        // tokens are used, the task is there. The intent tells of it.
        let cost = event
            .spec
            .processing
            .inference
            .as_ref()
            .and_then(|call| call.cost_micros);
        let ledger = state.settle(&event.metadata.name, (used, cost.unwrap_or(0)), at_ms);
        for owner in task.iter().chain(&conversations) {
            self.tasks.remember(owner);
        }
        let carried = RecordEffects {
            at_ms,
            ledger,
            task,
            conversations,
            sidecar: None,
        };
        let carried = carried.raw();
        state.append(&self.log, &Record::Outcome(Outcome { event, carried }))
    }

    fn durable(&self, place: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move { self.log.durable(place).await.map_err(|e| unavailable(&e)) })
    }

    fn is_failing(&self) -> bool {
        self.log.is_failing()
    }

    fn input_hash(&self, input: &[u8]) -> String {
        self.log.input_hash(input)
    }
}

impl ports::Budget for Journal {
    fn quote(&self, who: &Principal, agent: &Agent) -> Reservation {
        Reservation {
            tokens: agent.reserve_tokens(),
            ..self.payer(who)
        }
    }
}
