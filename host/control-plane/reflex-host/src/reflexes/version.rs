//! One version of a reflex: its rule, its probation period, and the fields read on every run.

use super::owner::Owner;

use super::rule::Rule;
use kgents_engine::reflexes::{Manifest, Pause, SenseThreshold, Trigger};
use parking_lot::Mutex;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The fields that every run reads come first, so that they share a cache line. Cache misses
/// dominate when ten thousand reflexes run on one timer.
#[repr(C)]
pub(super) struct Version {
    /// Cached permission to sense: the policy generation shifted left, with the decision in bit 0.
    may_sense: AtomicU64,
    /// Copied from the manifest, like `pause`.
    pub least: SenseThreshold,
    pub rule: Arc<dyn Rule>,
    /// A unique ID of this version's memory declaration; `None` if it has no memory. Comparing IDs
    /// is cheaper than comparing declarations.
    pub memory_id: Option<NonZeroU64>,
    pub pause: Option<Pause>,
    /// The end of the probation period, and the version to restore on a failure before then.
    pub probation: Option<(Duration, Previous)>,
    /// The newer version that was rolled back to this one.
    pub refused: Option<RolledBack>,
    pub owner: Owner,
    /// The cached list of missing permissions.
    pub missing: Mutex<Option<MissingActions>>,
}

/// The version that a new one replaced.
pub(super) struct Previous {
    pub rule: Arc<dyn Rule>,
    pub owner: Owner,
}

/// A version that failed during its probation period.
pub(super) struct RolledBack {
    pub version: String,
    pub reason: String,
}

/// A cached list of the permissions that a version lacks, and the state it was computed for.
pub(super) struct MissingActions {
    pub policy_generation: u64,
    /// `None` if the result does not depend on the registered agents.
    pub directory_revision: Option<u64>,
    pub names: Vec<&'static str>,
}

impl Version {
    pub fn new(
        rule: Arc<dyn Rule>,
        owner: Owner,
        probation: Option<(Duration, Previous)>,
        refused: Option<RolledBack>,
    ) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let memory_id = if rule.manifest().memory.is_empty() {
            None
        } else {
            NonZeroU64::new(NEXT.fetch_add(1, Ordering::Relaxed))
        };
        Self {
            may_sense: AtomicU64::new(0),
            memory_id,
            least: rule.manifest().least,
            pause: rule.manifest().pause.clone(),
            rule,
            probation,
            refused,
            owner,
            missing: Mutex::default(),
        }
    }

    pub fn manifest(&self) -> &Manifest {
        self.rule.manifest()
    }

    /// Whether the rule refuses a call that it cannot evaluate.
    pub fn may_deny(&self) -> bool {
        self.manifest().is_guard()
    }

    /// Returns the version to roll back to, while this one is on probation.
    pub fn on_probation(&self, now: Duration) -> Option<&Previous> {
        let (until, previous) = self.probation.as_ref()?;
        (now < *until).then_some(previous)
    }

    /// Describes the rollback that restored this version, if there was one.
    pub fn rollback_reason(&self) -> Option<String> {
        let RolledBack { version, reason } = self.refused.as_ref()?;
        Some(format!("version {version} was rolled back: {reason}"))
    }

    /// Whether the rule may sense its pheromone type. Calls `evaluate` to evaluate the policies, and caches
    /// the result for this policy generation.
    pub fn may_sense(&self, generation: u64, evaluate: impl FnOnce(&str) -> Option<bool>) -> bool {
        let generation = generation << 1;
        let cached = self.may_sense.load(Ordering::Relaxed);
        if cached & !1 == generation && cached != 0 {
            return cached & 1 == 1;
        }
        let Trigger::Sense { kind, .. } = &self.manifest().trigger else {
            return false;
        };
        let Some(is_allowed) = evaluate(kind) else {
            return false;
        };
        let packed = generation | u64::from(is_allowed);
        self.may_sense.store(packed, Ordering::Relaxed);
        is_allowed
    }
}
