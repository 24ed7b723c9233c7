//! Per-caller quotas for queued events and in-flight notifications, so that one caller cannot
//! delay the others or exhaust memory.

use kgents_types::Payload;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes of a caller's events that wait to be delivered, at most: two of the longest
/// answers that the mesh reads.
const WAITING_BYTES_MAX: u32 = 32 * 1024 * 1024;
/// Notifications of a caller that are on their way at once.
const AT_ONCE: usize = 8;

/// One caller's share.
pub(super) struct Quota {
    /// Held by each notification on its way.
    pub sending: Semaphore,
    /// Bytes that may still wait.
    waiting: Arc<Semaphore>,
}

/// An event that waits to be delivered. Its room is free again when it is dropped.
pub struct Waiting {
    /// A `StreamResponse`.
    pub event: Payload,
    _room: OwnedSemaphorePermit,
}

impl Waiting {
    /// Whether it is the whole task, and no piece of what happens to it.
    pub fn is_task(&self) -> bool {
        self.event.member("task").is_some()
    }
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            sending: Semaphore::new(AT_ONCE),
            waiting: Arc::new(Semaphore::new(WAITING_BYTES_MAX as usize)),
        }
    }
}

impl Quota {
    /// Takes room for an event; none where too much waits already. One by itself always
    /// finds room.
    pub fn hold(&self, event: Payload) -> Option<Waiting> {
        let bytes = u32::try_from(event.as_bytes().len()).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.waiting);
        let room = room.try_acquire_many_owned(bytes.min(WAITING_BYTES_MAX));
        Some(Waiting {
            event,
            _room: room.ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_is_bounded_by_its_bytes() {
        let share = Quota::default();
        let half = Payload::of(&"x".repeat(WAITING_BYTES_MAX as usize / 2));
        let first = share.hold(half.clone()).unwrap();
        assert!(share.hold(half.clone()).is_none());
        drop(first);
        let whole = half.amended(&[("a", Some(half.clone())), ("b", Some(half.clone()))]);
        assert!(whole.as_bytes().len() > WAITING_BYTES_MAX as usize);
        let alone = share.hold(whole);
        assert!(alone.is_some() && share.hold(half).is_none());
    }
}
