//! Authorizes requests about budget accounts. The ledger supplies each account's owner. An
//! allocation must be permitted on its source account as well as on its target.

use super::{Generation, PolicyStore};
use kgents_budget::MESH_ACCOUNT;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::Failure;
use std::sync::Arc;

/// Looks up the tenant namespace that owns an account; `None` for the operator's.
pub type AccountOwners = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

impl PolicyStore {
    /// Applies each tenant's policies to the accounts that it owns.
    #[must_use]
    pub fn with_account_owners(self, account_owners: AccountOwners) -> Self {
        Self {
            account_owners,
            ..self
        }
    }

    /// Denies each allocation in `decisions` unless policy also allows it on the source, the mesh's
    /// account. If the operator owns the target, the permit must be the operator's. That permit
    /// then covers the source too, unless a `forbid` matches there.
    pub(super) fn apply_sources(
        &self,
        current: &Generation,
        with_shadows: bool,
        principal: &Principal,
        requests: &[&PolicyRequest<'_>],
        decisions: &mut [PolicyDecision],
    ) -> Result<(), Failure> {
        for (request, decision) in requests.iter().zip(decisions) {
            let is_transfer = request.action == Action::Allocate
                && !matches!(request.resource, Resource::Account(MESH_ACCOUNT));
            if !is_transfer || !decision.allowed {
                continue;
            }
            let source = PolicyRequest {
                resource: Resource::Account(MESH_ACCOUNT),
                ..(*request).clone()
            };
            let source = self
                .decide(current, principal, &[&source], with_shadows)?
                .pop();
            let source = source.unwrap_or_else(PolicyDecision::none);
            let is_implied = source.policy == PolicyDecision::none().policy
                && self.tenant(&request.resource).is_none();
            if source.allowed || is_implied {
                decision.audit_required |= source.audit_required;
            } else {
                *decision = source;
            }
        }
        Ok(())
    }
}
