//! Failover among model providers, with the outlier ejection of an agent's replicas.

use super::group::Group;
use super::{InFlight, Replica};
use kgents_ports::affinity::{Affinity, ReplicaId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// The health of upstreams that are tried in order.
pub struct Failover(Arc<Mutex<Group>>);

impl Default for Failover {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Group::ordered())))
    }
}

impl Failover {
    /// Chooses the first healthy upstream, or else the first, and returns its index.
    ///
    /// An ejected upstream gets no probe, because only a paid call shows whether a provider works.
    /// After its pause it gets one call at a time until it answers.
    pub fn begin(&self, upstreams: impl Iterator<Item = ReplicaId>) -> Option<(usize, InFlight)> {
        let list: Vec<_> = upstreams.map(|id| Replica { id, is_ready: true }).collect();
        let mut group = self.0.lock();
        let now = Instant::now();
        let due = group.start_probes(&list, now);
        for upstream in due.into_iter().filter_map(|index| list.get(index)) {
            group.probed(upstream.id, true, now);
        }
        let (index, attempt) = group.begin(&list, &Affinity::default(), &[], now)?;
        let in_flight = InFlight {
            group: Arc::clone(&self.0),
            attempt,
            is_waiting: true,
        };
        Some((index, in_flight))
    }
}
