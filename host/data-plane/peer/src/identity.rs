//! Maps the SPIFFE IDs of certificates to principals.

use kgents_ports::principal::Principal;
use kgents_types::caller::{CallerRef, PrincipalKind};
use kgents_types::{Failure, FailureKind};

/// The metadata key that marks the failure of a revoked identity.
const REVOKED_FACT: &str = "revoked";

/// Maps an X.509-SVID of `trust_domain` to an agent principal. `NAME.NAMESPACE` is a
/// ServiceAccount, and joins its namespace's group, as it does with a token.
pub fn principal(id: &str, trust_domain: &str) -> Option<Principal> {
    let caller = CallerRef::of(id)?;
    if caller.kind() != PrincipalKind::Agent || caller.trust_domain() != trust_domain {
        return None;
    }
    let principal = Principal::new(caller, trust_domain);
    Some(match caller.namespace() {
        Some(namespace) => principal
            .in_namespace(namespace)
            .in_groups(vec![format!("namespace.{namespace}")]),
        None => principal,
    })
}

/// Builds the failure for a revoked credential of `id`.
pub fn revoked(id: &str) -> Failure {
    let message = format!("the identity `{id}` was revoked");
    Failure::new(FailureKind::Unauthenticated, message)
        .hint("pass a new token with --join (kgents identity join AGENT), or replace the pod")
        .fact(REVOKED_FACT, id)
}

/// Whether this is the failure of [`revoked`].
pub fn is_revoked(failure: &Failure) -> bool {
    let mut facts = failure.metadata.iter();
    facts.any(|(name, _)| name == REVOKED_FACT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_agents_of_the_trust_domain_are_peers() {
        let pod = principal("spiffe://mesh.local/agents/planner.team", "mesh.local").unwrap();
        assert_eq!(
            (pod.agent_name(), pod.groups()),
            ("planner", &["namespace.team".to_owned()][..])
        );
        assert_eq!(pod.namespace(), Some("team"));
        for id in [
            "spiffe://other/agents/a",
            "spiffe://mesh.local/users/a",
            "spiffe://mesh.local/nucleus",
        ] {
            assert_eq!(principal(id, "mesh.local"), None, "{id}");
        }
    }
}
