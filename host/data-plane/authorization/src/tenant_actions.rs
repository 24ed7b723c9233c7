//! The allowlist of actions that a tenant's policies decide on the tenant's own resources.

use kgents_ports::Action;
use kgents_ports::principal::Principal;
use kgents_types::caller::PrincipalKind;

/// The effect that a tenant's policies can have on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authority {
    /// They can permit and forbid.
    Full,
    /// They can forbid, but only the operator can permit.
    ForbidOnly,
    /// They can permit, but cannot take away what the operator permits.
    PermitOnly,
    /// They are not consulted.
    None,
}

/// The authority of `tenant` when `principal` does `action` to a resource of that tenant.
pub(crate) fn authority(tenant: &str, principal: &Principal, action: Action) -> Authority {
    use Action as A;
    match action {
        // A matching card could otherwise capture another namespace's requests, and charge for them.
        A::Route if principal.namespace().is_some_and(|caller| caller != tenant) => {
            Authority::ForbidOnly
        }
        A::List | A::Route | A::Invoke | A::ReadTask | A::CancelTask | A::ActAlone => {
            Authority::Full
        }
        // A `forbid` would otherwise hide the tenant's spending from the operator.
        A::Balance | A::Allocate | A::Settle | A::TopConsumers => match principal.namespace() {
            Some(caller) if caller == tenant => Authority::Full,
            _ => Authority::PermitOnly,
        },
        // A `forbid` would otherwise switch off the operator's reflexes.
        A::Lead | A::Screen | A::Limit | A::Mark | A::RecordEvent | A::Annotate | A::Scale
            if principal.kind() == PrincipalKind::Reflex
                && principal.namespace() == Some(tenant) =>
        {
            Authority::Full
        }
        A::Export => Authority::ForbidOnly,
        _ => Authority::None,
    }
}
