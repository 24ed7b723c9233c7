//! One attempt to serve a request on a standby, and its audit port.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent, Keys};
use kgents_exchange::Inference;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::stopping;
use kgents_ports::{Audit, Effects, LogPosition, Reservation};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tracing::debug;

use crate::announcer::Announcer;
use crate::link::Link;
use crate::messages::{Basis, Note, Record};
use crate::queue::{Progress, Queue, Queued, Stage, Tracker};
use crate::view::View;

/// The state shared by all attempts.
pub struct Shared {
    pub link: Arc<Link>,
    pub view: View,
    pub queue: Queue,
    pub keys: Keys,
    pub inference: Arc<dyn Inference>,
    /// Limits the threads that wait for the leader, so that the runtime keeps some.
    pub lookups: Semaphore,
    pub runtime: Handle,
}

/// Implements every port that holds state. See `ports` for the others.
pub struct Attempt {
    pub shared: Arc<Shared>,
    pub tracker: Arc<Tracker>,
    /// The notes that go with the first record.
    notes: Mutex<Vec<Note>>,
    /// The changes of chains, which go with the next entry.
    pub announcer: Mutex<Announcer>,
    /// The owners that were looked up, by caller and id. A call needs them again after its intent,
    /// when it can no longer be repeated.
    pub owners: Mutex<HashMap<(String, String), Vec<TaskOwner>>>,
    pub credential: Arc<Mutex<Credential>>,
    /// Set once it has waited for the leader as long as a call may.
    has_timed_out: AtomicBool,
}

/// The state of the caller's token, for a stream.
pub struct Credential {
    pub checked: Instant,
    pub failure: Option<Failure>,
}

impl Attempt {
    pub fn new(shared: Arc<Shared>, basis: Basis, busy: watch::Receiver<()>) -> Self {
        let tracker = Tracker {
            basis,
            progress: watch::Sender::default(),
            _busy: busy,
        };
        let credential = Credential {
            checked: Instant::now(),
            failure: None,
        };
        Self {
            shared,
            tracker: Arc::new(tracker),
            notes: Mutex::default(),
            announcer: Mutex::default(),
            owners: Mutex::default(),
            credential: Arc::new(Mutex::new(credential)),
            has_timed_out: AtomicBool::new(false),
        }
    }

    /// Drops the attempt, so that the leader gets the request. Returns a failure that ends the
    /// attempt, which the caller does not see. `reason` is for the log.
    pub fn leave_to_leader(&self, reason: &'static str) -> Failure {
        self.drop_as(Stage::ForLeader, reason)
    }

    /// Like [`Self::leave_to_leader`], but the request is tried again here with a newer view.
    pub fn retry(&self, reason: &'static str) -> Failure {
        self.drop_as(Stage::Stale, reason)
    }

    fn drop_as(&self, stage: Stage, reason: &'static str) -> Failure {
        let mut has_changed = false;
        self.tracker.progress.send_modify(|progress| {
            let before = progress.stage;
            progress.drop_as(stage);
            has_changed = progress.stage != before;
        });
        if has_changed {
            debug!(?stage, reason, "not serving the call in this attempt");
        }
        Failure::new(
            FailureKind::Unavailable,
            "only the mesh's leader serves this call",
        )
    }

    /// Waits until the leader has everything so far, so that other replicas know the tasks that the
    /// response names. Then drops the attempt unless it has a record, and returns its stage.
    pub async fn finish(&self) -> Stage {
        let _ = self.wait_for(Progress::is_settled).await;
        self.leave_to_leader("the attempt has no audit record");
        self.tracker.progress.borrow().stage
    }

    pub fn note(&self, note: Note) {
        if self.tracker.progress.borrow().stage == Stage::Recorded {
            // A failure means that this replica is stopping.
            let _ = self.enqueue(vec![note], None);
        } else {
            self.notes.lock().push(note);
        }
    }

    fn record(&self, record: Record) -> Result<LogPosition, Failure> {
        let notes = std::mem::take(&mut *self.notes.lock());
        self.enqueue(notes, Some(record))
    }

    /// The position is the entry's index in this attempt.
    fn enqueue(&self, notes: Vec<Note>, record: Option<Record>) -> Result<LogPosition, Failure> {
        let queued = Queued {
            tracker: Arc::clone(&self.tracker),
            notes,
            record,
        };
        let mut position = None;
        self.tracker.progress.send_modify(|progress| {
            if progress.is_dropped() {
                return;
            }
            let chains = self.announcer.lock().take_changes();
            if self.shared.queue.push(Some(queued), chains) {
                position = Some(LogPosition::at(progress.queued as u64));
                progress.queued += 1;
            }
        });
        position.ok_or_else(stopping)
    }

    async fn wait_for(&self, is_met: impl FnMut(&Progress) -> bool) -> Result<(), Failure> {
        let mut progress = self.tracker.progress.subscribe();
        let patience = if self.has_timed_out.load(Ordering::Relaxed) {
            Duration::ZERO
        } else {
            self.shared.link.hold_max
        };
        if matches!(
            timeout(patience, progress.wait_for(is_met)).await,
            Ok(Ok(_))
        ) {
            return Ok(());
        }
        self.has_timed_out.store(true, Ordering::Relaxed);
        debug!(
            ?patience,
            "timed out waiting for a leader to store the call's record"
        );
        let failure = Failure::new(FailureKind::Unavailable, "cannot write to the audit log");
        Err(failure.hint(
            "this replica cannot reach the mesh's leader; check the database and the replicas' logs",
        ))
    }
}

/// Ends the chain of a call that was dropped, or that went on after its caller had left.
impl Drop for Attempt {
    fn drop(&mut self) {
        let chains = self.announcer.get_mut().finish(&self.shared.view.calls);
        if !chains.is_empty() {
            self.shared.queue.push(None, chains);
        }
    }
}

impl Audit for Attempt {
    fn intend(&self, intent: Intent, reserve: Option<Reservation>) -> Result<LogPosition, Failure> {
        // A call that has begun here can have a second intent.
        if self.tracker.progress.borrow().stage != Stage::Recorded {
            let for_leader = &self.shared.view.for_leader;
            if for_leader.read().contains(intent.target.as_str()) {
                return Err(self.leave_to_leader("only the leader calls this agent"));
            }
            debug!(agent = %intent.target, "serving the call on this standby");
        }
        let reserve = reserve.map(|wanted| (self.tracker.basis.principal.clone(), wanted));
        self.record(Record::Intent(intent, reserve))
    }

    fn conclude(&self, event: AgentAuditEvent, effects: Effects) -> Result<LogPosition, Failure> {
        self.record(Record::Outcome(Box::new(event), effects))
    }

    fn durable(&self, position: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        let index = usize::try_from(position.index()).unwrap_or(usize::MAX);
        Box::pin(async move {
            self.wait_for(|progress| progress.results.len() > index)
                .await?;
            let result = self.tracker.progress.borrow().results.get(index).cloned();
            result.unwrap_or_else(|| Err(stopping()))
        })
    }

    fn owners_durable(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.durable(self.enqueue(vec![Note::StoreOwners], None)?)
                .await
        })
    }

    fn is_handed_over(&self) -> bool {
        self.tracker.progress.borrow().is_dropped()
    }

    fn input_hash(&self, input: &[u8]) -> smol_str::SmolStr {
        self.shared.keys.input_hash(input)
    }
}
