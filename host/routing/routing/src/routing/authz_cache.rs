//! Caches, per caller, whether the policies allow routing to each agent. A candidate then costs
//! one lookup instead of three policy queries.
//!
//! Entries need no invalidation: a changed card gets a new [`Agent::number`], and new policies
//! get a new cache. An evicted entry is queried again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Callers whose caches are kept, of about eight kilobytes each.
const CALLERS: usize = 1_024;
/// Agents of one cache, of each so many neighbours in number one; in a larger mesh most
/// questions are about the same few.
const AGENTS: usize = 1_024;

/// The caches of all callers.
pub(super) struct AuthzCaches(quick_cache::sync::Cache<Box<str>, Arc<AuthzCache>>);

/// What the policies of one generation allow one caller.
pub(super) struct AuthzCache {
    generation: u64,
    /// Whether some agent was ever kept from the caller.
    hides: AtomicBool,
    /// At an agent's number modulo their count: twice that number, and one more where the
    /// caller may be led to it. Zero is no agent.
    agents: Box<[AtomicU64]>,
}

impl Default for AuthzCaches {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(CALLERS))
    }
}

impl AuthzCaches {
    /// What is remembered for the caller with this SPIFFE id under these policies. Ask for
    /// it before the policies are asked: what newer ones say may go into it then, and an
    /// older answer never into theirs.
    pub(super) fn of(&self, who: &str, generation: u64) -> Arc<AuthzCache> {
        let known = self.0.get(who);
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
        self.0.insert(who.into(), Arc::clone(&authz_cache));
        authz_cache
    }
}

impl AuthzCache {
    /// Whether the caller may be led to the agent of this number, if that is known.
    pub(super) fn allows(&self, agent: u64) -> Option<bool> {
        let known = self.place(agent)?.load(Ordering::Relaxed);
        (known >> 1 == agent).then_some(known & 1 == 1)
    }

    /// Whether the policies are known to keep some agent from the caller.
    pub(super) fn hides(&self) -> bool {
        self.hides.load(Ordering::Relaxed)
    }

    /// Remembers what the policies said of it.
    pub(super) fn note(&self, agent: u64, allowed: bool) {
        if !allowed {
            self.hides.store(true, Ordering::Relaxed);
        }
        if let Some(place) = self.place(agent) {
            place.store(agent << 1 | u64::from(allowed), Ordering::Relaxed);
        }
    }

    fn place(&self, agent: u64) -> Option<&AtomicU64> {
        self.agents
            .get(usize::try_from(agent % AGENTS as u64).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_said_last_is_known_and_nothing_of_whom_it_was_not() {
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
    fn agents_that_share_a_place_are_never_taken_for_each_other() {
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
