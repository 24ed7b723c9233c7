//! The result of a step that refuses a call, or ends its stream.

use kgents_ports::PolicyDecision;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

/// The failure metadata key for the policy or rule that has refused a call, or ended its stream.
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
    /// The rule that refuses a message with another caller's `contextId`.
    pub const CONVERSATION_OWNER: &'static str = "conversation-owner";
    /// The rule that refuses a removed user of another cluster.
    pub const REMOVED_USER: &'static str = "removed-user";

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

    /// Names the denying policy in the failure, for [`Self::by_named_rule`].
    pub(crate) fn naming_policy(mut self) -> Self {
        if let Some((decision, false)) = self.decision.as_deref() {
            self.failure = self.failure.fact(POLICY, &*decision.policy);
        }
        self
    }

    /// Names one of the mesh's own rules in a failure, so that the audit event can name it too.
    pub fn naming_rule(rule: &str, failure: Failure) -> Failure {
        failure.fact(POLICY, rule)
    }

    /// Whether this process, or one after it, has refused another caller's `contextId`.
    pub(crate) fn is_of_conversation(failure: &Failure) -> bool {
        failure.agent_error.is_none() && failure.find_fact(POLICY) == Some(Self::CONVERSATION_OWNER)
    }

    /// A refusal by the policy or rule that the failure names, if it names one. Earlier releases name
    /// none when they end a stream.
    pub(crate) fn by_named_rule(failure: Failure) -> Self {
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
