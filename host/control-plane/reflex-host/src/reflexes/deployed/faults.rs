//! Handles a reflex that fails or attempts a forbidden action: logging, suspension, rollback.

use super::{Activation, Deployed};
use crate::reflexes::inbox::Event;
use crate::reflexes::rule;
use crate::reflexes::run_log::Outcome;
use crate::reflexes::supervisor::Faults;
use crate::reflexes::version::{Previous, RolledBack, Version};
use kgents_engine::reflexes::call::Reaction;
use kgents_engine::reflexes::{Action, Cause, Error, Fault};
use std::sync::Arc;

/// The reason given to a caller whose request a rule cannot evaluate.
pub(super) const UNEVALUATED: &str = "the rule cannot evaluate this request; try a shorter one";

/// The reason given to a caller whose request made a rule fault.
const FAULTED: &str = "the rule failed on this request; `kgents check` shows why";

/// The reason given to a caller while a rule is suspended, or its application is down.
pub(super) const UNAVAILABLE: &str = "the rule is unavailable; `kgents check` shows why";

impl Deployed {
    /// Handles an evaluation fault. No action is taken, but a rule that may deny denies the request.
    /// Otherwise a caller could bypass the rule by omitting a field.
    pub(super) fn faulted(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        fault: Fault,
    ) -> Option<Reaction> {
        let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
        let is_out_of_memory = fault.is_memory();
        let outcome = Outcome::from(fault);
        if let Some(suppressed) = self.supervisor.faulted(activation.now.steady) {
            let then = if is_request && version.may_deny() {
                "the request is denied"
            } else {
                "no action is taken"
            };
            tracing::warn!(reflex = &*self.name, reason = %outcome, then, untold = suppressed, "reflex evaluation failed");
        }
        let reason = format!("repeated faults: {outcome}");
        self.note(activation, outcome);
        // Any caller can exhaust a rule's memory, so that must not suspend the rule.
        if !(is_request && is_out_of_memory) && self.faults_too_often(version, activation) {
            self.strike(version, activation, reason);
        }
        let reason = if is_out_of_memory {
            UNEVALUATED
        } else {
            FAULTED
        };
        deny_unevaluated(version, activation, reason)
    }

    /// Counts a fault, and returns whether to suspend or roll back the reflex.
    ///
    /// Faults on requests do not suspend it, or one caller could disable the rule for everyone. The
    /// exception is a new version that has only ever faulted, on input that the previous one handles.
    fn faults_too_often(&self, version: &Version, activation: &Activation<'_>) -> bool {
        match self.supervisor.fault() {
            Faults::Few => false,
            Faults::TooMany => !matches!(activation.stimulus.cause, Cause::Request(_)),
            Faults::Only => version
                .on_probation(activation.now.steady)
                .is_some_and(|previous| {
                    matches!(activation.evaluate(&*previous.rule, &[]), Ok(Ok(_)))
                }),
        }
    }

    /// Handles a trap or timeout by suspending the reflex. If the stimulus was a request and the rule
    /// still passes a trial run, only that request is denied (if the rule may deny). Otherwise one
    /// caller could disable the rule for everyone.
    pub(super) fn failed_to_run(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        error: &Error,
    ) -> Option<Reaction> {
        let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
        let reason = error.to_string();
        if !is_request || rule::warm(&*version.rule).is_err() {
            if is_request && matches!(error, Error::Elsewhere { .. }) {
                return self.unanswered(version, activation, error);
            }
            self.strike(version, activation, reason);
            return deny_unevaluated(version, activation, UNAVAILABLE);
        }
        let reflex = &*self.name;
        tracing::warn!(reflex, reason, "reflex cannot evaluate a request");
        self.note(activation, Outcome::Failed(reason));
        let is_remote = matches!(error, Error::Elsewhere { .. });
        deny_unevaluated(
            version,
            activation,
            if is_remote { FAULTED } else { UNEVALUATED },
        )
    }

    /// Handles a remote rule whose application does not respond. The version is not at fault, so it
    /// is not suspended. A rule that may deny denies the request.
    pub(super) fn unanswered(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        error: &Error,
    ) -> Option<Reaction> {
        let reason = error.to_string();
        if let Some(suppressed) = self.supervisor.unanswered(activation.now.steady) {
            let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
            let then = if is_request && version.may_deny() {
                "the request is denied"
            } else {
                "no action is taken"
            };
            let reflex = &*self.name;
            tracing::warn!(
                reflex,
                reason,
                then,
                untold = suppressed,
                "remote reflex is unavailable"
            );
        }
        self.note(activation, Outcome::Failed(reason));
        deny_unevaluated(version, activation, UNAVAILABLE)
    }

    /// Records and logs a refused reaction.
    pub(super) fn refused(&self, activation: &Activation<'_>, reason: String) {
        if let Some(suppressed) = self.supervisor.refused(activation.now.steady) {
            let reflex = &*self.name;
            tracing::warn!(reflex, reason, untold = suppressed, "reflex action refused");
        }
        self.note(activation, Outcome::Refused(reason));
    }

    /// Suspends the reflex, or rolls it back if the version is on probation.
    pub(super) fn strike(&self, version: &Version, activation: &Activation<'_>, reason: String) {
        // A failure of a replaced version must not count against its successor.
        if !std::ptr::eq(&**self.current.load(), version) {
            return;
        }
        if let Some(previous) = version.on_probation(activation.now.steady) {
            self.roll_back(version, previous, activation, reason);
            return;
        }
        let Some(rest) = self.supervisor.strike(activation.now.steady) else {
            return;
        };
        tracing::warn!(
            reflex = &*self.name,
            reason,
            rest_s = rest.as_secs(),
            "reflex suspended"
        );
        self.note(activation, Outcome::Stopped { reason, rest });
    }

    fn roll_back(
        &self,
        version: &Version,
        previous: &Previous,
        activation: &Activation<'_>,
        reason: String,
    ) {
        let failed_version = version.manifest().version.clone();
        let refused = RolledBack {
            version: failed_version.clone(),
            reason: reason.clone(),
        };
        let rule = Arc::clone(&previous.rule);
        let owner = previous.owner.clone();
        let restored = Arc::new(Version::new(rule, owner, None, Some(refused)));
        let replaced = self
            .current
            .compare_and_swap(std::ptr::from_ref(version), restored);
        if !std::ptr::eq(&**replaced, version) {
            return;
        }
        tracing::error!(
            reflex = &*self.name,
            version = failed_version,
            reason,
            "new reflex version failed; rolled back to the previous version"
        );
        self.supervisor.reset();
        // The previous version may have a different trigger.
        self.services
            .inbox
            .put(Event::RolledBack(Arc::clone(&self.name)));
        let version = failed_version;
        self.note(activation, Outcome::RolledBack { version, reason });
    }
}

/// Returns a denial for a request that the rule cannot evaluate, if the rule may deny requests.
pub(super) fn deny_unevaluated(
    version: &Version,
    activation: &Activation<'_>,
    reason: &str,
) -> Option<Reaction> {
    let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
    (is_request && version.may_deny()).then(|| Reaction {
        fired: true,
        actions: vec![Action::Deny(reason.to_owned())],
        ..Reaction::default()
    })
}
