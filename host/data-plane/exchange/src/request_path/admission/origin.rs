//! Checks that a request's original caller is still accepted, since agents can act for her long after
//! she was authenticated.

use crate::request_path::Refusal;
use kgents_ports::Identity;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind};

/// Refuses a chain whose first caller is a user or an agent that has been removed.
pub(super) fn check_user(identity: &dyn Identity, hop: &Hop) -> Result<(), Refusal> {
    let Some(origin) = delegating(hop) else {
        return Ok(());
    };
    check_not_removed(identity, origin).map_err(|removed| refusal(removed.message))
}

/// Refuses a chain whose first caller's API key is no longer valid.
pub(super) fn check_key(
    identity: &dyn Identity,
    clock: &dyn Clock,
    hop: &Hop,
) -> Result<(), Refusal> {
    let Some(origin) = delegating(hop) else {
        return Ok(());
    };
    check_api_key(identity, clock, origin).map_err(|_| {
        let name = origin.display_name();
        refusal(format!("the API key of `{name}` is no longer valid"))
    })
}

/// Fails if the caller, or the user for whom it acts, has been removed.
pub(crate) fn check_not_removed(
    identity: &dyn Identity,
    principal: &Principal,
) -> Result<(), Failure> {
    let origin = principal.origin();
    match origin.kind() {
        PrincipalKind::User => identity.check_user(origin),
        PrincipalKind::Agent => identity.check_agent(origin),
        _ => Ok(()),
    }
}

/// Fails if the caller's API key has been revoked or has expired since its request began.
pub(crate) fn check_api_key(
    identity: &dyn Identity,
    clock: &dyn Clock,
    principal: &Principal,
) -> Result<(), Failure> {
    match principal.api_key() {
        Some(id) => identity.check_api_key(id, clock.now_ms()),
        None => Ok(()),
    }
}

/// The original caller, unless she makes this call herself.
fn delegating(hop: &Hop) -> Option<&Principal> {
    hop.origin().filter(|_| hop.callers.len() > 1)
}

/// The agent's own credential is valid, so it must not get 401.
fn refusal(message: String) -> Refusal {
    Refusal::by_rule("invalid-chain", Failure::new(FailureKind::Denied, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_ports::clock::SystemClock;

    #[test]
    fn the_chain_of_a_removed_user_is_denied() {
        let hop = hop(&[ada(), planner()]);
        check_user(&FakeIdentity::default(), &hop).unwrap();
        let identity = FakeIdentity {
            is_user_removed: true,
            ..FakeIdentity::default()
        };
        assert_eq!(
            check_user(&identity, &hop).unwrap_err().failure.kind,
            FailureKind::Denied
        );
    }

    #[test]
    fn the_chain_of_a_revoked_key_is_denied() {
        let hop = hop(&[ada().with_api_key("key-1"), planner()]);
        check_key(&FakeIdentity::default(), &SystemClock, &hop).unwrap();
        let identity = FakeIdentity {
            is_key_revoked: true,
            ..FakeIdentity::default()
        };
        let refusal = check_key(&identity, &SystemClock, &hop).unwrap_err();
        assert_eq!(
            refusal.failure.message,
            "the API key of `ada@example.com` is no longer valid"
        );
    }
}
