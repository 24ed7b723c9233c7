//! The [`Rule`] trait: a compiled reflex, in this process or remote, or a fake in tests.

use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{
    Cause, Change, Deployed, Entry, Error, Fault, Manifest, Moment, Phase, Precompiled, Reaction,
    Reflex, RemoteReflex, Request, Status, Stimulus, Trigger, call,
};

/// A reflex's logic: a deterministic function from stimulus and memory to a reaction.
pub trait Rule: Send + Sync {
    /// Returns the rule's name, version, trigger and declared actions.
    fn manifest(&self) -> &Manifest;

    /// Evaluates the rule. A local rule takes microseconds.
    ///
    /// # Errors
    /// If the rule traps, times out or is unreachable. An expression that fails is a [`Fault`].
    fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error>;

    /// Like [`Self::react`], for a rule whose manifest has `calls`.
    ///
    /// # Errors
    /// As [`Self::react`].
    fn inspect(
        &self,
        _call: &call::Call,
        _memory: &[Entry],
    ) -> Result<Result<call::Reaction, Fault>, Error> {
        Err(Error::World {
            reflex: self.manifest().name.clone(),
            detail: format!("missing export `{}`", call::INTERFACE),
        })
    }

    /// Whether the rule runs remotely, so that a run may take seconds.
    fn is_elsewhere(&self) -> bool {
        false
    }

    /// Whether it denies calls in place of a guard that is not in force. An `allow` does not skip it.
    fn is_placeholder(&self) -> bool {
        false
    }

    /// Returns the digest of its component, if that is in the local cache.
    fn component(&self) -> Option<Digest> {
        None
    }

    /// Returns the rule's machine code for a sidecar, if its component is in the local cache.
    fn precompiled(&self) -> Option<Result<Precompiled, Error>> {
        None
    }
}

/// Implements [`Rule`] for the engine's three kinds of reflex: loaded, lazily loaded and remote.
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

            fn inspect(
                &self,
                call: &call::Call,
                memory: &[Entry],
            ) -> Result<Result<call::Reaction, Fault>, Error> {
                Self::inspect(self, call, memory)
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

rules!(Reflex: false; Deployed: false, digest; RemoteReflex: true);

/// Runs a rule once on an empty stimulus. This warms it up, and detects a rule that cannot run
/// before it becomes active.
pub(super) fn warm(rule: &dyn Rule) -> Result<(), Error> {
    if let Some(trigger) = &rule.manifest().calls {
        let call = call::Call {
            group: trigger.group_by.map(|_| String::new()),
            response: (trigger.phase == Phase::Response).then_some(call::Response {
                is_last: true,
                outcome: call::Outcome::Ok,
                latency: 0,
            }),
            ..call::Call::empty(call::Kind::Message, moment(0))
        };
        return rule.inspect(&call, &[]).map(drop);
    }
    let mut group = None;
    let name = String::new;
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

/// Converts a status from its WIT type to the directory's.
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
