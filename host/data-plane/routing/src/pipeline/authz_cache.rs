//! Caches, per caller, whether the policies allow routing to each agent. A candidate then costs
//! one lookup instead of three policy queries.
//!
//! Entries need no invalidation: a changed card gets a new [`Agent::number`], and new policies
//! get a new cache. An evicted entry is queried again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Maximum number of callers with a cache. Each takes about 8 KB.
const CALLERS: usize = 1_024;
/// Slots in one caller's direct-mapped cache. Agents collide in a larger mesh, but most requests
/// involve the same few.
const AGENTS: usize = 1_024;

/// The caches of all callers.
pub(super) struct AuthzCaches(quick_cache::sync::Cache<Box<str>, Arc<AuthzCache>>);

/// One caller's cached policy decisions, for one policy generation.
pub(super) struct AuthzCache {
    generation: u64,
    /// Whether any agent was ever denied to the caller.
    hides: AtomicBool,
    /// Indexed by agent number modulo [`AGENTS`]. A slot holds `number << 1 | allowed`; 0 is empty.
    agents: Box<[AtomicU64]>,
}

impl Default for AuthzCaches {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(CALLERS))
    }
}

impl AuthzCaches {
    /// Returns the cache for a caller's SPIFFE id and a policy generation. Call this before querying
    /// the policies: a newer answer may then end up in an older cache, but never the reverse.
    pub(super) fn of(&self, caller: &str, generation: u64) -> Arc<AuthzCache> {
        let known = self.0.get(caller);
        if let Some(authz_cache) = known.filter(|authz_cache| authz_cache.generation == generation)
        {
            return authz_cache;
        }
        let authz_cache = Arc::new(AuthzCache {
            generation,
            hides: AtomicBool::new(false),
            agents: std::iter::repeat_with(AtomicU64::default)
                .take(AGENTS)
                .collect(),
        });
        self.0.insert(caller.into(), Arc::clone(&authz_cache));
        authz_cache
    }
}

impl AuthzCache {
    /// Returns the cached answer for an agent number.
    pub(super) fn allows(&self, agent: u64) -> Option<bool> {
        let known = self.slot(agent)?.load(Ordering::Relaxed);
        (known >> 1 == agent).then_some(known & 1 == 1)
    }

    /// Whether any agent is known to be denied to the caller.
    pub(super) fn hides(&self) -> bool {
        self.hides.load(Ordering::Relaxed)
    }

    /// Caches the policies' answer for an agent number.
    pub(super) fn note(&self, agent: u64, allowed: bool) {
        if !allowed {
            self.hides.store(true, Ordering::Relaxed);
        }
        if let Some(slot) = self.slot(agent) {
            slot.store(agent << 1 | u64::from(allowed), Ordering::Relaxed);
        }
    }

    fn slot(&self, agent: u64) -> Option<&AtomicU64> {
        self.agents
            .get(usize::try_from(agent % AGENTS as u64).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_answer_is_cached_per_caller_and_generation() {
        let authz_caches = AuthzCaches::default();
        let ada = authz_caches.of("ada", 1);
        assert_eq!(ada.allows(1), None);
        ada.note(1, true);
        ada.note(2, true);
        assert!(!ada.hides());
        ada.note(2, false);
        let again = authz_caches.of("ada", 1);
        assert_eq!(
            [1, 2, 3].map(|agent| again.allows(agent)),
            [Some(true), Some(false), None]
        );
        assert!(again.hides() && !authz_caches.of("bob", 1).hides());
        assert_eq!(authz_caches.of("bob", 1).allows(1), None);
        assert_eq!(
            authz_caches.of("ada", 2).allows(1),
            None,
            "under other policies"
        );
    }

    #[test]
    fn agents_that_collide_in_a_slot_are_never_confused() {
        let authz_cache = AuthzCaches::default().of("ada", 1);
        let other = 1 + AGENTS as u64;
        authz_cache.note(1, true);
        assert_eq!(authz_cache.allows(other), None);
        authz_cache.note(other, false);
        assert_eq!(
            (authz_cache.allows(1), authz_cache.allows(other)),
            (None, Some(false))
        );
    }
}
