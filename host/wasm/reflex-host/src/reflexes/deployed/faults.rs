//! Handles a reflex that fails or attempts a forbidden action: logging, suspension, rollback.

use super::{Activation, Deployed};
use crate::reflexes::inbox::Event;
use crate::reflexes::rule;
use crate::reflexes::run_log::Outcome;
use crate::reflexes::supervisor::Faults;
use crate::reflexes::version::{Previous, RolledBack, Version};
use kgents_engine::reflexes::{Action, Cause, Error, Fault, Reaction};
use std::sync::Arc;

/// What a caller is told whose request a rule cannot judge.
pub(super) const UNEVALUATED: &str = "the rule cannot evaluate this request; try a shorter one";

/// The reason given to a caller whose request made a rule fault.
const FAULTED: &str = "the rule failed on this request; `kgents check` shows why";

/// The reason given to a caller while a rule is suspended, or its application is down.
pub(super) const UNAVAILABLE: &str = "the rule is unavailable; `kgents check` shows why";

impl Deployed {
    /// An expression had no value. Nothing is done, but a request that the rule may deny is refused:
    /// a caller could otherwise pass the rule by leaving a field out.
    pub(super) fn faulted(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        fault: Fault,
    ) -> Option<Reaction> {
        let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
        let is_too_much = fault.is_memory();
        let came = Outcome::from(fault);
        if let Some(untold) = self.supervisor.faulted(activation.now.steady) {
            let then = match is_request && version.may_deny() {
                true => "the request is denied",
                false => "no action is taken",
            };
            tracing::warn!(reflex = &*self.name, reason = %came, then, untold, "reflex evaluation failed");
        }
        let reason = format!("repeated faults: {came}");
        self.note(activation, came);
        // What is too much for it any caller can write.
        if !(is_request && is_too_much) && self.faults_too_often(version, activation) {
            self.strike(version, activation, reason);
        }
        let reason = if is_too_much { UNEVALUATED } else { FAULTED };
        deny_unevaluated(version, activation, reason)
    }

    /// Counts a fault; tells whether it has to be stopped for it. Callers write requests, and
    /// could stop the rule for everybody by odd ones. But a new version that has a value for
    /// none, where the one before it has, is wrong itself.
    fn faults_too_often(&self, version: &Version, activation: &Activation<'_>) -> bool {
        match self.supervisor.fault() {
            Faults::Few => false,
            Faults::TooMany => !matches!(activation.stimulus.cause, Cause::Request(_)),
            Faults::Only => version
                .on_probation(activation.now.steady)
                .is_some_and(|before| {
                    matches!(before.rule.react(activation.stimulus, &[]), Ok(Ok(_)))
                }),
        }
    }

    /// It gave no answer, so it is stopped. But callers write requests, and could have it
    /// stopped for everybody by odd ones: where it still answers to nothing in particular
    /// only this one is refused, if it may refuse any.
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
        deny_unevaluated(version, activation, UNEVALUATED)
    }

    /// Its application does not answer. That is no fault of this version, so it is not suspended.
    /// A request that it may deny is refused.
    pub(super) fn unanswered(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        error: &Error,
    ) -> Option<Reaction> {
        let reason = error.to_string();
        if let Some(untold) = self.supervisor.unanswered(activation.now.steady) {
            let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
            let then = match is_request && version.may_deny() {
                true => "the request is denied",
                false => "no action is taken",
            };
            let reflex = &*self.name;
            tracing::warn!(reflex, reason, then, untold, "remote reflex is unavailable");
        }
        self.note(activation, Outcome::Failed(reason));
        deny_unevaluated(version, activation, UNAVAILABLE)
    }

    /// It is not let do what it wants.
    pub(super) fn refused(&self, activation: &Activation<'_>, reason: String) {
        if let Some(untold) = self.supervisor.refused(activation.now.steady) {
            let reflex = &*self.name;
            tracing::warn!(reflex, reason, untold, "reflex action refused");
        }
        self.note(activation, Outcome::Refused(reason));
    }

    /// Stops it for a while; a version on trial is taken back instead.
    pub(super) fn strike(&self, version: &Version, activation: &Activation<'_>, reason: String) {
        // One that errs after another took its place does not harm that one.
        if !std::ptr::eq(&**self.current.load(), version) {
            return;
        }
        if let Some(before) = version.on_probation(activation.now.steady) {
            self.roll_back(version, before, activation, reason);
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
        before: &Previous,
        activation: &Activation<'_>,
        reason: String,
    ) {
        let failed_version = version.manifest().version.clone();
        let refused = RolledBack {
            version: failed_version.clone(),
            reason: reason.clone(),
        };
        let (rule, owner) = (Arc::clone(&before.rule), before.owner.clone());
        let again = Arc::new(Version::new(rule, owner, None, Some(refused)));
        let was = self
            .current
            .compare_and_swap(std::ptr::from_ref(version), again);
        if !std::ptr::eq(&**was, version) {
            return;
        }
        tracing::error!(
            reflex = &*self.name,
            version = failed_version,
            reason,
            "new reflex version failed; rolled back to the previous version"
        );
        self.supervisor.forget();
        // What wakes it may be another thing again.
        self.services
            .inbox
            .put(Event::RolledBack(Arc::clone(&self.name)));
        let version = failed_version;
        self.note(activation, Outcome::RolledBack { version, reason });
    }
}

/// What becomes of a request that a rule cannot judge: it is refused, if the rule may refuse any.
pub(super) fn deny_unevaluated(
    version: &Version,
    activation: &Activation<'_>,
    reason: &str,
) -> Option<Reaction> {
    let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
    (is_request && version.may_deny()).then(|| Reaction {
        fired: true,
        actions: vec![Action::Deny(reason.to_owned())],
        memory: None,
    })
}
