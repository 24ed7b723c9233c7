//! The scheduler's queue of events other than timers: health changes and rollbacks.

use kgents_engine::reflexes::Change;
use kgents_exchange::lineage::Lineage;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Events that wait, at most: of what is older the agents' state tells.
const WAITING_MAX: usize = 10_000;

/// An event for the scheduler.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// An agent's health changed, and which reflexes led to that.
    Health(Change, Lineage),
    /// An older version of this reflex is in force again.
    RolledBack(Arc<str>),
    /// There is something new to wait for.
    Look,
}

/// Holds events until the thread of the reflexes has time.
#[derive(Default)]
pub(super) struct Inbox {
    waiting: Mutex<VecDeque<Event>>,
    came: Condvar,
}

impl Inbox {
    pub fn put(&self, news: Event) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push_back(news);
        } else {
            tracing::error!(?news, "reflex event queue is full; dropping the event");
        }
        drop(waiting);
        self.came.notify_one();
    }

    /// What has come; waits so long for something.
    pub fn take(&self, timeout: Duration) -> VecDeque<Event> {
        let mut waiting = self.waiting.lock();
        if waiting.is_empty() && !timeout.is_zero() {
            self.came.wait_for(&mut waiting, timeout);
        }
        std::mem::take(&mut waiting)
    }
}
