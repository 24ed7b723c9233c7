//! Debounces change notifications: a burst of changes wakes the waiter once.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Silence after which a change counts as whole: a folder of cards comes one by
/// one.
const SETTLE: Duration = Duration::from_millis(50);
/// Changes without a pause are taken up after so long all the same.
const SETTLE_MAX: Duration = Duration::from_millis(500);

/// A count of changes that can be waited for.
#[derive(Default)]
pub struct Debouncer {
    changes: Mutex<u64>,
    changed: Condvar,
    stopped: AtomicBool,
}

impl Debouncer {
    /// Says that something has changed.
    pub fn notify(&self) {
        *self.changes.lock() += 1;
        self.changed.notify_all();
    }

    /// Nobody waits any more.
    pub fn stop(&self) {
        // Under the lock, so that nobody goes to sleep between looking and waiting.
        let _changes = self.changes.lock();
        self.stopped.store(true, Ordering::Relaxed);
        self.changed.notify_all();
    }

    /// Set once [`Self::stop`] was called.
    pub const fn stopped(&self) -> &AtomicBool {
        &self.stopped
    }

    /// Number of changes so far.
    pub fn changes(&self) -> u64 {
        *self.changes.lock()
    }

    /// Waits for a change beyond `seen` and until it is quiet for a moment; gives
    /// the number of changes by then, none when it was stopped.
    pub fn wait(&self, seen: u64) -> Option<u64> {
        let is_stopped = || self.stopped.load(Ordering::Relaxed);
        let mut changes = self.changes.lock();
        while *changes == seen && !is_stopped() {
            self.changed.wait(&mut changes);
        }
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            if is_stopped() {
                return None;
            }
            let before = *changes;
            let quiet = self.changed.wait_for(&mut changes, SETTLE).timed_out();
            if !is_stopped() && (quiet || *changes == before || Instant::now() >= deadline) {
                return Some(*changes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};

    /// Waits on another thread, so that a wait that never returns fails the test.
    fn wait(debouncer: &Arc<Debouncer>, seen: u64) -> impl FnOnce() -> Option<u64> + use<> {
        let (debouncer, (sender, receiver)) = (Arc::clone(debouncer), mpsc::channel());
        std::thread::spawn(move || sender.send(debouncer.wait(seen)));
        move || receiver.recv_timeout(Duration::from_secs(120)).unwrap()
    }

    #[test]
    fn several_changes_in_a_row_are_heard_as_one() {
        let debouncer = Arc::new(Debouncer::default());
        debouncer.notify();
        debouncer.notify();
        assert_eq!(wait(&debouncer, 0)(), Some(2));
        debouncer.notify();
        assert_eq!(wait(&debouncer, 2)(), Some(3));
    }

    #[test]
    fn changes_without_a_pause_are_heard_all_the_same() {
        let debouncer = Arc::new(Debouncer::default());
        let notifier = Arc::clone(&debouncer);
        let notifier = std::thread::spawn(move || {
            while !notifier.stopped().load(Ordering::Relaxed) {
                notifier.notify();
                std::thread::yield_now();
            }
        });
        assert!(wait(&debouncer, 0)().is_some());
        debouncer.stop();
        notifier.join().unwrap();
    }

    #[test]
    fn stopping_wakes_the_waiter() {
        let debouncer = Arc::new(Debouncer::default());
        let waiter = wait(&debouncer, 0);
        debouncer.stop();
        assert_eq!(waiter(), None);
        debouncer.notify();
        assert_eq!(wait(&debouncer, 0)(), None);
    }
}
