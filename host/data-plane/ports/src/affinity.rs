//! Session affinity between the exchange and the load balancer.

use serde::{Deserialize, Serialize};
use std::hash::Hasher as _;
use std::sync::OnceLock;

/// Identifies one replica of an agent: a hash of its address. It has 48 bits, so that every JSON
/// reader keeps it exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// The id of the replica at `address`.
    pub fn of(address: impl AsRef<[u8]>) -> Self {
        Self(hash(address.as_ref()) >> 16)
    }

    /// This replica's rank for a key, in rendezvous hashing.
    pub const fn score(self, key: u64) -> u64 {
        mix(self.0 ^ mix(key))
    }
}

/// Which replica should get a call. The default is any.
#[derive(Clone, Copy, Debug, Default)]
pub struct Affinity<'a> {
    /// The replica that holds the call's task, conversation or session.
    pub home: Option<ReplicaId>,
    /// Whether the call must fail rather than go to another replica.
    pub is_exclusive: bool,
    /// If `home` is not set, calls with the same key go to the same replica.
    pub key: Option<u64>,
    /// Receives the replica that answered.
    pub served_by: Option<&'a OnceLock<ReplicaId>>,
}

impl Affinity<'_> {
    /// Whether `replica` may get the call.
    pub fn allows(&self, replica: ReplicaId) -> bool {
        !self.is_exclusive || self.home.is_none_or(|home| home == replica)
    }

    /// Notes the replica that answered.
    pub fn record(&self, replica: ReplicaId) {
        if let Some(served_by) = self.served_by {
            let _ = served_by.set(replica);
        }
    }
}

/// A hash that is the same in every process and version.
pub fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes);
    mix(hasher.finish())
}

/// The finalizer of `SplitMix64`. FNV alone spreads its last bytes poorly.
const fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_replica_ids_keep_their_meaning() {
        assert_eq!(
            ReplicaId::of("10.0.0.7:8423"),
            ReplicaId(251_874_288_230_192)
        );
    }
}
