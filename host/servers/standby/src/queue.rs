//! Sends the records of all calls to the leader, one batch at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kgents_ports::{bug, stopping};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::{mpsc, watch};
use tracing::debug;

use crate::link::{Link, RETRY_DELAY};
use crate::messages::{Basis, ChainChange, ENTRY_BYTES_MAX, Entry, Note, Record, Request, Verdict};

const BATCH_ENTRIES_MAX: usize = 256;
/// A batch ends with the entry that takes it above this size. It is an eighth of the leader's write
/// buffer, so that large records leave room for the others, also those of other replicas.
const BATCH_BYTES: usize = 2 << 20;
/// Room for a user with a thousand groups, and small beside [`ENTRY_BYTES_MAX`].
const CHAIN_BYTES_MAX: usize = 1 << 20;
/// About 2 KB each.
const QUEUED_MAX: usize = 32_768;

/// How far an attempt to serve a request here has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// It has had no effect yet.
    #[default]
    Open,
    /// The trail may have a record of it, so it must end here.
    Recorded,
    /// It is dropped, and the request can be tried again with a newer view.
    Stale,
    /// It is dropped, and the request must go to the leader.
    ForLeader,
}

/// The entries of one attempt. Pure.
#[derive(Default)]
pub struct Progress {
    pub stage: Stage,
    /// The number of its entries.
    pub queued: usize,
    /// The results of the first ones.
    pub results: Vec<Result<(), Failure>>,
}

impl Progress {
    pub fn is_dropped(&self) -> bool {
        matches!(self.stage, Stage::Stale | Stage::ForLeader)
    }

    pub const fn is_settled(&self) -> bool {
        self.results.len() == self.queued
    }

    /// Drops the attempt, unless the leader has or may still accept a record of it.
    pub fn drop_as(&mut self, stage: Stage) {
        if self.stage == Stage::Open && self.is_settled() {
            self.stage = stage;
        }
    }

    fn note(&mut self, verdict: Verdict) {
        let (next, result) = match verdict {
            Verdict::Accepted => (Stage::Recorded, Ok(())),
            Verdict::Stale => (Stage::Stale, Err(stopping())),
            Verdict::ForLeader => (Stage::ForLeader, Err(stopping())),
            Verdict::Failed(failure) if failure.kind == FailureKind::BudgetExhausted => {
                (Stage::Open, Err(failure))
            }
            Verdict::Failed(failure) => (Stage::Recorded, Err(failure)),
        };
        if self.stage == Stage::Open {
            self.stage = next;
        }
        self.results.push(result);
    }
}

/// What an attempt shares with its entries.
pub struct Tracker {
    pub basis: Basis,
    pub progress: watch::Sender<Progress>,
    /// Shows that a call is running, or has records to send.
    pub _busy: watch::Receiver<()>,
}

pub struct Queued {
    pub tracker: Arc<Tracker>,
    pub notes: Vec<Note>,
    pub record: Option<Record>,
}

/// An entry, and the changes of chains that must be in the same batch.
type Item = (Option<Queued>, Vec<ChainChange>);

/// The entries that wait for the leader.
pub struct Queue {
    sender: mpsc::UnboundedSender<Item>,
    length: AtomicUsize,
    /// The last announcement of each call in flight, by event. It is locked while a change is queued,
    /// so no call is announced again after its end.
    announced: Mutex<HashMap<String, ChainChange>>,
}

impl Queue {
    pub fn new() -> (Self, mpsc::UnboundedReceiver<Item>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let queue = Self {
            sender,
            length: AtomicUsize::new(0),
            announced: Mutex::default(),
        };
        (queue, receiver)
    }

    /// Returns false if nothing sends them any more.
    pub fn push(&self, queued: Option<Queued>, chains: Vec<ChainChange>) -> bool {
        let mut announced = self.announced.lock();
        for change in &chains {
            match change {
                ChainChange::Open { call, .. } | ChainChange::OpenCapped { call, .. } => {
                    announced.insert(call.hop.event.to_string(), change.clone());
                }
                ChainChange::Returned(event) => drop(announced.remove(event)),
                ChainChange::TaskEnded { .. }
                | ChainChange::TaskRenewed { .. }
                | ChainChange::Complete => {}
            }
        }
        self.send((queued, chains))
    }

    /// Announces all calls in flight, to a leader that may not know them.
    pub fn announce_again(&self) {
        let announced = self.announced.lock();
        debug!(
            calls = announced.len(),
            "announcing the calls in flight to the leader"
        );
        for change in announced.values().cloned().chain([ChainChange::Complete]) {
            self.send((None, vec![change]));
        }
    }

    fn send(&self, item: Item) -> bool {
        self.length.fetch_add(1, Ordering::Relaxed);
        self.sender.send(item).is_ok()
    }

    /// Whether no further call may begin. Those that have begun can always add their entries.
    pub fn is_full(&self) -> bool {
        self.length.load(Ordering::Relaxed) >= QUEUED_MAX
    }

    /// Sends what is queued until the future is dropped.
    pub async fn send_all(
        &self,
        mut receiver: mpsc::UnboundedReceiver<Item>,
        link: &Link,
        standby: &str,
    ) {
        for number in 1.. {
            let Some(first) = receiver.recv().await else {
                return;
            };
            let batch = self.gather(first, &mut receiver);
            let verdicts = append(link, standby, number, batch.entries, batch.chains).await;
            settle(batch.trackers, verdicts);
        }
    }

    /// Makes a batch of `first` and the items that are queued now. It waits for no further one.
    fn gather(&self, first: Item, receiver: &mut mpsc::UnboundedReceiver<Item>) -> Batch {
        let mut batch = Batch::default();
        let mut next = Some(first);
        while let Some(item) = next {
            self.length.fetch_sub(1, Ordering::Relaxed);
            batch.add(item);
            next = batch.has_room().then(|| receiver.try_recv().ok()).flatten();
        }
        batch
    }
}

/// The items of one request to the leader.
#[derive(Default)]
struct Batch {
    /// One for each queued entry, with its verdict if it is not among `entries`.
    trackers: Vec<(Arc<Tracker>, Option<Verdict>)>,
    entries: Vec<Box<RawValue>>,
    chains: Vec<Box<RawValue>>,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, (queued, changes): Item) {
        for change in changes.iter().filter_map(encode_change) {
            self.bytes += change.get().len();
            self.chains.push(change);
        }
        let Some(queued) = queued else {
            return;
        };
        let tracker = Arc::clone(&queued.tracker);
        match queued.encode() {
            Ok(entry) => {
                self.bytes += entry.get().len();
                self.entries.push(entry);
                self.trackers.push((tracker, None));
            }
            Err(verdict) => self.trackers.push((tracker, Some(verdict))),
        }
    }

    fn has_room(&self) -> bool {
        self.trackers.len() < BATCH_ENTRIES_MAX && self.bytes < BATCH_BYTES
    }
}

/// Gives each entry of a batch its verdict. `verdicts` are the leader's, for those that were sent.
fn settle(trackers: Vec<(Arc<Tracker>, Option<Verdict>)>, verdicts: Vec<Verdict>) {
    let mut verdicts = verdicts.into_iter();
    for (tracker, own) in trackers {
        let verdict = own.or_else(|| verdicts.next());
        let verdict = verdict.unwrap_or_else(|| Verdict::Failed(bug()));
        tracker
            .progress
            .send_modify(|progress| progress.note(verdict));
    }
}

impl Queued {
    /// Returns the entry, or else the verdict that it gets without the leader.
    fn encode(self) -> Result<Box<RawValue>, Verdict> {
        let stage = self.tracker.progress.borrow().stage;
        if matches!(stage, Stage::Stale | Stage::ForLeader) {
            return Err(Verdict::Stale);
        }
        let entry = Entry {
            basis: (stage == Stage::Open).then(|| self.tracker.basis.clone()),
            notes: self.notes,
            record: self.record,
        };
        let encoded = to_raw_value(&entry).ok();
        encoded
            .filter(|json| json.get().len() <= ENTRY_BYTES_MAX)
            .ok_or_else(|| {
                tracing::error!("a record is too large for the audit log");
                Verdict::Failed(bug())
            })
    }
}

fn encode_change(change: &ChainChange) -> Option<Box<RawValue>> {
    let encoded = to_raw_value(change).ok();
    let encoded = encoded.filter(|json| json.get().len() <= CHAIN_BYTES_MAX);
    if encoded.is_none() {
        tracing::error!("a chain or the id of its task is too large to send to the leader");
    }
    encoded
}

async fn append(
    link: &Link,
    standby: &str,
    batch: u64,
    entries: Vec<Box<RawValue>>,
    chains: Vec<Box<RawValue>>,
) -> Vec<Verdict> {
    if entries.is_empty() && chains.is_empty() {
        return Vec::new();
    }
    let request = Request::Append {
        standby: standby.to_owned(),
        batch,
        entries,
        chains,
    };
    let _appending = Arc::clone(&link.batches);
    let mut is_repeated = false;
    loop {
        let failure = match link.ask_once(&request).await {
            Some(Ok(verdicts)) => {
                if is_repeated {
                    debug!(batch, "a leader has taken the repeated batch");
                }
                return verdicts;
            }
            // A leader that is stopping may have appended only some.
            Some(Err(failure)) => Some(failure.kind.code()),
            None => None,
        };
        if !is_repeated {
            debug!(batch, code = failure, "repeating a batch of records");
            is_repeated = true;
        }
        tokio::time::sleep(RETRY_DELAY).await;
        // Waits until there is a leader.
        link.key().await;
    }
}

#[cfg(test)]
mod tests {
    use kgents_audit::Intent;
    use kgents_ports::principal::Principal;

    use super::*;

    fn failed(kind: FailureKind) -> Verdict {
        Verdict::Failed(Failure::new(kind, "no"))
    }

    /// Queues the intent of a new call, with a target of this size.
    fn intend(queue: &Queue, target_bytes: usize) -> Arc<Tracker> {
        let tracker = Arc::new(Tracker {
            basis: Basis {
                cursor: Default::default(),
                token: None,
                principal: Principal::anonymous("mesh.local"),
                can_forward: true,
            },
            progress: watch::Sender::default(),
            _busy: watch::channel(()).1,
        });
        let intent = Intent {
            event: "evt-1".into(),
            timestamp_ms: 0,
            svid: "spiffe://mesh.local/users/ada".into(),
            action: "INVOKE".into(),
            target: "x".repeat(target_bytes).into(),
            trace_id: None,
            details: None,
            carried: None,
        };
        let queued = Queued {
            tracker: Arc::clone(&tracker),
            notes: Vec::new(),
            record: Some(Record::Intent(intent, None)),
        };
        assert!(queue.push(Some(queued), Vec::new()));
        tracker
    }

    #[test]
    fn a_batch_takes_what_is_queued_up_to_its_limits() {
        for (entries, target_bytes, expected) in [
            (1, 1, &[1][..]),
            (BATCH_ENTRIES_MAX + 2, 1, &[BATCH_ENTRIES_MAX, 2]),
            (5, 900_000, &[3, 2]),
        ] {
            let (queue, mut receiver) = Queue::new();
            for _ in 0..entries {
                intend(&queue, target_bytes);
            }
            let mut sizes = Vec::new();
            while let Ok(first) = receiver.try_recv() {
                sizes.push(queue.gather(first, &mut receiver).entries.len());
            }
            assert_eq!(sizes, expected);
            assert_eq!(queue.length.load(Ordering::Relaxed), 0);
        }
    }

    #[test]
    fn an_oversized_entry_fails_alone_and_the_others_get_their_own_verdicts() {
        let (queue, mut receiver) = Queue::new();
        let trackers = [1, ENTRY_BYTES_MAX, 1, 1].map(|bytes| intend(&queue, bytes));
        let batch = queue.gather(receiver.try_recv().unwrap(), &mut receiver);
        assert_eq!(batch.entries.len(), 3);
        let refused = failed(FailureKind::BudgetExhausted);
        let verdicts = vec![Verdict::Accepted, refused, Verdict::Accepted];
        settle(batch.trackers, verdicts);
        let failures = trackers.map(|tracker| {
            let result = tracker.progress.borrow().results[0].clone();
            result.err().map(|failure| failure.kind)
        });
        let expected = [
            None,
            Some(FailureKind::Internal),
            Some(FailureKind::BudgetExhausted),
            None,
        ];
        assert_eq!(failures, expected);
    }

    #[test]
    fn an_attempt_is_dropped_only_while_the_trail_cannot_have_its_record() {
        for (verdict, stage) in [
            (None, Stage::Open),
            (Some(Verdict::Accepted), Stage::Recorded),
            (Some(failed(FailureKind::Unavailable)), Stage::Recorded),
            (Some(failed(FailureKind::BudgetExhausted)), Stage::ForLeader),
            (Some(Verdict::Stale), Stage::Stale),
            (Some(Verdict::ForLeader), Stage::ForLeader),
        ] {
            let mut progress = Progress {
                queued: 1,
                ..Progress::default()
            };
            verdict
                .into_iter()
                .for_each(|verdict| progress.note(verdict));
            progress.drop_as(Stage::ForLeader);
            assert_eq!(progress.stage, stage);
        }
    }
}
