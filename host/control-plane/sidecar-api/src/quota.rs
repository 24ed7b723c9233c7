//! Limits the load that the sidecars of one namespace can put on the nucleus. A tenant can create
//! any number of identities, so a limit for each would not help. Outside Kubernetes, each agent has
//! its own quota.

use kgents_audit::Record;
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_ports::bug;
use kgents_ports::principal::Principal;
use kgents_ports::resilience::RateLimiter;
use kgents_reflex_host::reflexes::LimitSpec;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const SECOND: Duration = Duration::from_secs(1);
/// The most concurrent requests: an eighth of the blocking pool. Others wait.
const REQUESTS_MAX: usize = 64;
/// The rate per second and the burst of embeddings for one identity: about a tenth of a core.
const EMBEDDINGS: (u32, u32) = (20, 100);
/// A namespace gets as many embeddings as this many identities.
const EMBEDDING_SHARES: u32 = 5;
/// The rate per second and the burst of new sidecars. Each costs a disk write.
const STARTS: (u32, u32) = (20, 1024);
/// The most rate limit buckets that are kept for a namespace: a sixteenth of the total.
const BUCKETS_MAX: usize = 1024;
/// The maximum number of shipped intents without an outcome. The audit log keeps them in memory.
const OPEN_INTENTS_MAX: usize = 16_384;
/// The most requests that wait for other sidecars. One can wait a second for a replica that hangs.
const FAN_OUTS_MAX: usize = 1024;
const IDENTITIES_MAX: usize = 4096;

/// Quotas by namespace, or by SPIFFE ID outside Kubernetes. Only the operator can create such keys.
pub(crate) struct Quotas {
    by_owner: Mutex<HashMap<String, Arc<Quota>>>,
    full_syncs: Arc<Semaphore>,
}

/// The most concurrent full syncs: one for each core. A namespace gets half of them.
fn full_syncs_max() -> usize {
    let cores = std::thread::available_parallelism();
    cores.map_or(1, usize::from).max(2)
}

impl Default for Quotas {
    fn default() -> Self {
        Self {
            by_owner: Mutex::default(),
            full_syncs: Arc::new(Semaphore::new(full_syncs_max())),
        }
    }
}

pub(crate) struct Quota {
    began: Instant,
    requests: Arc<Semaphore>,
    fan_outs: Arc<Semaphore>,
    full_syncs: Arc<Semaphore>,
    starts: RateLimiter,
    embeddings: RateLimiter,
    embeddings_by_identity: Mutex<HashMap<String, RateLimiter>>,
    hasher: RandomState,
    /// Each bucket's hash, with the time until which it is kept.
    buckets: Mutex<HashMap<u64, Duration>>,
    open_intents: Mutex<HashSet<u64>>,
}

impl Quotas {
    pub fn of(&self, principal: &Principal) -> Arc<Quota> {
        let owner = principal.namespace().unwrap_or(principal.svid());
        Arc::clone(self.by_owner.lock().entry(owner.to_owned()).or_default())
    }

    /// Waits for a turn if a sync `is_full`: it evaluates or encodes all agents. Take the permits
    /// last and hold them only while computing, so that no namespace can stall the others.
    pub async fn enter_sync(
        &self,
        quota: &Quota,
        is_full: bool,
    ) -> Result<Option<[OwnedSemaphorePermit; 2]>, Failure> {
        if !is_full {
            return Ok(None);
        }
        let own = Arc::clone(&quota.full_syncs).acquire_owned().await;
        let shared = Arc::clone(&self.full_syncs).acquire_owned().await;
        Ok(Some([own.map_err(|_| bug())?, shared.map_err(|_| bug())?]))
    }
}

impl Default for Quota {
    fn default() -> Self {
        let (rate, burst) = EMBEDDINGS;
        Self {
            began: Instant::now(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            fan_outs: Arc::new(Semaphore::new(FAN_OUTS_MAX)),
            full_syncs: Arc::new(Semaphore::new(full_syncs_max() / 2)),
            starts: RateLimiter::new(STARTS.0, SECOND, STARTS.1),
            embeddings: RateLimiter::new(rate * EMBEDDING_SHARES, SECOND, burst * EMBEDDING_SHARES),
            embeddings_by_identity: Mutex::default(),
            hasher: RandomState::new(),
            buckets: Mutex::default(),
            open_intents: Mutex::default(),
        }
    }
}

impl Quota {
    /// Returns the `now` argument for the other methods.
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Waits for a request permit.
    pub async fn enter(&self) -> Result<OwnedSemaphorePermit, Failure> {
        let acquired = Arc::clone(&self.requests).acquire_owned().await;
        acquired.map_err(|_| bug())
    }

    /// Waits for a turn to ask other sidecars. A slow one must not delay leases and records.
    pub async fn enter_fan_out(&self) -> Result<OwnedSemaphorePermit, Failure> {
        let acquired = Arc::clone(&self.fan_outs).acquire_owned().await;
        acquired.map_err(|_| bug())
    }

    pub fn start_sidecar(&self, now: Duration) -> Result<(), Failure> {
        self.starts.take(now).map_err(|_| exceeded("new sidecars"))
    }

    pub fn embed(&self, svid: &str, now: Duration) -> Result<(), Failure> {
        let mut all = self.embeddings_by_identity.lock();
        if all.len() >= IDENTITIES_MAX {
            all.clear();
        }
        let own = all.entry(svid.to_owned());
        let own = own.or_insert_with(|| RateLimiter::new(EMBEDDINGS.0, SECOND, EMBEDDINGS.1));
        let taken = own.take(now).and_then(|()| self.embeddings.take(now));
        taken.map_err(|_| exceeded("embeddings"))
    }

    /// Whether there is room for the bucket of this limit.
    pub fn admits_bucket(&self, limit: &LimitSpec, now: Duration) -> bool {
        let slot = (&limit.reflex, limit.place, &limit.agent, &limit.caller);
        let slot = self.hasher.hash_one(slot);
        let mut buckets = self.buckets.lock();
        if buckets.len() >= BUCKETS_MAX && !buckets.contains_key(&slot) {
            buckets.retain(|_, until| *until > now);
            if buckets.len() >= BUCKETS_MAX {
                return false;
            }
        }
        buckets.insert(slot, now.saturating_add(limit.refill()));
        true
    }

    /// Whether the quota allows this record. Outcomes are always allowed.
    pub fn admits_record(&self, record: &Record) -> bool {
        let event = self.hasher.hash_one(record.event());
        let mut open = self.open_intents.lock();
        match record {
            Record::Intent(_) if open.len() >= OPEN_INTENTS_MAX => return false,
            Record::Intent(_) => open.insert(event),
            Record::Outcome(_) => open.remove(&event),
        };
        true
    }
}

fn exceeded(what: &str) -> Failure {
    let message = format!("this identity or its namespace exceeds the rate limit for {what}");
    Failure::new(FailureKind::RateLimited, message).fact(RETRY_AFTER_FACT, "1")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn embeddings_are_limited_for_an_identity_and_for_its_namespace_alone() {
        let quotas = Quotas::default();
        let granted = |name: &str, now| {
            let id = format!("spiffe://mesh.local/agents/{name}");
            let principal = kgents_peer::identity::principal(&id, "mesh.local").unwrap();
            let tries = (0..1000).map(|_| quotas.of(&principal).embed(&id, now));
            tries.filter(Result::is_ok).count()
        };
        let of_one_tenant: Vec<_> = (0..6).map(|n| granted(&format!("{n}.a"), SECOND)).collect();
        assert_eq!(of_one_tenant, [100, 100, 100, 100, 100, 0]);
        assert_eq!(granted("0.b", SECOND), 100);
        assert_eq!(granted("0.a", 2 * SECOND), 20);
    }

    #[test]
    fn buckets_are_limited_until_they_are_full_again() {
        let rate = json!({ "rate": { "requests": 1, "per": SECOND, "burst": 1 } });
        let limit = |place: usize| -> LimitSpec {
            serde_json::from_value(json!({ "reflex": "r", "place": place, "allowance": rate }))
                .unwrap()
        };
        let quota = Quota::default();
        assert!((0..BUCKETS_MAX).all(|place| quota.admits_bucket(&limit(place), SECOND)));
        assert!(!quota.admits_bucket(&limit(BUCKETS_MAX), SECOND));
        assert!(quota.admits_bucket(&limit(0), SECOND));
        assert!(quota.admits_bucket(&limit(BUCKETS_MAX), 2 * SECOND));
    }
}
