//! The bounded, non-blocking queue from callers to the writer thread.

use crate::writer::{Repeats, Writer};
use std::collections::{HashMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Capacity of the queue. Further notes are dropped and counted.
const WAITING_MAX: usize = 8_192;

/// A closure for the writer thread, and when it was queued.
pub(crate) struct Note {
    pub(crate) at_ms: u64,
    pub(crate) take: Take,
    /// The later notes that had its key while it waited.
    pub(crate) repeats: Option<Repeats>,
}

pub(crate) type Take = Box<dyn FnOnce(&mut Writer, Option<Repeats>) + Send>;

#[derive(Default)]
struct Waiting {
    notes: VecDeque<Note>,
    /// The index in `notes` of each note that has a key.
    by_key: HashMap<Box<[u8]>, usize>,
    lost: u64,
    /// Whether the writer is waiting. Waking it costs a caller microseconds, so that is done once
    /// per burst.
    is_asleep: bool,
    is_closed: bool,
}

/// The notes that the writer takes at once.
pub(crate) struct Batch {
    pub(crate) notes: VecDeque<Note>,
    /// Notes dropped since the last batch.
    pub(crate) lost: u64,
    pub(crate) is_closed: bool,
}

#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    wake: Condvar,
}

impl Queue {
    /// Queues a note. Returns false if the queue is full or closed.
    pub(crate) fn push(&self, note: Note, key: Option<&[u8]>) -> bool {
        let mut waiting = self.lock();
        if waiting.is_closed || waiting.notes.len() >= WAITING_MAX {
            waiting.lost += 1;
            drop(waiting);
            return false;
        }
        let index = waiting.notes.len();
        waiting.by_key.extend(key.map(|key| (key.into(), index)));
        waiting.notes.push_back(note);
        let wakes = std::mem::take(&mut waiting.is_asleep);
        drop(waiting);
        if wakes {
            self.wake.notify_one();
        }
        true
    }

    /// Counts a repeat of the queued note with this key. Returns false if there is none.
    pub(crate) fn count_repeat(&self, key: &[u8], event: &str, at_ms: u64) -> bool {
        let waiting = &mut *self.lock();
        let index = waiting.by_key.get(key).filter(|_| !waiting.is_closed);
        let Some(note) = index.and_then(|index| waiting.notes.get_mut(*index)) else {
            return false;
        };
        match &mut note.repeats {
            Some(repeats) => (repeats.count, repeats.last_ms) = (repeats.count + 1, at_ms),
            None => note.repeats = Some(Repeats::one(event, at_ms)),
        }
        true
    }

    /// Takes all queued notes, waiting up to `timeout` if there are none.
    pub(crate) fn take(&self, timeout: Duration) -> Batch {
        let mut waiting = self.lock();
        if waiting.notes.is_empty() && !waiting.is_closed {
            waiting.is_asleep = true;
            waiting = self.wait(waiting, timeout);
            waiting.is_asleep = false;
        }
        waiting.by_key.clear();
        Batch {
            notes: std::mem::take(&mut waiting.notes),
            lost: std::mem::take(&mut waiting.lost),
            is_closed: waiting.is_closed,
        }
    }

    /// Sleeps so that notes accumulate. Closing the queue ends the sleep.
    pub(crate) fn gather(&self, pause: Duration) {
        let waiting = self.lock();
        if !waiting.is_closed {
            drop(self.wait(waiting, pause));
        }
    }

    /// Rejects new notes; queued ones are still written.
    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        self.wake.notify_one();
    }

    fn wait<'a>(
        &self,
        waiting: MutexGuard<'a, Waiting>,
        time: Duration,
    ) -> MutexGuard<'a, Waiting> {
        let woken = self.wake.wait_timeout(waiting, time);
        woken.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
