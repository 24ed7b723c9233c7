//! Policies from Kubernetes namespaces. Each namespace has a policy set of its own, which is
//! consulted only for requests in its scope, so no policy text can reach beyond it. Across
//! sets, as within one, a `forbid` wins and a single `permit` is enough. A tenant's set decides
//! only the actions in `tenant_actions`.

use super::tenant_actions::{Authority, authority};
use super::{Generation, LoadedSet, PolicyStore};
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::{Query, Source};
use kgents_ports::principal::Principal;
use kgents_ports::{PolicyDecision, PolicyRequest, Resource};
use kgents_types::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The requests that a namespace's policies apply to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// All requests: the policies of the mesh's own namespace.
    Mesh,
    /// Requests about the agents and budget accounts of this namespace.
    Tenant(String),
}

impl Scope {
    fn authority(&self, principal: &Principal, request: &PolicyRequest<'_>) -> Authority {
        match self {
            Self::Mesh => Authority::Full,
            Self::Tenant(tenant) => authority(tenant, principal, request.action),
        }
    }
}

/// The validated policies of one namespace, ready to be installed.
#[derive(Clone)]
pub struct NamespacePolicies(Arc<LoadedSet>);

/// The source text of one policy set, as sent to sidecars.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PolicySources {
    /// Its scope and namespace; `None` for the mesh folder.
    pub namespace: Option<(Scope, String)>,
    /// Its files.
    pub sources: Vec<Source>,
}

impl PolicyStore {
    /// Returns the sources of all active sets.
    pub fn sources(&self) -> Vec<PolicySources> {
        let current = self.current.load();
        let of = |scope: Option<&Scope>, set: &LoadedSet| PolicySources {
            namespace: scope.map(|scope| (scope.clone(), set.namespace.clone())),
            sources: set.sources.clone(),
        };
        let namespaces = current
            .namespaces
            .iter()
            .map(|(scope, set)| of(Some(scope), set));
        namespaces.chain([of(None, &current.folder)]).collect()
    }

    /// Validates and loads a namespace's policies. Their ids get the prefix `NAMESPACE/`.
    ///
    /// # Errors
    /// The problems of the policies, or the decider's failure.
    pub fn load_namespace(
        &self,
        namespace: &str,
        sources: &[Source],
    ) -> Result<NamespacePolicies, LoadError> {
        // Decisions are cached and there may be hundreds of sets, so one instance each.
        let set = LoadedSet::load(&self.decider, namespace, sources, NonZeroUsize::MIN)?;
        Ok(NamespacePolicies(Arc::new(set)))
    }

    /// Replaces the policies of a scope; `None` removes them.
    pub fn install(&self, scope: Scope, policies: Option<NamespacePolicies>) {
        let _one_at_a_time = self.loading.lock();
        let current = self.current.load();
        let mut namespaces = current.namespaces.clone();
        match policies {
            Some(NamespacePolicies(set)) => namespaces.insert(scope, set),
            None => namespaces.remove(&scope),
        };
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let generation = Generation::new(number, Arc::clone(&current.folder), namespaces);
        self.activate(generation);
    }

    /// Combines `decisions`, one for each request, with those of the namespaces in scope.
    pub(super) fn apply_namespaces(
        &self,
        current: &Generation,
        with_shadows: bool,
        principal: &Principal,
        requests: &[&PolicyRequest<'_>],
        decisions: &mut [PolicyDecision],
    ) -> Result<(), Failure> {
        let mut by_scope: BTreeMap<Scope, Vec<usize>> = BTreeMap::new();
        for (index, request) in requests.iter().enumerate() {
            let tenant = self.tenant(&request.resource).map(Scope::Tenant);
            for scope in tenant.into_iter().chain([Scope::Mesh]) {
                if scope.authority(principal, request) != Authority::None {
                    by_scope.entry(scope).or_default().push(index);
                }
            }
        }
        for (scope, indices) in by_scope {
            let Some(set) = current.namespaces.get(&scope) else {
                continue;
            };
            let in_scope = indices.iter().filter_map(|index| requests.get(*index));
            let queries: Vec<Query> = in_scope
                .map(|request| self.query(current, principal, request))
                .collect();
            let mut answers = self
                .evaluate(set, with_shadows, principal, &queries)?
                .into_iter();
            for index in indices {
                if let (Some(decision), Some(request)) =
                    (decisions.get_mut(index), requests.get(index))
                {
                    let authority = scope.authority(principal, request);
                    *decision = match answers.next() {
                        Some(answer) if answer.allowed && authority == Authority::ForbidOnly => {
                            tracing::debug!(policy = %answer.policy, "ignoring a tenant's permit of an action that it may only forbid");
                            continue;
                        }
                        Some(_) if decision.allowed && authority == Authority::PermitOnly => {
                            continue;
                        }
                        Some(answer) => combine(decision, &answer),
                        None => PolicyDecision::none(),
                    };
                }
            }
        }
        Ok(())
    }

    /// The namespace that owns a resource.
    pub(super) fn tenant(&self, resource: &Resource<'_>) -> Option<String> {
        match resource {
            Resource::Agent(agent) => agent.origin.namespace().map(str::to_owned),
            Resource::Account(name) => (self.account_owners)(name),
            Resource::AgentName(_) | Resource::Pheromone(_) | Resource::Mesh => None,
        }
    }
}

/// A denial with `approval` is a `forbid` with `@approval`, which holds what the other set permits.
fn combine(first: &PolicyDecision, second: &PolicyDecision) -> PolicyDecision {
    let no_match = PolicyDecision::none().policy;
    let both = [first, second];
    let find =
        |test: &dyn Fn(&PolicyDecision) -> bool| both.into_iter().find(|decision| test(decision));
    let forbid = find(&|decision| {
        !decision.allowed && decision.policy != no_match && decision.approval.is_none()
    });
    let permit = find(&|decision| decision.allowed);
    let deciding = forbid
        .or(find(&|decision| decision.approval.is_some()))
        .or(permit);
    let checked = first.checked.iter().chain(&*second.checked);
    let lacks_permit = forbid.is_none() && permit.is_none();
    let conditional = both.into_iter().filter(|_| lacks_permit);
    let conditional = conditional.flat_map(|decision| &decision.conditional_permits);
    PolicyDecision {
        allowed: forbid.is_none() && permit.is_some(),
        conditional_permits: conditional.cloned().collect(),
        checked: checked.cloned().collect(),
        ..crate::tool_rules::merged(deciding.unwrap_or(first), both)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_has_the_conditional_permits_of_both_sets() {
        let denial = |permit: &str| PolicyDecision {
            conditional_permits: vec![permit.into()],
            ..PolicyDecision::none()
        };
        let combined = combine(&denial("office-hours"), &denial("finance/own-folder"));
        let expected = ["office-hours", "finance/own-folder"].map(Arc::<str>::from);
        assert_eq!(combined.conditional_permits, expected);
    }

    #[test]
    fn a_forbid_or_an_error_in_either_set_wins() {
        let decision = |policy: &str| PolicyDecision {
            approval: (policy == "hold").then(|| "".into()),
            allowed: policy == "permit",
            policy: policy.into(),
            checked: Arc::new([policy.into()]),
            ..PolicyDecision::none()
        };
        for (one, other, expected) in [
            ("permit", "default-deny", "permit"),
            ("permit", "forbid", "forbid"),
            ("permit", "policy-error", "policy-error"),
            ("default-deny", "forbid", "forbid"),
            ("hold", "forbid", "forbid"),
            ("hold", "permit", "hold"),
            ("hold", "default-deny", "hold"),
            ("default-deny", "default-deny", "default-deny"),
        ] {
            for (first, second) in [(one, other), (other, one)] {
                let combined = combine(&decision(first), &decision(second));
                assert_eq!(&*combined.policy, expected);
                let may_pass = matches!(expected, "permit" | "hold");
                assert_eq!(
                    combined.allowed,
                    may_pass && [one, other].contains(&"permit")
                );
                assert_eq!(combined.checked.len(), 2);
            }
        }
    }
}
