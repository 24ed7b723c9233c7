//! Names the party that a caller's use of a shared limit counts against.

use kgents_types::caller::CallerRef;
use smol_str::{SmolStr, format_smolstr};

use super::Principal;

/// The key of the quotas that the pods and reflexes of a namespace share; `None` for other callers.
pub fn namespace_key(caller: CallerRef<'_>) -> Option<SmolStr> {
    let namespace = caller.namespace()?;
    Some(format_smolstr!("{}/{namespace}", caller.trust_domain()))
}

/// The key of a caller's quotas: its namespace, or else its SPIFFE ID, which is empty for the
/// anonymous caller. A tenant can create any number of identities, so a quota for each would not
/// limit it.
pub fn quota_key(svid: &str) -> SmolStr {
    CallerRef::of(svid)
        .and_then(namespace_key)
        .unwrap_or_else(|| svid.into())
}

impl Principal {
    /// Whether it is a pod of a tenant, and `callee_namespace` is not that tenant's. The callee's
    /// sidecar cannot know then that the pod's own has applied its budget and the operator's rules.
    /// `mesh_namespace` is `None` outside Kubernetes, where there are no tenants.
    pub fn leaves_its_tenant(
        &self,
        callee_namespace: Option<&str>,
        mesh_namespace: Option<&str>,
    ) -> bool {
        let own = self.namespace();
        own.is_some()
            && mesh_namespace.is_some()
            && own != mesh_namespace
            && own != callee_namespace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pods_and_reflexes_of_a_namespace_share_a_key_and_users_do_not() {
        for (id, key) in [
            ("home/agents/a.team", "home/team"),
            ("home/agents/a.b.team", "home/team"),
            ("home/reflexes/my--team--watch", "home/my--team"),
            ("other/agents/a.team", "other/team"),
            ("home/agents/a", "spiffe://home/agents/a"),
            ("home/users/a.team", "spiffe://home/users/a.team"),
        ] {
            assert_eq!(quota_key(&format!("spiffe://{id}")), key);
        }
    }
}
