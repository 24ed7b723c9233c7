//! Selects the policies that a sidecar needs, by the scopes that the policy decider reports.
//!
//! Invariant: a policy is left out only if its scope rules it out. Conditions are not read.

use kgents_engine::deciders::policy::{Constraint, EntityType, Statement};
use kgents_ports::principal::Principal;

/// Actions and groups of actions that no sidecar evaluates.
const NUCLEUS_ONLY: &[&str] = &[
    "manage",
    "register",
    "remove",
    "export",
    "import",
    "teach",
    "overrule",
    "observe",
    "audit",
    "stop-request",
    "erase",
    "hold",
    "explain",
    "infer",
    "propose",
    "approve",
    "exchange",
    "budget",
    "balance",
    "allocate",
    "settle",
    "top-consumers",
    "signal",
    "emit",
    "sense",
    "mark",
    "kubernetes",
    "record-event",
    "annotate",
    "scale",
];

/// The requests that one sidecar evaluates with one policy set.
pub(crate) struct Audience<'a> {
    /// The sidecar's identity, which is the caller of its outbound calls.
    pub principal: &'a Principal,
    /// The target of the sidecar's inbound calls, if this policy set governs that agent.
    pub served: Option<&'a str>,
    /// Whether the sidecar has the named agent's card.
    pub has_agent: &'a dyn Fn(&str) -> bool,
    /// The reflexes that the sidecar runs.
    pub reflexes: &'a [&'a str],
    /// Whether the original callers of its inbound calls, who can be anyone, need a permit too.
    pub checks_origin: bool,
}

impl Audience<'_> {
    /// Whether a policy can apply to an outbound call, an inbound call or the action of a reflex.
    pub fn needs(&self, policy: &Statement) -> bool {
        has_action(policy, |action| !NUCLEUS_ONLY.contains(&action))
            && (self.is_inbound(policy) || self.is_outbound(policy))
    }

    fn is_inbound(&self, policy: &Statement) -> bool {
        // A client with an SVID is in no other groups.
        let is_peer_group = |group: &str| group == "everyone" || group.starts_with("namespace.");
        let admits_peers = admits(&policy.principal, EntityType::Agent, |_| true)
            && policy.principal.group.as_deref().is_none_or(is_peer_group);
        let is_target = |served| admits(&policy.resource, EntityType::Agent, |name| name == served);
        // An original caller's `forbid`s and approvals always apply.
        let may_restrict = ["forbid", "approval"]
            .iter()
            .any(|word| policy.text.contains(word));
        (admits_peers || self.checks_origin || may_restrict) && self.served.is_some_and(is_target)
    }

    fn is_outbound(&self, policy: &Statement) -> bool {
        let has_resource = admits(&policy.resource, EntityType::Agent, self.has_agent)
            || admits(&policy.resource, EntityType::Mesh, |_| true);
        has_resource && (self.admits_reflex(policy) || admits_caller(policy, self.principal))
    }

    fn admits_reflex(&self, policy: &Statement) -> bool {
        let is_running = |name: &str| self.reflexes.contains(&name);
        policy.principal.group.is_none()
            && !self.reflexes.is_empty()
            && admits(&policy.principal, EntityType::Reflex, is_running)
    }
}

/// Whether a policy can decide which agents `caller` may list.
pub(crate) fn decides_listing(policy: &Statement, caller: &Principal) -> bool {
    has_action(policy, |action| matches!(action, "list" | "use")) && admits_caller(policy, caller)
}

fn admits_caller(policy: &Statement, caller: &Principal) -> bool {
    let is_member = |group: &String| group == "everyone" || caller.groups().contains(group);
    let is_caller = |name: &str| name == caller.entity();
    admits(&policy.principal, EntityType::Agent, is_caller)
        && policy.principal.group.as_ref().is_none_or(is_member)
}

fn has_action(policy: &Statement, matches: impl Fn(&str) -> bool) -> bool {
    policy.actions.is_empty() || policy.actions.iter().any(|action| matches(action))
}

/// Whether a constraint admits an entity of this type whose id passes `is_id`, in any group.
fn admits(constraint: &Constraint, entity_type: EntityType, is_id: impl Fn(&str) -> bool) -> bool {
    constraint
        .entity_type
        .is_none_or(|required| required == entity_type)
        && constraint.id.as_deref().is_none_or(is_id)
}

#[cfg(test)]
mod tests {
    use super::EntityType::{Account, Agent, Mesh, Reflex, User};
    use super::*;

    const ANY: Constraint = Constraint {
        entity_type: None,
        id: None,
        group: None,
    };

    fn is(entity_type: EntityType) -> Constraint {
        Constraint {
            entity_type: Some(entity_type),
            ..ANY
        }
    }

    fn entity(entity_type: EntityType, id: &str) -> Constraint {
        Constraint {
            id: Some(id.to_owned()),
            ..is(entity_type)
        }
    }

    fn group(name: &str) -> Constraint {
        Constraint {
            group: Some(name.to_owned()),
            ..ANY
        }
    }

    #[test]
    fn a_policy_is_left_out_only_if_its_scope_rules_it_out() {
        let id = "spiffe://mesh.local/agents/own.a";
        let audience = Audience {
            principal: &kgents_peer::identity::principal(id, "mesh.local").unwrap(),
            served: Some("own"),
            has_agent: &|name| matches!(name, "own" | "seen"),
            reflexes: &["guard"],
            checks_origin: false,
        };
        let agent = |name| entity(Agent, name);
        let agents_of_own_namespace = Constraint {
            entity_type: Some(Agent),
            ..group("namespace.a")
        };
        let cases = [
            (true, ANY, "", ANY),
            (true, agent("own.a"), "", agent("seen")),
            (false, agent("own.a"), "", agent("hidden")),
            (false, agent("other"), "", agent("seen")),
            (true, agent("other"), "", agent("own")),
            (true, agent("other"), "", is(Agent)),
            (false, agent("other"), "", is(Mesh)),
            (true, agents_of_own_namespace, "", agent("seen")),
            (false, group("namespace.b"), "", agent("seen")),
            (true, group("namespace.b"), "", agent("own")),
            (true, group("everyone"), "ask", is(Mesh)),
            (false, group("admins"), "", ANY),
            (false, entity(User, "ada"), "", ANY),
            (true, entity(Reflex, "guard"), "govern", ANY),
            (false, entity(Reflex, "other"), "", ANY),
            (false, ANY, "", entity(Account, "a")),
            (false, ANY, "audit budget top-consumers", ANY),
            (true, ANY, "audit invoke", ANY),
        ];
        for (expected, principal, actions, resource) in cases {
            let policy = Statement {
                source: "p.cedar".to_owned(),
                text: String::new(),
                principal,
                actions: actions.split_whitespace().map(str::to_owned).collect(),
                resource,
            };
            assert_eq!(audience.needs(&policy), expected, "{policy:?}");
        }
    }
}
