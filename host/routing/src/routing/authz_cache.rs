//! Whom may a caller be led to? What the policies said of each agent, remembered as one
//! number, so that a question costs a look for each candidate instead of three answers.
//!
//! A card that changes is another agent ([`Agent::number`]), and other policies make
//! another sight, so nothing is ever to be taken out. What has no place any more is asked
//! for again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Callers whose sights are kept, of about eight kilobytes each.
const CALLERS: usize = 1_024;
/// Agents of one sight, of each so many neighbours in number one; in a larger mesh most
/// questions are about the same few.
const AGENTS: usize = 1_024;

/// The sights of all callers.
pub(super) struct Sights(quick_cache::sync::Cache<Box<str>, Arc<Sight>>);

/// What the policies of one generation allow one caller.
pub(super) struct Sight {
    generation: u64,
    /// Whether some agent was ever kept from the caller.
    hides: AtomicBool,
    /// At an agent's number modulo their count: twice that number, and one more where the
    /// caller may be led to it. Zero is no agent.
    agents: Box<[AtomicU64]>,
}

impl Default for Sights {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(CALLERS))
    }
}

impl Sights {
    /// What is remembered for the caller with this SPIFFE id under these policies. Ask for
    /// it before the policies are asked: what newer ones say may go into it then, and an
    /// older answer never into theirs.
    pub(super) fn of(&self, who: &str, generation: u64) -> Arc<Sight> {
        let known = self.0.get(who);
        if let Some(sight) = known.filter(|sight| sight.generation == generation) {
            return sight;
        }
        let sight = Arc::new(Sight {
            generation,
            hides: AtomicBool::new(false),
            agents: std::iter::repeat_with(AtomicU64::default)
                .take(AGENTS)
                .collect(),
        });
        self.0.insert(who.into(), Arc::clone(&sight));
        sight
    }
}

impl Sight {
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
        let sights = Sights::default();
        let ada = sights.of("ada", 1);
        assert_eq!(ada.allows(1), None);
        ada.note(1, true);
        ada.note(2, true);
        assert!(!ada.hides());
        ada.note(2, false);
        let again = sights.of("ada", 1);
        assert_eq!(
            [1, 2, 3].map(|agent| again.allows(agent)),
            [Some(true), Some(false), None]
        );
        assert!(again.hides() && !sights.of("bob", 1).hides());
        assert_eq!(sights.of("bob", 1).allows(1), None);
        assert_eq!(sights.of("ada", 2).allows(1), None, "under other policies");
    }

    #[test]
    fn agents_that_share_a_place_are_never_taken_for_each_other() {
        let sight = Sights::default().of("ada", 1);
        let other = 1 + AGENTS as u64;
        sight.note(1, true);
        assert_eq!(sight.allows(other), None);
        sight.note(other, false);
        assert_eq!((sight.allows(1), sight.allows(other)), (None, Some(false)));
    }
}
