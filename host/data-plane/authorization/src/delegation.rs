//! Decides a call that an agent makes for another caller. Each further decision can only take
//! rights away.

use kgents_codecs::card::declarations::enforces_delegation;
use kgents_ports::principal::{OriginCheck, Principal};
use kgents_ports::{PolicyDecision, PolicyRequest, Resource};
use kgents_types::Failure;

use super::{Generation, PolicyStore};

impl PolicyStore {
    /// The decisions for the caller, and where that is enforced for the original caller, under each
    /// data class of the chain.
    pub(super) fn decide_for_chain(
        &self,
        current: &Generation,
        principal: &Principal,
        requests: &[&PolicyRequest<'_>],
        with_shadows: bool,
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let mut decisions = self.decide(current, principal, requests, with_shadows)?;
        let check = principal.chain().map(|chain| chain.check);
        if check.is_none() && principal.data_classes().nth(1).is_none() {
            return Ok(decisions);
        }
        let is_checked = |request: &PolicyRequest<'_>| match (check, &request.resource) {
            (Some(OriginCheck::Always), _) => true,
            (Some(OriginCheck::IfLabelled), Resource::Agent(it)) => {
                enforces_delegation(&it.card.labels)
            }
            _ => false,
        };
        let has_checks = requests.iter().any(|request| is_checked(request));
        let origin = principal.as_origin().filter(|_| has_checks);
        let mut further: Vec<_> = origin.iter().map(|it| (it.clone(), true)).collect();
        for class in principal.further_data_classes() {
            further.push((principal.clone().declaring(class), false));
            further.extend(origin.clone().map(|it| (it.declaring(class), true)));
        }
        for (caller, is_origin) in further {
            let others = self.decide(current, &caller, requests, with_shadows)?;
            let mut others = others.into_iter();
            for (decision, request) in decisions.iter_mut().zip(requests) {
                let mut other = others.next().unwrap_or_else(PolicyDecision::none);
                if !is_origin || is_checked(request) {
                    other.denies_origin = is_origin && !other.allowed;
                    *decision = both(decision, &other);
                }
            }
        }
        Ok(decisions)
    }
}

/// Allows only what both allow. A `forbid` decides before a missing permit, and a permit with
/// `@approval` before one without.
fn both(first: &PolicyDecision, second: &PolicyDecision) -> PolicyDecision {
    let no_match = PolicyDecision::none().policy;
    let rank = |decision: &&PolicyDecision| {
        if !decision.allowed && decision.policy != no_match {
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
