//! The [`Rule`] trait: a compiled reflex, in this process or remote, or a fake in tests.

use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{
    Cause, Change, Deployed, Elsewhere, Entry, Error, Fault, Manifest, Moment, Precompiled,
    Reaction, Reflex, Request, Status, Stimulus, Trigger,
};

/// A rule that says what it is, and what it makes of a stimulus. The same arguments
/// give the same answer.
pub trait Rule: Send + Sync {
    /// What it says of itself.
    fn manifest(&self) -> &Manifest;

    /// What it makes of this, with what it remembers. Microseconds.
    ///
    /// # Errors
    /// When it did not answer; a rule whose expressions have no value has a [`Fault`].
    fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error>;

    /// Whether reacting is a request to somewhere else, and may take seconds.
    fn is_elsewhere(&self) -> bool {
        false
    }

    /// Digest of its component; none where that is not kept here.
    fn component(&self) -> Option<Digest> {
        None
    }

    /// The rule for a sidecar; none where its component is not kept here.
    fn precompiled(&self) -> Option<Result<Precompiled, Error>> {
        None
    }
}

/// The forms of a compiled reflex: loaded, loaded when it is needed, elsewhere.
macro_rules! rules {
    ($($reflex:ty: $is_elsewhere:literal $(, $digest:ident)?);*) => {$(
        impl Rule for $reflex {
            fn manifest(&self) -> &Manifest {
                Self::manifest(self)
            }

            fn react(
                &self,
                stimulus: &Stimulus,
                memory: &[Entry],
            ) -> Result<Result<Reaction, Fault>, Error> {
                Self::react(self, stimulus, memory)
            }

            fn is_elsewhere(&self) -> bool {
                $is_elsewhere
            }

            $(fn component(&self) -> Option<Digest> {
                Some(*Self::$digest(self))
            }

            fn precompiled(&self) -> Option<Result<Precompiled, Error>> {
                Some(Self::precompiled(self))
            })?
        }
    )*};
}

rules!(Reflex: false; Deployed: false, digest; Elsewhere: true);

/// Has a rule react to nothing in particular, so that it is warm when something
/// happens, and one that never answers is found before it is in force.
///
/// # Errors
/// As [`Rule::react`].
pub(super) fn warm(rule: &dyn Rule) -> Result<(), Error> {
    let (mut group, name) = (None, String::new);
    let cause = match &rule.manifest().trigger {
        Trigger::Sense { group_by, .. } => {
            group = group_by.map(|_| name());
            Cause::Sense(Vec::new())
        }
        Trigger::Request { .. } => Cause::Request(Request {
            method: name(),
            caller: name(),
            target: None,
            skill: None,
            text: name(),
            headers: Vec::new(),
        }),
        Trigger::Schedule(_) => Cause::Schedule,
        Trigger::Health { .. } => Cause::Health(Change {
            agent: name(),
            was: Status::Unknown,
            status: Status::Unknown,
            reason: name(),
        }),
    };
    let stimulus = Stimulus {
        now: moment(0),
        group,
        cause,
    };
    rule.react(&stimulus, &[]).map(drop)
}

/// An agent's state, as the mesh has it.
pub(super) const fn status(status: Status) -> kgents_directory::Status {
    match status {
        Status::Unknown => kgents_directory::Status::Unknown,
        Status::Healthy => kgents_directory::Status::Healthy,
        Status::Degraded => kgents_directory::Status::Degraded,
        Status::Failed => kgents_directory::Status::Failed,
    }
}

/// A point in time from milliseconds since the epoch.
pub fn moment(at_ms: u64) -> Moment {
    Moment {
        seconds: i64::try_from(at_ms / 1_000).unwrap_or(i64::MAX),
        nanoseconds: (at_ms % 1_000) as u32 * 1_000_000,
    }
}
