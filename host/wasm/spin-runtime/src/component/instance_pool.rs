//! A pool of idle instances, for components that set `reuse`. An instance serves one request at
//! a time, and is never reused after a trap or a timeout.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Instance;

/// How long an idle instance is kept.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30);

/// The idle instances of one component. Reuse is LIFO, so surplus instances expire.
pub(crate) struct InstancePool {
    enabled: bool,
    instances: Mutex<Vec<(Instance, Instant)>>,
}

impl InstancePool {
    /// Creates a pool. It stays empty unless `enabled`.
    pub(crate) fn new(enabled: bool) -> Self {
        Self {
            enabled,
            instances: Mutex::new(Vec::new()),
        }
    }

    /// Whether the component reuses instances.
    pub(crate) fn enabled(&self) -> bool {
        self.enabled
    }

    pub(crate) fn take(&self) -> Option<Instance> {
        if !self.enabled {
            return None;
        }
        self.instances.lock().pop().map(|(instance, _)| instance)
    }

    /// Keeps an instance if the engine-wide limit on idle instances allows it.
    pub(crate) fn put(&self, mut instance: Instance, idle_permits: &Arc<Semaphore>) {
        if let Ok(permit) = Arc::clone(idle_permits).try_acquire_owned() {
            instance.permit = permit;
            self.instances.lock().push((instance, Instant::now()));
        }
    }

    /// Drops instances that have been idle for at least `age`.
    pub(crate) fn prune(&self, age: Duration) {
        let now = Instant::now();
        let expired: Vec<_> = {
            let mut instances = self.instances.lock();
            let expired_count = instances
                .partition_point(|(_, since)| now.saturating_duration_since(*since) >= age);
            instances.drain(..expired_count).collect()
        };
        // Drop outside the lock, because freeing an instance's memory is slow.
        drop(expired);
    }
}
