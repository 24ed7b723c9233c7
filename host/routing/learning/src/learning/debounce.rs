//! Debounces change notifications: a burst of changes wakes the waiter once.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The quiet period that ends a burst, such as a folder of cards being registered one by one.
const SETTLE: Duration = Duration::from_millis(50);
/// Maximum delay during a continuous stream of changes.
const SETTLE_MAX: Duration = Duration::from_millis(500);

/// A count of changes that can be waited for.
#[derive(Default)]
pub struct Debouncer {
    changes: Mutex<u64>,
    changed: Condvar,
    stopped: AtomicBool,
}

impl Debouncer {
    /// Signals a change.
    pub fn notify(&self) {
        *self.changes.lock() += 1;
        self.changed.notify_all();
    }

    /// Wakes the waiter, and makes all later waits return `None`.
    pub fn stop(&self) {
        // Holding the lock prevents a lost wake-up between the waiter's check and its wait.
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

    /// Waits for a change after the first `seen`, then for a quiet period. Returns the new number of
    /// changes, or `None` if stopped.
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
    fn a_burst_of_changes_wakes_once() {
        let debouncer = Arc::new(Debouncer::default());
        debouncer.notify();
        debouncer.notify();
        assert_eq!(wait(&debouncer, 0)(), Some(2));
        debouncer.notify();
        assert_eq!(wait(&debouncer, 2)(), Some(3));
    }

    #[test]
    fn continuous_changes_still_wake_the_waiter() {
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
