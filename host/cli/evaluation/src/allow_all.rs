//! A policy that allows every caller to reach every agent.

use std::sync::Arc;

use kgents_ports::principal::Principal;
use kgents_ports::{Policy, PolicyDecision, PolicyRequest};
use kgents_types::Failure;

/// Allows every action, so that an evaluation measures routing alone.
pub struct AllowAll(PolicyDecision);

impl Default for AllowAll {
    fn default() -> Self {
        Self(PolicyDecision {
            denies_origin: false,
            conditional_permits: Vec::new(),
            error: None,
            audit_required: false,
            depends_on: Default::default(),
            arguments_read: None,
            approval: None,
            shadow: None,
            allowed: true,
            policy: "trial".into(),
            checked: Arc::new([]),
        })
    }
}

impl Policy for AllowAll {
    fn judge(
        &self,
        _principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        Ok(vec![self.0.clone(); requests.len()])
    }

    fn generation(&self) -> u64 {
        1
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }
}
