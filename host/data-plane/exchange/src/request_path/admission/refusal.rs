//! The result of a step that refuses a call, or ends its stream.

use kgents_ports::PolicyDecision;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

/// The failure metadata key for the policy that has ended a stream.
const POLICY: &str = "policy";
const POLICY_CHARS_MAX: usize = 256;

/// The caller's failure, and the decision for the audit event.
/// [`Interaction::refuse`](crate::Interaction::refuse) records it.
#[derive(Debug)]
pub struct Refusal {
    pub(crate) failure: Failure,
    /// The decision, and whether it hides the target from the caller.
    pub(crate) decision: Option<Box<(PolicyDecision, bool)>>,
}

impl Refusal {
    /// A refusal whose audit event has this decision.
    pub fn new(decision: PolicyDecision, failure: Failure) -> Self {
        let decision = Some(Box::new((decision, false)));
        Self { failure, decision }
    }

    /// A refusal by one of the mesh's own rules, which the audit event names in place of a policy.
    pub fn by_rule(rule: &str, failure: Failure) -> Self {
        let decision = PolicyDecision {
            policy: rule.into(),
            ..PolicyDecision::none()
        };
        Self::new(decision, failure)
    }

    /// The policy or rule that has refused the call, if one has.
    pub(crate) fn policy(&self) -> Option<&str> {
        let (decision, _) = self.decision.as_deref()?;
        (!decision.allowed).then_some(&*decision.policy)
    }

    /// Names the denying policy in the failure, for [`Self::by_other_end`].
    pub(crate) fn naming_policy(mut self) -> Self {
        if let Some((decision, false)) = self.decision.as_deref() {
            self.failure = self.failure.fact(POLICY, &*decision.policy);
        }
        self
    }

    /// The denial with which a sidecar or another cluster has ended a stream. Earlier releases do not
    /// name the policy.
    pub(crate) fn by_other_end(failure: Failure) -> Self {
        match failure.metadata.iter().find(|(name, _)| name == POLICY) {
            Some((_, policy)) => Self::by_rule(&clip(policy, POLICY_CHARS_MAX), failure),
            None => failure.into(),
        }
    }

    /// Reports an agent that the caller may not list as unknown.
    pub(crate) fn hiding(decision: PolicyDecision, agent: &str) -> Self {
        Self {
            failure: kgents_directory::unknown(agent),
            decision: Some(Box::new((decision, true))),
        }
    }

    /// Marks an outage that occurs before forwarding as undelivered, so that the previous hop does
    /// not charge the call.
    pub(crate) fn not_forwarded(refusal: impl Into<Self>) -> Self {
        let mut refusal = refusal.into();
        refusal.failure.is_undelivered |= refusal.failure.kind == FailureKind::Unavailable;
        refusal
    }
}

impl From<Failure> for Refusal {
    /// The audit event keeps the decision that it has.
    fn from(failure: Failure) -> Self {
        Self {
            failure,
            decision: None,
        }
    }
}
