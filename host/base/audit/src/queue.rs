//! The group commit queue, shared by the writer thread and appending callers.
//!
//! Groups are numbered from 1 and resolve in order. At most two are unresolved: the one being
//! written and the pending one. So two `Notify`s, for even and odd groups, are enough to wake
//! only the waiters of a finished group.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::error::Error;
use crate::group::Group;
use crate::note::Head;
use crate::record::Record;
use crate::store::Store;

/// Maximum runs of consecutive failed groups to remember. Any group older than the remembered runs
/// is reported as failed.
const FAILURE_RUNS_MAX: usize = 1_024;

/// The state shared by the writer and the appending callers.
pub(crate) struct Shared {
    queue: Mutex<Queue>,
    /// Wakes the writer.
    pub(crate) work: Condvar,
    buffer_bytes: usize,
    /// Groups up to this number have succeeded or failed.
    done_groups: AtomicU64,
    /// Durable records.
    records: AtomicU64,
    notifiers: [Notify; 2],
    ended: Notify,
    /// Whether the last group failed, or the next one is certain to fail.
    failing: AtomicBool,
    /// Set with `failing`, but also cleared when an idle writer finds the disk usable again.
    unavailable: AtomicBool,
}

/// The part of [`Shared`] that the mutex protects.
pub(crate) struct Queue {
    /// Index of the next record.
    next: u64,
    /// Number of the pending group.
    pub(crate) group: u64,
    pub(crate) pending: Group,
    /// Bytes of the group that is being written.
    pub(crate) writing_bytes: usize,
    pub(crate) writer: State,
    /// Whether a caller is waiting for the pending group.
    is_awaited: bool,
    /// Whether the pending group has a complete batch, which makes it due.
    pub(crate) has_batch: bool,
    /// Callers that wait for the pending group.
    waiters: u64,
    /// The writer lingers until the pending group has this many waiters.
    pub(crate) waiters_min: u64,
    pub(crate) closing: bool,
    failures: Vec<FailedGroups>,
    /// Groups up to this number may have failed and been forgotten.
    forgotten: u64,
    pub(crate) head: Option<Head>,
    ended: Option<Result<(), Error>>,
}

/// The writer thread's state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// Working. It checks the queue again before it sleeps.
    Busy,
    /// Sleeping until the pending group is due, or the linger time ends.
    Lingering,
    /// Sleeping until a record is appended.
    Idle,
}

/// How a record reaches the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    Alone,
    /// It does not wake the writer, which would split the batch into two groups.
    InBatch,
}

/// A run of consecutive failed groups.
struct FailedGroups {
    first: u64,
    last: u64,
    error: Error,
}

impl Shared {
    pub(crate) fn new(store: &Store, buffer_bytes: usize) -> Self {
        Self {
            queue: Mutex::new(Queue {
                next: store.count(),
                group: 1,
                pending: Group::default(),
                writing_bytes: 0,
                writer: State::Busy,
                is_awaited: false,
                has_batch: false,
                waiters: 0,
                waiters_min: 0,
                closing: false,
                failures: Vec::new(),
                forgotten: 0,
                head: store.head().cloned(),
                ended: None,
            }),
            work: Condvar::new(),
            buffer_bytes,
            done_groups: AtomicU64::new(0),
            records: AtomicU64::new(store.count()),
            notifiers: [Notify::new(), Notify::new()],
            ended: Notify::new(),
            failing: AtomicBool::new(false),
            unavailable: AtomicBool::new(false),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a framed record to the pending group, and returns its index and group number.
    pub(crate) fn append(
        &self,
        framed: &[u8],
        record: Record,
        arrival: Arrival,
    ) -> Result<(u64, u64), Error> {
        let mut queue = self.lock();
        if queue.closing {
            return Err(Error::Closed);
        }
        let waiting = queue
            .pending
            .bytes()
            .len()
            .saturating_add(queue.writing_bytes);
        // A record of any size fits into an empty buffer.
        if waiting > 0 && waiting.saturating_add(framed.len()) > self.buffer_bytes {
            return Err(Error::Full {
                buffered_bytes: waiting,
                limit_bytes: self.buffer_bytes,
            });
        }
        let is_alone = arrival == Arrival::Alone;
        // A caller that appends an outcome is about to wait for it.
        queue.is_awaited |= is_alone && matches!(record, Record::Outcome(_));
        queue.pending.push(framed, record);
        let at = (queue.next, queue.group);
        queue.next = queue.next.saturating_add(1);
        let wake = is_alone && queue.claim_wakeup();
        drop(queue);
        if wake {
            self.work.notify_one();
        }
        Ok(at)
    }

    /// Makes the pending group due, and wakes the writer.
    pub(crate) fn end_batch(&self) {
        let mut queue = self.lock();
        queue.has_batch = !queue.pending.is_empty();
        let wake = queue.claim_wakeup();
        drop(queue);
        if wake {
            self.work.notify_one();
        }
    }

    /// Counts a waiter of a group, and wakes the writer if that makes the group due.
    pub(crate) fn mark_awaited(&self, group: u64) {
        if self.done_groups.load(Ordering::Acquire) >= group {
            return;
        }
        let mut queue = self.lock();
        if queue.group != group {
            return;
        }
        queue.is_awaited = true;
        queue.waiters = queue.waiters.saturating_add(1);
        let wake = queue.claim_wakeup();
        drop(queue);
        if wake {
            self.work.notify_one();
        }
    }

    /// Returns a group's result, or `None` while it is unresolved.
    pub(crate) fn outcome(&self, group: u64) -> Option<Result<(), Error>> {
        if self.done_groups.load(Ordering::Acquire) < group {
            return None;
        }
        if group == 0 {
            return Some(Ok(()));
        }
        let queue = self.lock();
        let at = queue.failures.partition_point(|run| run.last < group);
        let run = queue.failures.get(at).filter(|run| run.first <= group);
        Some(match run {
            Some(run) => Err(run.error.clone()),
            None if group <= queue.forgotten => Err(Error::Closed),
            None => Ok(()),
        })
    }

    /// Resolves when the group may have finished. Wakeups can be spurious.
    pub(crate) fn resolved(&self, group: u64) -> Notified<'_> {
        self.notifier(group).notified()
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failing.load(Ordering::Acquire)
    }

    pub(crate) fn is_unavailable(&self) -> bool {
        self.unavailable.load(Ordering::Acquire)
    }

    pub(crate) fn mark_available(&self) {
        self.unavailable.store(false, Ordering::Release);
    }

    pub(crate) fn records(&self) -> u64 {
        self.records.load(Ordering::Acquire)
    }

    pub(crate) fn head(&self) -> Option<Head> {
        self.lock().head.clone()
    }

    pub(crate) fn close(&self) {
        self.lock().closing = true;
        self.work.notify_one();
    }

    pub(crate) fn ended(&self) -> Option<Result<(), Error>> {
        self.lock().ended.clone()
    }

    /// Resolves when the writer has ended.
    pub(crate) fn done(&self) -> Notified<'_> {
        self.ended.notified()
    }

    /// Marks `group` as durable. `records` is the new total.
    pub(crate) fn succeed(&self, group: u64, records: u64) {
        self.lock().writing_bytes = 0;
        self.mark_available();
        self.failing.store(false, Ordering::Release);
        self.records.store(records, Ordering::Release);
        self.done_groups.store(group, Ordering::Release);
        // Wake one waiter, which wakes the rest. This thread is outside their runtime, so each
        // wakeup from here costs a system call.
        self.notifier(group).notify_one();
    }

    /// Wakes the remaining waiters of a finished group.
    pub(crate) fn wake_remaining_waiters(&self, group: u64) {
        self.notifier(group).notify_waiters();
    }

    /// Fails `group` and the pending group after it, since a record must not be in the log if an
    /// earlier one is missing.
    pub(crate) fn fail(&self, group: u64, records: u64, error: Error) {
        let mut queue = self.lock();
        self.unavailable.store(true, Ordering::Release);
        self.failing.store(true, Ordering::Release);
        queue.writing_bytes = 0;
        queue.pending.clear();
        queue.take_waiters();
        queue.next = records;
        let last = group.saturating_add(1);
        queue.group = last.saturating_add(1);
        queue.record_failure(group, last, error);
        drop(queue);
        self.resolve_all(last);
    }

    /// Marks the log as failing. Returns `true` if it was available before.
    pub(crate) fn mark_failing(&self) -> bool {
        let was_unavailable = self.unavailable.swap(true, Ordering::AcqRel);
        self.failing.store(true, Ordering::Release);
        !was_unavailable
    }

    /// Marks all groups up to `group` as finished, and wakes every waiter.
    fn resolve_all(&self, group: u64) {
        self.done_groups.store(group, Ordering::Release);
        for notifier in &self.notifiers {
            notifier.notify_waiters();
        }
    }

    fn notifier(&self, group: u64) -> &Notify {
        let [even, odd] = &self.notifiers;
        if group.is_multiple_of(2) { even } else { odd }
    }

    /// Fails all unresolved groups when the writer exits for any reason, so that no caller hangs.
    pub(crate) fn end(&self, ended: Result<(), Error>) {
        let mut queue = self.lock();
        queue.closing = true;
        let first = self.done_groups.load(Ordering::Acquire).saturating_add(1);
        queue.record_failure(first, u64::MAX, Error::Closed);
        queue.ended.get_or_insert(ended);
        drop(queue);
        self.resolve_all(u64::MAX);
        self.ended.notify_waiters();
    }
}

impl Queue {
    /// Whether the pending group is to be written without lingering.
    pub(crate) fn is_due(&self) -> bool {
        self.has_batch || (self.is_awaited && self.waiters >= self.waiters_min)
    }

    /// Returns the number of the pending group's waiters, and resets it for the next group.
    pub(crate) fn take_waiters(&mut self) -> u64 {
        self.is_awaited = false;
        self.has_batch = false;
        self.waiters_min = 0;
        std::mem::take(&mut self.waiters)
    }

    /// Returns whether the writer must be woken, and if so marks it as busy.
    fn claim_wakeup(&mut self) -> bool {
        let wake = match self.writer {
            State::Busy => false,
            State::Lingering => self.is_due(),
            State::Idle => !self.pending.is_empty(),
        };
        if wake {
            self.writer = State::Busy;
        }
        wake
    }

    fn record_failure(&mut self, first: u64, last: u64, error: Error) {
        match self.failures.last_mut() {
            // Merge consecutive failures, so that a disk that stays full does not exhaust memory.
            Some(run) if run.last.saturating_add(1) == first && last != u64::MAX => {
                run.last = last;
                run.error = error;
            }
            _ => self.failures.push(FailedGroups { first, last, error }),
        }
        if self.failures.len() > FAILURE_RUNS_MAX {
            self.forgotten = self.failures.remove(0).last;
        }
    }
}
