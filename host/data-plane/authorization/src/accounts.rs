//! Requests about budget accounts. The ledger knows their owners, and an allocation needs the
//! consent of its source.

use super::{Generation, PolicyStore};
use kgents_budget::MESH_ACCOUNT;
use kgents_exchange::ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_types::Failure;
use std::sync::Arc;

/// Looks up the tenant namespace that owns an account; `None` for the operator's.
pub type AccountOwners = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

impl PolicyStore {
    /// The same, with tenants' policies applied to the accounts that they own.
    #[must_use]
    pub fn with_account_owners(self, account_owners: AccountOwners) -> Self {
        Self {
            account_owners,
            ..self
        }
    }

    /// Denies the allocations among `decisions` that their source, the mesh's account, does not
    /// allow. Only the operator can permit one to the operator's account, so that permit counts
    /// for the source too, unless a `forbid` protects it.
    pub(super) fn apply_sources(
        &self,
        (current, with_shadows): (&Generation, bool),
        who: &Principal,
        asks: &[&PolicyRequest<'_>],
        decisions: &mut [PolicyDecision],
    ) -> Result<(), Failure> {
        for (ask, decision) in asks.iter().zip(decisions) {
            let is_transfer = ask.action == Action::Allocate
                && !matches!(ask.resource, Resource::Account(MESH_ACCOUNT));
            if !is_transfer || !decision.allowed {
                continue;
            }
            let source = PolicyRequest {
                resource: Resource::Account(MESH_ACCOUNT),
                ..(*ask).clone()
            };
            let source = self.decide(current, who, &[&source], with_shadows)?.pop();
            let source = source.unwrap_or_else(PolicyDecision::none);
            let is_implied = source.policy == PolicyDecision::none().policy
                && self.tenant(&ask.resource).is_none();
            if source.allowed || is_implied {
                decision.audit_required |= source.audit_required;
            } else {
                *decision = source;
            }
        }
        Ok(())
    }
}
