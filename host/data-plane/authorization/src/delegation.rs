//! Decides a call that an agent makes for another caller. Each further decision can only take
//! rights away.

use kgents_codecs::card::declarations::enforces_delegation;
use kgents_ports::principal::{OriginCheck, Principal};
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::Failure;

use super::{Generation, PolicyStore};

/// How the decision for an earlier caller counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// She needs a permit too.
    Permit,
    /// Only her `forbid`s and approvals count.
    NoForbid,
    /// The action is not one of her request.
    Nothing,
}

impl Need {
    /// What a request needs of its original caller.
    fn of_origin(check: OriginCheck, request: &PolicyRequest<'_>) -> Self {
        match (check, &request.resource) {
            // An agent's choice of model gives its user no access to anything.
            _ if request.action == Action::Infer => Self::NoForbid,
            (OriginCheck::Always, _) => Self::Permit,
            (_, Resource::Agent(agent)) if enforces_delegation(&agent.card.labels) => Self::Permit,
            _ => Self::NoForbid,
        }
    }

    /// What a request needs of the user whose chain has ended.
    fn of_former_user(request: &PolicyRequest<'_>) -> Self {
        if request.action == Action::ActAlone {
            Self::Nothing
        } else {
            Self::NoForbid
        }
    }
}

impl PolicyStore {
    /// The decisions for the caller, restricted by those for the callers for whom it works, under each
    /// data class of the chain.
    pub(super) fn decide_for_chain(
        &self,
        current: &Generation,
        principal: &Principal,
        requests: &[&PolicyRequest<'_>],
        with_shadows: bool,
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let decide = |caller: &Principal| self.decide(current, caller, requests, with_shadows);
        let mut decisions = decide(principal)?;
        let classes = principal.further_data_classes();
        for class in &classes {
            let mut others = decide(&principal.clone().declaring(class))?.into_iter();
            for decision in &mut decisions {
                *decision = both(
                    decision,
                    &others.next().unwrap_or_else(PolicyDecision::none),
                );
            }
        }
        // A `forbid` with `@approval` has nothing to hold if no set permits the request.
        for decision in decisions.iter_mut().filter(|decision| only_holds(decision)) {
            decision.approval = None;
            decision.policy = PolicyDecision::none().policy;
        }
        for (caller, needs) in earlier_callers(principal, requests) {
            let declaring = classes.iter().map(|class| caller.clone().declaring(class));
            for caller in [caller.clone()].into_iter().chain(declaring) {
                let mut others = decide(&caller)?.into_iter();
                for (decision, need) in decisions.iter_mut().zip(&needs) {
                    let other = others.next().unwrap_or_else(PolicyDecision::none);
                    *decision = restricted(decision, other, *need);
                }
            }
        }
        Ok(decisions)
    }
}

/// The callers for whom `principal` works, each with what the requests need of her.
fn earlier_callers(
    principal: &Principal,
    requests: &[&PolicyRequest<'_>],
) -> Vec<(Principal, Vec<Need>)> {
    let check = principal.chain().map(|chain| chain.check);
    let check = check.filter(|check| *check != OriginCheck::Elsewhere);
    let origin = check.and_then(|check| {
        let needs = requests
            .iter()
            .map(|request| Need::of_origin(check, request));
        Some((principal.as_origin()?, needs.collect()))
    });
    let former = principal.as_former_user().map(|user| {
        let needs = requests.iter().map(|request| Need::of_former_user(request));
        (user, needs.collect())
    });
    origin.into_iter().chain(former).collect()
}

/// Whether a `forbid` with `@approval` has matched, and no permit.
fn only_holds(decision: &PolicyDecision) -> bool {
    !decision.allowed && decision.approval.is_some()
}

/// An agent's decision, restricted by that of an earlier caller.
fn restricted(own: &PolicyDecision, mut earlier: PolicyDecision, need: Need) -> PolicyDecision {
    if need == Need::Nothing || !own.allowed {
        return own.clone();
    }
    let no_match = PolicyDecision::none().policy;
    if only_holds(&earlier) {
        if need == Need::Permit {
            earlier.approval = None;
            earlier.policy = no_match;
        } else {
            earlier.allowed = true;
        }
    } else if need == Need::NoForbid && earlier.policy == no_match {
        earlier.allowed = true;
    }
    if earlier.allowed {
        return both(own, &earlier);
    }
    earlier.denies_origin = true;
    crate::tool_rules::merged(&earlier, [own, &earlier])
}

/// Allows only what both allow. A `forbid` decides before a missing permit, and a permit with
/// `@approval` before one without.
fn both(first: &PolicyDecision, second: &PolicyDecision) -> PolicyDecision {
    let no_match = PolicyDecision::none().policy;
    let rank = |decision: &&PolicyDecision| {
        if !decision.allowed && decision.policy != no_match && !only_holds(decision) {
            0
        } else if !decision.allowed {
            1
        } else if decision.approval.is_some() {
            2
        } else {
            3
        }
    };
    let deciding = std::cmp::min_by_key(first, second, rank);
    let new = second
        .checked
        .iter()
        .filter(|id| !first.checked.contains(id));
    PolicyDecision {
        checked: first.checked.iter().chain(new).cloned().collect(),
        ..crate::tool_rules::merged(deciding, [first, second])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(policy: &str) -> PolicyDecision {
        PolicyDecision {
            allowed: matches!(policy, "permit" | "approval"),
            approval: (policy == "approval").then(|| "".into()),
            policy: policy.into(),
            ..PolicyDecision::none()
        }
    }

    #[test]
    fn an_earlier_callers_forbid_always_counts_and_her_missing_permit_only_where_needed() {
        let hold = PolicyDecision {
            allowed: false,
            ..decision("approval")
        };
        for (earlier, need, policy, is_allowed) in [
            (decision("forbid"), Need::NoForbid, "forbid", false),
            (
                decision("policy-error"),
                Need::NoForbid,
                "policy-error",
                false,
            ),
            (decision("default-deny"), Need::NoForbid, "permit", true),
            (
                decision("default-deny"),
                Need::Permit,
                "default-deny",
                false,
            ),
            (decision("approval"), Need::NoForbid, "approval", true),
            (hold.clone(), Need::NoForbid, "approval", true),
            (hold, Need::Permit, "default-deny", false),
            (decision("forbid"), Need::Nothing, "permit", true),
        ] {
            let found = restricted(&decision("permit"), earlier, need);
            assert_eq!((&*found.policy, found.allowed), (policy, is_allowed));
            assert_eq!(found.denies_origin, !is_allowed, "{policy}");
            assert_eq!(found.approval.is_some(), policy == "approval");
        }
    }

    #[test]
    fn an_agent_that_is_denied_itself_learns_nothing_of_its_user() {
        let own = decision("default-deny");
        assert_eq!(restricted(&own, decision("forbid"), Need::Permit), own);
    }

    #[test]
    fn the_stricter_decision_wins_in_either_order() {
        let by_strictness = ["forbid", "default-deny", "approval", "permit"].map(decision);
        for (index, stricter) in by_strictness.iter().enumerate() {
            for other in &by_strictness[index..] {
                assert_eq!(&both(stricter, other), stricter);
                assert_eq!(&both(other, stricter), stricter);
            }
        }
    }
}
