//! Debounces change notifications: a burst of changes wakes the waiter once.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The shortest and longest quiet period that ends a burst, such as cards that are registered one
/// by one.
const QUIET: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// The shortest and longest delay during a continuous stream of changes.
const DELAY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));

/// Returns the quiet period and the maximum delay after work that took `worked`. A stream of
/// changes then keeps the waiter busy for about a tenth of the time.
fn delays(worked: Duration) -> (Duration, Duration) {
    (
        (worked / 4).clamp(QUIET.0, QUIET.1),
        worked.saturating_mul(9).clamp(DELAY.0, DELAY.1),
    )
}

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
    /// changes, or `None` if stopped. `worked` is how long the previous changes took to process.
    /// `is_urgent` is checked at each change, and ends the wait.
    pub fn wait(&self, seen: u64, worked: Duration, is_urgent: impl Fn() -> bool) -> Option<u64> {
        let (quiet_period, delay_max) = delays(worked);
        let is_stopped = || self.stopped.load(Ordering::Relaxed);
        let mut changes = self.changes.lock();
        while *changes == seen && !is_stopped() {
            self.changed.wait(&mut changes);
        }
        let deadline = Instant::now() + delay_max;
        loop {
            if is_stopped() {
                return None;
            }
            if is_urgent() {
                return Some(*changes);
            }
            let before = *changes;
            let quiet = self
                .changed
                .wait_for(&mut changes, quiet_period)
                .timed_out();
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
        std::thread::spawn(move || sender.send(debouncer.wait(seen, Duration::ZERO, || false)));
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

    #[test]
    fn delays_grow_with_the_previous_work_within_limits() {
        let ms = Duration::from_millis;
        assert_eq!(delays(Duration::ZERO), (ms(50), ms(500)));
        assert_eq!(delays(ms(2_000)), (ms(500), ms(18_000)));
        assert_eq!(delays(Duration::MAX), (ms(1_000), ms(60_000)));
    }
}
