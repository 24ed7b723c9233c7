//! The scheduler's queue of events other than timers: health changes and rollbacks.

use kgents_engine::reflexes::Change;
use kgents_ports::lineage::Lineage;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Maximum queue length. Later events are dropped; an agent's current status is still available.
const QUEUE_MAX: usize = 100_000;

/// An event for the scheduler.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// An agent's health changed. The lineage names the reflexes that caused it.
    Health(Change, Lineage),
    /// This reflex was rolled back to its previous version.
    RolledBack(Arc<str>),
    /// A timer was added, so the scheduler must recompute its timeout.
    Look,
}

/// Queues events for the scheduler thread.
#[derive(Default)]
pub(super) struct Inbox {
    queue: Mutex<VecDeque<Event>>,
    not_empty: Condvar,
}

impl Inbox {
    pub fn put(&self, event: Event) {
        let mut queue = self.queue.lock();
        if queue.len() < QUEUE_MAX {
            queue.push_back(event);
        } else {
            tracing::error!(news = ?event, "reflex event queue is full; dropping the event");
        }
        drop(queue);
        self.not_empty.notify_one();
    }

    /// Takes all queued events, waiting up to `timeout` if there are none.
    pub fn take(&self, timeout: Duration) -> VecDeque<Event> {
        let mut queue = self.queue.lock();
        if queue.is_empty() && !timeout.is_zero() {
            self.not_empty.wait_for(&mut queue, timeout);
        }
        std::mem::take(&mut queue)
    }
}
