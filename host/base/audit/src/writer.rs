//! The writer thread. It takes the pending group, writes and syncs it, and wakes its waiters
//! while the next group accumulates.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::error::{Error, Failure};
use crate::group::Group;
use crate::queue::{Shared, State};
use crate::store::Store;

/// Minimum interval between idle checks of the log, which limits retries on a failing disk.
const IDLE_MS: u64 = 100;

/// How long a group waits for further callers, or for any if nobody awaits its records.
const LINGER: Duration = Duration::from_millis(2);
/// A group of this size implies concurrent calls. A sync costs about the same processor time for
/// any number of records, so the next group waits for as many callers, for at most [`LINGER`].
const BUSY_RECORDS: u64 = 5;

/// The writer's thread.
pub(crate) struct Writer {
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Writer {
    /// Starts the thread. After `head_ms` without appends, it checks that the active segment is
    /// still in place and signs any unsigned records.
    pub(crate) fn start(shared: Arc<Shared>, store: Store, head_ms: u64) -> Result<Self, Error> {
        let body = move || run(&shared, store, head_ms);
        let thread = std::thread::Builder::new().name("audit-writer".to_owned());
        let thread = thread.spawn(body);
        let thread = thread.map_err(|error| Failure::new("start a thread for", "audit", error))?;
        Ok(Self {
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Blocks until the thread has exited.
    pub(crate) fn join(&self) {
        let thread = self
            .thread
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the audit writer exited unexpectedly");
        }
    }
}

/// Releases all waiters when the writer exits, even by a panic.
struct ShutdownGuard<'a>(&'a Shared);

impl Drop for ShutdownGuard<'_> {
    fn drop(&mut self) {
        self.0.end(Err(Error::Closed));
    }
}

fn run(shared: &Shared, mut store: Store, head_ms: u64) {
    let _guard = ShutdownGuard(shared);
    let mut group = Group::default();
    let ended = loop {
        match next_work(shared, &mut group, head_ms) {
            Work::Write {
                number,
                waiters,
                has_batch,
            } => {
                // The callers of a batch return in batches, so no group need wait for them.
                let is_busy = group.count() >= BUSY_RECORDS && !has_batch;
                write(shared, &mut store, number, &mut group);
                if is_busy {
                    shared.lock().waiters_min = waiters;
                }
            }
            Work::Sign => {
                // A mesh that is not ready gets no calls, so no write would show the recovery.
                if shared.is_unavailable() && store.prepare().is_ok() {
                    tracing::info!("the audit log is available again");
                    shared.mark_available();
                }
                handle_sign_result(shared, store.sign(), &store);
            }
            Work::End => break store.sign(),
        }
    };
    handle_sign_result(shared, ended.clone(), &store);
    // Release the disk before signaling the exit, since a caller may then reopen it.
    drop(store);
    shared.end(ended.map_err(Error::from));
}

enum Work {
    Write {
        number: u64,
        waiters: u64,
        has_batch: bool,
    },
    /// Check that the active segment is in place, and sign any unsigned records.
    Sign,
    End,
}

/// Waits for work. For a write, swaps the pending group with the empty `spare`.
fn next_work(shared: &Shared, spare: &mut Group, head_ms: u64) -> Work {
    let mut queue = shared.lock();
    let mut lingered = false;
    loop {
        let has_pending = !queue.pending.is_empty();
        if has_pending && (queue.is_due() || lingered || queue.closing) {
            let has_batch = queue.has_batch;
            let waiters = queue.take_waiters();
            std::mem::swap(&mut queue.pending, spare);
            queue.writing_bytes = spare.bytes().len();
            let number = queue.group;
            queue.group = number.saturating_add(1);
            return Work::Write {
                number,
                waiters,
                has_batch,
            };
        }
        if queue.closing {
            return Work::End;
        }
        if has_pending || queue.waiters_min > 0 {
            queue.writer = State::Lingering;
            let waited = shared.work.wait_timeout(queue, LINGER);
            let (woken, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            queue = woken;
            queue.writer = State::Busy;
            if timeout.timed_out() {
                lingered = !queue.pending.is_empty();
                queue.waiters_min = 0;
            }
            continue;
        }
        queue.writer = State::Idle;
        // Wake up even if everything is signed. A removed log must be detected before the mesh
        // forwards another call that it could not record.
        let wait = Duration::from_millis(head_ms.max(IDLE_MS));
        let waited = shared.work.wait_timeout(queue, wait);
        let (woken, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        queue = woken;
        queue.writer = State::Busy;
        if timeout.timed_out() && queue.pending.is_empty() && !queue.closing {
            return Work::Sign;
        }
    }
}

fn write(shared: &Shared, store: &mut Store, number: u64, group: &mut Group) {
    let before = store.count();
    if before > 0 {
        let signed = store.sign_if_late();
        handle_sign_result(shared, signed, store);
    }
    match store.commit(group) {
        Ok(()) => {
            shared.succeed(number, before.saturating_add(group.count()));
            // The woken callers append again during the hashing and signing, which fills the next
            // group.
            store.absorb(group);
            let signed = store.sign_if_due();
            handle_sign_result(shared, signed, store);
        }
        Err(failure) => {
            group.clear();
            let error = Error::from(failure);
            let cause = &error as &dyn std::error::Error;
            tracing::error!(
                code = error.code(),
                error = cause,
                "cannot persist audit records"
            );
            shared.fail(number, before, error);
        }
    }
}

/// Publishes a new head, or logs the failure to sign one. That failure blocks no records and is
/// retried, but a displaced log is marked as failing.
fn handle_sign_result(shared: &Shared, signed: Result<(), Failure>, store: &Store) {
    match signed {
        Ok(()) => {
            let head = store.head();
            let mut queue = shared.lock();
            // The store signs each size once.
            if queue.head.as_ref().map(|head| head.size) != head.map(|head| head.size) {
                queue.head = head.cloned();
            }
        }
        Err(failure) => {
            let error = Error::from(failure);
            let code = error.code();
            let cause = &error as &dyn std::error::Error;
            if matches!(error, Error::Displaced(_)) {
                if shared.mark_failing() {
                    tracing::error!(code, error = cause, "the audit log was moved or replaced");
                }
            } else {
                tracing::warn!(code, error = cause, "cannot write the audit head");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::Arrival;
    use crate::segment::{Part, file_name};
    use crate::simulation::SimDisk;
    use crate::{Config, Disk as _, Keys};

    fn open(disk: &SimDisk) -> (Store, Shared) {
        let arc: Arc<dyn crate::Disk> = Arc::new(disk.clone());
        let config = Config::new("eu-1", Arc::new(|| 1_765_463_452_123));
        let keys = Keys::from_secrets([1; 32], &[2; 32]);
        let (store, _) = crate::recovery::recover(&arc, config, &keys).unwrap();
        let shared = Shared::new(&store, 1_000);
        (store, shared)
    }

    /// Appends an outcome and counts its waiter.
    fn call(shared: &Shared) {
        let record = crate::tests::outcome(1);
        let (_, group) = shared.append(b"frame", record, Arrival::Alone).unwrap();
        shared.mark_awaited(group);
    }

    fn add_to_batch(shared: &Shared) {
        let record = crate::tests::outcome(1);
        shared.append(b"frame", record, Arrival::InBatch).unwrap();
    }

    #[test]
    fn a_batch_is_one_group_that_waits_for_no_other_caller() {
        for expected_callers in [0, 100] {
            let (_store, shared) = open(&SimDisk::new(1));
            shared.lock().waiters_min = expected_callers;
            shared.lock().writer = State::Idle;
            for _ in 0..3 {
                add_to_batch(&shared);
                let queue = shared.lock();
                assert!(!queue.is_due() && queue.writer == State::Idle);
            }
            shared.end_batch();
            assert!(shared.lock().is_due());
            assert!(shared.lock().writer == State::Busy);
            let mut group = Group::default();
            next_work(&shared, &mut group, 1_000);
            assert_eq!(group.count(), 3);
            // Neither this batch nor an empty one makes the next group due.
            shared.end_batch();
            add_to_batch(&shared);
            assert!(!shared.lock().is_due());
        }
    }

    #[test]
    fn a_call_does_not_wait_for_the_end_of_a_batch() {
        let (_store, shared) = open(&SimDisk::new(1));
        shared.lock().writer = State::Idle;
        add_to_batch(&shared);
        call(&shared);
        let queue = shared.lock();
        assert!(queue.is_due() && queue.writer == State::Busy);
    }

    #[test]
    fn a_group_is_due_once_the_expected_callers_wait() {
        let (_store, shared) = open(&SimDisk::new(1));
        shared.lock().waiters_min = 3;
        for is_due in [false, false, true] {
            call(&shared);
            assert_eq!(shared.lock().is_due(), is_due);
        }
    }

    #[test]
    fn a_group_is_written_without_callers_that_do_not_come() {
        let (_store, shared) = open(&SimDisk::new(1));
        shared.lock().waiters_min = 3;
        call(&shared);
        let work = next_work(&shared, &mut Group::default(), 1_000);
        assert!(matches!(work, Work::Write { waiters: 1, .. }));
        call(&shared);
        assert!(shared.lock().is_due());
    }

    #[test]
    fn signing_a_removed_log_marks_it_as_failing() {
        let disk = SimDisk::new(1);
        let (mut store, shared) = open(&disk);
        handle_sign_result(&shared, store.sign(), &store);
        assert!(!shared.is_failing());
        disk.remove(&file_name(0, Part::Log)).unwrap();
        handle_sign_result(&shared, store.sign(), &store);
        assert!(shared.is_failing());
    }
}
