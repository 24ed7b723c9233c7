//! Per-caller quotas for queued events and in-flight notifications, so that one caller cannot
//! delay the others or exhaust memory.

use kgents_types::Payload;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum bytes of queued events per caller: twice the largest response that the mesh reads.
const WAITING_BYTES_MAX: u32 = 32 * 1024 * 1024;
/// Maximum in-flight notifications per caller.
const IN_FLIGHT_MAX: usize = 8;

/// One caller's delivery limits.
pub(super) struct Quota {
    /// One permit per in-flight notification.
    pub sending: Semaphore,
    /// One permit per queued byte.
    waiting: Arc<Semaphore>,
}

/// A queued event. Dropping it returns its bytes to the caller's quota.
pub struct Waiting {
    /// A `StreamResponse`.
    pub event: Payload,
    _permit: OwnedSemaphorePermit,
}

impl Waiting {
    /// Returns whether the event is a full task snapshot rather than an update.
    pub fn is_task(&self) -> bool {
        self.event.member("task").is_some()
    }
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            sending: Semaphore::new(IN_FLIGHT_MAX),
            waiting: Arc::new(Semaphore::new(WAITING_BYTES_MAX as usize)),
        }
    }
}

impl Quota {
    /// Reserves an event's bytes, or returns `None` if the quota is exhausted. An event of any
    /// size fits when nothing else is queued.
    pub fn hold(&self, event: Payload) -> Option<Waiting> {
        let bytes = u32::try_from(event.as_bytes().len()).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.waiting);
        let permit = permit.try_acquire_many_owned(bytes.min(WAITING_BYTES_MAX));
        Some(Waiting {
            event,
            _permit: permit.ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_events_are_limited_by_size() {
        let quota = Quota::default();
        let half = Payload::of(&"x".repeat(WAITING_BYTES_MAX as usize / 2));
        let first = quota.hold(half.clone()).unwrap();
        assert!(quota.hold(half.clone()).is_none());
        drop(first);
        let oversized = half.amended(&[("a", Some(half.clone())), ("b", Some(half.clone()))]);
        assert!(oversized.as_bytes().len() > WAITING_BYTES_MAX as usize);
        let alone = quota.hold(oversized);
        assert!(alone.is_some() && quota.hold(half).is_none());
    }
}
