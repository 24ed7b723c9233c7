//! What becomes of a reflex that errs, or wants what it may not.

use super::{Deployed, Woken};
use crate::reflexes::inbox::News;
use crate::reflexes::rule::{self, Rule};
use crate::reflexes::run_log::Came;
use crate::reflexes::supervisor::Faults;
use crate::reflexes::version::{TakenBack, Version};
use kgents_engine::reflexes::{Action, Cause, Fault, Reaction};
use std::sync::Arc;

/// What a caller is told whose request a rule cannot judge.
const UNJUDGED: &str = "it cannot be judged; a shorter one may be";

/// The reason given to a caller whose request made a rule fault.
const FAULTED: &str = "the rule failed on this request; `kgents check` shows why";

impl Deployed {
    /// An expression had no value. Nothing is done, but a request that the rule may deny is refused:
    /// a caller could otherwise pass the rule by leaving a field out.
    pub(super) fn faulted(
        &self,
        version: &Version,
        woken: &Woken<'_>,
        fault: Fault,
    ) -> Option<Reaction> {
        let is_request = matches!(woken.stimulus.cause, Cause::Request(_));
        let is_too_much = fault.is_memory();
        let came = Came::from(fault);
        if let Some(untold) = self.guard.faulted(woken.now.steady) {
            let then = match is_request && version.may_deny() {
                true => "the request is refused",
                false => "nothing is done",
            };
            tracing::warn!(reflex = &*self.name, reason = %came, then, untold, "a reflex faults");
        }
        let reason = format!("again and again {came}");
        self.note(woken, came);
        // What is too much for it any caller can write.
        if !(is_request && is_too_much) && self.faults_too_often(version, woken) {
            self.strike(version, woken, reason);
        }
        let mut reaction = unjudged(version, woken)?;
        if !is_too_much {
            reaction.actions = vec![Action::Deny(FAULTED.to_owned())];
        }
        Some(reaction)
    }

    /// Counts a fault; tells whether it has to be stopped for it. Callers write requests, and
    /// could stop the rule for everybody by odd ones. But a new version that has a value for
    /// none, where the one before it has, is wrong itself.
    fn faults_too_often(&self, version: &Version, woken: &Woken<'_>) -> bool {
        match self.guard.fault() {
            Faults::Few => false,
            Faults::TooMany => !matches!(woken.stimulus.cause, Cause::Request(_)),
            Faults::Only => version
                .on_trial(woken.now.steady)
                .is_some_and(|before| matches!(before.react(woken.stimulus, &[]), Ok(Ok(_)))),
        }
    }

    /// It gave no answer, so it is stopped. But callers write requests, and could have it
    /// stopped for everybody by odd ones: where it still answers to nothing in particular
    /// only this one is refused, if it may refuse any.
    pub(super) fn erred(
        &self,
        version: &Version,
        woken: &Woken<'_>,
        reason: String,
    ) -> Option<Reaction> {
        let is_request = matches!(woken.stimulus.cause, Cause::Request(_));
        if !is_request || rule::warm(&*version.rule).is_err() {
            self.strike(version, woken, reason);
            return None;
        }
        let reflex = &*self.name;
        tracing::warn!(reflex, reason, "a reflex cannot judge a request");
        self.note(woken, Came::Failed(reason));
        unjudged(version, woken)
    }

    /// Nobody answers where it reacts. That is no fault of this version, and asking again
    /// would only have callers wait: it is out of force until somebody does.
    pub(super) fn unanswered(&self, version: &Version, woken: &Woken<'_>, reason: String) {
        if let Some(untold) = self.guard.unanswered(woken.now.steady) {
            let is_request = matches!(woken.stimulus.cause, Cause::Request(_));
            let then = match is_request && version.may_deny() {
                true => "a request passes that it might refuse",
                false => "nothing is done",
            };
            let reflex = &*self.name;
            tracing::warn!(reflex, reason, then, untold, "a reflex is out of force");
        }
        self.note(woken, Came::Failed(reason));
    }

    /// It is not let do what it wants.
    pub(super) fn refused(&self, woken: &Woken<'_>, reason: String) {
        if let Some(untold) = self.guard.refused(woken.now.steady) {
            let reflex = &*self.name;
            tracing::warn!(reflex, reason, untold, "a reflex is not let");
        }
        self.note(woken, Came::Refused(reason));
    }

    /// Stops it for a while; a version on trial is taken back instead.
    pub(super) fn strike(&self, version: &Version, woken: &Woken<'_>, reason: String) {
        // One that errs after another took its place does not harm that one.
        if !std::ptr::eq(&**self.current.load(), version) {
            return;
        }
        if let Some(before) = version.on_trial(woken.now.steady) {
            self.take_back(version, before, woken, reason);
            return;
        }
        let Some(rest) = self.guard.strike(woken.now.steady) else {
            return;
        };
        tracing::warn!(
            reflex = &*self.name,
            reason,
            rest_s = rest.as_secs(),
            "a reflex is stopped for a while"
        );
        self.note(woken, Came::Stopped { reason, rest });
    }

    fn take_back(
        &self,
        version: &Version,
        before: &Arc<dyn Rule>,
        woken: &Woken<'_>,
        reason: String,
    ) {
        let erred = version.manifest().version.clone();
        let refused = TakenBack {
            version: erred.clone(),
            reason: reason.clone(),
        };
        let again = Arc::new(Version::new(Arc::clone(before), None, Some(refused)));
        let was = self
            .current
            .compare_and_swap(std::ptr::from_ref(version), again);
        if !std::ptr::eq(&**was, version) {
            return;
        }
        tracing::error!(
            reflex = &*self.name,
            version = erred,
            reason,
            "a new version of a reflex errs; the one before it is in force again"
        );
        self.guard.forget();
        // What wakes it may be another thing again.
        self.links
            .inbox
            .put(News::TakenBack(Arc::clone(&self.name)));
        let version = erred;
        self.note(woken, Came::RolledBack { version, reason });
    }
}

/// What becomes of a request that a rule cannot judge: it is refused, if the rule may refuse any.
pub(super) fn unjudged(version: &Version, woken: &Woken<'_>) -> Option<Reaction> {
    let is_request = matches!(woken.stimulus.cause, Cause::Request(_));
    (is_request && version.may_deny()).then(|| Reaction {
        fired: true,
        actions: vec![Action::Deny(UNJUDGED.to_owned())],
        memory: None,
    })
}
