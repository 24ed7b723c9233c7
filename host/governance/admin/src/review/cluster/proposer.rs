//! Applies `forbid` policies to the creator of a Proposal resource, with the same groups as if the
//! creator had called the mesh directly.

use kgents_authorization::Scope;
use kgents_kubernetes_api::login::{ADMINS, is_admin};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest};
use kgents_proposals::Target;
use kgents_types::caller::{CallerId, KUBERNETES_PREFIX};

use super::Cluster;
use crate::review::error::Error;
use crate::review::groups::{self, NAMESPACE_PREFIX};

impl Cluster {
    /// The principal of a Kubernetes user, unless a policy forbids it to propose for the target.
    pub(super) async fn proposer(
        &self,
        user: &str,
        declared: Option<Vec<String>>,
        target: &Target,
    ) -> Result<Principal, Error> {
        let account = user.strip_prefix("system:serviceaccount:");
        let home = self.handles.context.trust_domain();
        let user_id = || CallerId::external_user(home, KUBERNETES_PREFIX, user);
        let (id, groups) = match (
            account.and_then(|account| account.split_once(':')),
            declared,
        ) {
            (Some((namespace, name)), _) => (
                CallerId::pod(home, namespace, name),
                Some(vec![format!("{NAMESPACE_PREFIX}{namespace}")]),
            ),
            (None, Some(declared)) => {
                let is_admin = is_admin(
                    &self.client,
                    (user, &declared),
                    self.settings.namespace.get(),
                );
                let admins = is_admin.await?.then(|| ADMINS.to_owned());
                let groups = declared
                    .iter()
                    .map(|group| format!("{KUBERNETES_PREFIX}{group}"));
                (user_id(), Some(groups.chain(admins).collect()))
            }
            (None, None) => (user_id(), None),
        };
        let principal = Principal::new(id?.parts(), home);
        let target = target.to_string();
        let sets = self.handles.policies.sources();
        // A tenant's policies do not apply to `propose`.
        let operators = sets
            .iter()
            .filter(|set| !matches!(set.namespace, Some((Scope::Tenant(_), _))));
        let texts = operators
            .flat_map(|set| &set.sources)
            .map(|source| source.text.as_str());
        require_unforbidden(groups, texts, |groups| {
            let ask = PolicyRequest::for_target(Action::Propose, &target);
            let decided = self
                .handles
                .context
                .exchange
                .evaluate_all(&principal.clone().in_groups(groups), &[ask]);
            decided.map_err(Error::Failed)
        })?;
        Ok(principal)
    }
}

/// Fails if a policy forbids the caller. If its groups are unknown, fails if any group membership
/// that the policies distinguish is forbidden.
fn require_unforbidden<'a>(
    groups: Option<Vec<String>>,
    policies: impl Iterator<Item = &'a str>,
    decide: impl Fn(Vec<String>) -> Result<Vec<PolicyDecision>, Error>,
) -> Result<(), Error> {
    let has_groups = groups.is_some();
    let memberships = match groups {
        Some(groups) => vec![groups],
        None => {
            let of_users = |group: &str| group.starts_with(KUBERNETES_PREFIX) || group == ADMINS;
            groups::memberships(policies, of_users).ok_or(Error::UnknownGroups)?
        }
    };
    for groups in memberships {
        let decisions = decide(groups)?;
        if let Some(refusal) = decisions
            .iter()
            .find(|decision| !decision.allowed && &*decision.policy != "default-deny")
        {
            return Err(Error::Forbidden {
                policy: refusal.policy.to_string(),
                has_groups,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forbidden_group_cannot_be_left_out() {
        for (forbidden, groups, expected) in [
            ("k8s.interns", Some("k8s.interns"), Err(false)),
            ("k8s.interns", Some("k8s.staff"), Ok(())),
            ("k8s.interns", None, Err(true)),
            ("oauth.interns", None, Ok(())),
        ] {
            let policy = format!("forbid (principal in Group::\"{forbidden}\", action, resource);");
            let decide = |groups: Vec<String>| {
                let mut decision = PolicyDecision::none();
                if groups.iter().any(|group| group == forbidden) {
                    decision.policy = "no-interns".into();
                }
                Ok(vec![decision])
            };
            let groups = groups.map(|group| vec![group.to_owned()]);
            let found = require_unforbidden(groups, [policy.as_str()].into_iter(), decide);
            assert_eq!(
                found.map_err(|error| error.to_string().contains("spec.groups")),
                expected,
                "{policy}"
            );
        }
    }
}
