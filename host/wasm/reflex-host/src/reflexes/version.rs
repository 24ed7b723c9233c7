//! One version of a reflex: its rule, its probation period, and the fields read on every run.

use super::owner::Owner;
use super::permissions::MissingActions;
use super::rule::Rule;
use kgents_engine::reflexes::{Deed, Least, Manifest, Pause, Trigger};
use parking_lot::Mutex;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// In this order, as ten thousand reflexes are asked for what comes first at once, and each
/// line of memory is waited for.
#[repr(C)]
pub(super) struct Version {
    /// The policies' number, and in the last bit whether they let it sense.
    may_sense: AtomicU64,
    /// As its manifest says, like `pause`.
    pub least: Least,
    pub rule: Arc<dyn Rule>,
    /// Number of what it declares to remember, unlike any other version's; none where that is
    /// nothing. To compare the declarations is to wait for each of their names.
    pub remembers: Option<NonZeroU64>,
    pub pause: Option<Pause>,
    /// On trial until then, and the one that takes over if it errs.
    pub probation: Option<(Duration, Previous)>,
    /// A version that was taken back for this one.
    pub refused: Option<RolledBack>,
    pub owner: Owner,
    /// The last result of looking for missing permissions.
    pub missing: Mutex<Option<MissingActions>>,
}

/// The version that a new one replaced.
pub(super) struct Previous {
    pub rule: Arc<dyn Rule>,
    pub owner: Owner,
}

/// A version that erred on trial.
pub(super) struct RolledBack {
    pub version: String,
    pub reason: String,
}

impl Version {
    pub fn new(
        rule: Arc<dyn Rule>,
        owner: Owner,
        probation: Option<(Duration, Previous)>,
        refused: Option<RolledBack>,
    ) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let remembers = match rule.manifest().memory.is_empty() {
            true => None,
            false => NonZeroU64::new(NEXT.fetch_add(1, Ordering::Relaxed)),
        };
        Self {
            may_sense: AtomicU64::new(0),
            remembers,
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

    /// Whether it may refuse requests.
    pub fn may_deny(&self) -> bool {
        self.manifest().may.contains(&Deed::Deny)
    }

    /// The one that takes over if it errs, while it is on trial.
    pub fn on_probation(&self, now: Duration) -> Option<&Previous> {
        let (until, before) = self.probation.as_ref()?;
        (now < *until).then_some(before)
    }

    /// Why a newer version was taken back for this one, in a sentence; none where none was.
    pub fn took_over(&self) -> Option<String> {
        let RolledBack { version, reason } = self.refused.as_ref()?;
        Some(format!("version {version} was rolled back: {reason}"))
    }

    /// Whether it may sense its type. `ask` tells what the policies of this number say of
    /// one, and is asked once for each number.
    pub fn may_sense(&self, policies: u64, ask: impl FnOnce(&str) -> Option<bool>) -> bool {
        let policies = policies << 1;
        let known = self.may_sense.load(Ordering::Relaxed);
        if known & !1 == policies && known != 0 {
            return known & 1 == 1;
        }
        let Trigger::Sense { kind, .. } = &self.manifest().trigger else {
            return false;
        };
        let Some(may) = ask(kind) else {
            return false;
        };
        let answer = policies | u64::from(may);
        self.may_sense.store(answer, Ordering::Relaxed);
        may
    }
}
