//! What the mesh decided about a request.

use kgents_audit::{Decision, DecisionOutcome};
use kgents_ports::PolicyDecision;
use kgents_types::audit::Reason;
use kgents_types::fault::AgentFault;
use smol_str::SmolStr;
use std::sync::Arc;
use std::time::Duration;

/// The facts behind a request's outcome.
#[derive(Default)]
pub struct DecisionFacts {
    /// The deciding policy result.
    pub judgement: Option<PolicyDecision>,
    /// Whether the caller may not know that the target exists.
    pub(crate) is_hidden: bool,
    /// The number of tokens reserved, if any.
    pub(crate) reserved_tokens: Option<u64>,
    /// How many similar refusals were left out of the audit log before this one.
    pub(crate) left_out: u64,
    /// How the agent failed, and its `Retry-After` in seconds.
    pub(crate) fault: Option<(AgentFault, Option<u32>)>,
}

impl DecisionFacts {
    /// The decision in the audit event.
    pub(super) fn record(
        &self,
        outcome: DecisionOutcome,
        reason: Option<Reason>,
        latency: Duration,
    ) -> Decision {
        let judgement = self.judgement.as_ref();
        Decision {
            outcome,
            policy: match judgement {
                Some(judgement) => Arc::clone(&judgement.policy).into(),
                None => "default-deny".into(),
            },
            policies_checked: match judgement {
                Some(judgement) => judgement
                    .checked
                    .iter()
                    .cloned()
                    .map(SmolStr::from)
                    .collect(),
                None => Vec::new(),
            },
            latency_ms: u64::try_from(latency.as_millis()).unwrap_or(0),
            reason: reason.map(|reason| with_count(reason, self.left_out)),
            shadow: judgement.and_then(|judgement| judgement.shadow.as_deref().cloned()),
            audit_required: self.is_audit_required(),
            fault: self
                .fault
                .map(|(fault, _)| SmolStr::new_static(fault.name())),
            retry_after_seconds: self.fault.and_then(|(_, seconds)| seconds),
            cause: None,
        }
    }

    /// Whether a policy requires the intent to be durable before the call is made.
    pub(crate) fn is_audit_required(&self) -> bool {
        self.judgement
            .as_ref()
            .is_some_and(|judgement| judgement.audit_required)
    }
}

/// Appends to `reason` the number of similar refusals that were not recorded.
pub(crate) fn with_count(reason: Reason, left_out: u64) -> Reason {
    match left_out {
        0 => reason,
        count => format!("{reason} (and {count} more, not recorded one by one)")
            .as_str()
            .into(),
    }
}
