//! Debounces change notifications: a burst of changes wakes the waiter once.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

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

    /// Whether [`Self::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Number of changes so far.
    pub fn changes(&self) -> u64 {
        *self.changes.lock()
    }

    /// Waits for a change after the first `seen`, then until `time_left` returns zero. That gets the
    /// time since the last change, and is asked again at each. Returns the new number of changes, or
    /// `None` if stopped.
    pub fn wait(&self, seen: u64, mut time_left: impl FnMut(Duration) -> Duration) -> Option<u64> {
        let mut changes = self.changes.lock();
        while *changes == seen && !self.is_stopped() {
            self.changed.wait(&mut changes);
        }
        let mut last = *changes;
        let mut changed_at = Instant::now();
        while !self.is_stopped() {
            if *changes != last {
                last = *changes;
                changed_at = Instant::now();
            }
            let left = time_left(changed_at.elapsed());
            if left.is_zero() {
                return Some(last);
            }
            self.changed.wait_for(&mut changes, left);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};

    /// Waits on another thread, so that a wait that never returns fails the test.
    fn wait(debouncer: &Arc<Debouncer>, seen: u64) -> impl FnOnce() -> Option<u64> + use<> {
        let debouncer = Arc::clone(debouncer);
        let (sender, receiver) = mpsc::channel();
        let time_left = |quiet| Duration::from_millis(10).saturating_sub(quiet);
        std::thread::spawn(move || sender.send(debouncer.wait(seen, time_left)));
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
    fn a_change_during_the_wait_asks_for_the_time_left_again() {
        let debouncer = &Debouncer::default();
        let (sender, receiver) = mpsc::channel();
        debouncer.notify();
        std::thread::scope(|scope| {
            scope.spawn(move || receiver.recv().map(|()| debouncer.notify()));
            let mut answers = [Duration::from_secs(120), Duration::ZERO].into_iter();
            let time_left = |_| {
                let _ = sender.send(());
                answers.next().unwrap()
            };
            assert_eq!(debouncer.wait(0, time_left), Some(2));
        });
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
