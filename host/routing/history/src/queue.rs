//! The bounded, non-blocking queue from callers to the writer thread.

use crate::writer::Writer;
use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Notes that wait, at most; what comes then is left out and counted.
const WAITING_MAX: usize = 8_192;

/// What is to be done with the book, and when it was handed over.
pub(crate) struct Note {
    pub(crate) at_ms: u64,
    pub(crate) take: Box<dyn FnOnce(&mut Writer) + Send>,
}

#[derive(Default)]
struct Waiting {
    notes: VecDeque<Note>,
    lost: u64,
    /// Whether the writer waits to be woken. Waking costs a caller microseconds, so
    /// it is done once for a burst.
    is_asleep: bool,
    is_closed: bool,
}

/// What the writer takes at once.
pub(crate) struct Batch {
    pub(crate) notes: VecDeque<Note>,
    /// Notes that found no room before these.
    pub(crate) lost: u64,
    pub(crate) is_closed: bool,
}

#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    wake: Condvar,
}

impl Queue {
    /// False when there was no room.
    pub(crate) fn push(&self, note: Note) -> bool {
        let mut waiting = self.lock();
        if waiting.is_closed || waiting.notes.len() >= WAITING_MAX {
            waiting.lost += 1;
            drop(waiting);
            return false;
        }
        waiting.notes.push_back(note);
        let wakes = std::mem::take(&mut waiting.is_asleep);
        drop(waiting);
        if wakes {
            self.wake.notify_one();
        }
        true
    }

    /// Everything that waits; waits for something for as long as `patience`.
    pub(crate) fn take(&self, patience: Duration) -> Batch {
        let mut waiting = self.lock();
        if waiting.notes.is_empty() && !waiting.is_closed {
            waiting.is_asleep = true;
            waiting = self.wait(waiting, patience);
            waiting.is_asleep = false;
        }
        Batch {
            notes: std::mem::take(&mut waiting.notes),
            lost: std::mem::take(&mut waiting.lost),
            is_closed: waiting.is_closed,
        }
    }

    /// Lets notes gather for a while, unless it is closed.
    pub(crate) fn gather(&self, pause: Duration) {
        let waiting = self.lock();
        if !waiting.is_closed {
            drop(self.wait(waiting, pause));
        }
    }

    /// Takes nothing more; what waits is still written.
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
