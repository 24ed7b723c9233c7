//! Decides which agents a caller may be routed to. Every candidate is checked before the router
//! sees it, so no decision, alternative or reason reveals a hidden agent.

use super::{Routing, RoutingInput, RoutingState};
use kgents_a2a::Deprecation;
use kgents_directory::{Agent, Status, Via};
use kgents_directory::{CHAIN_MAX, succession, successor};
use kgents_exchange::ports::{Action, Policy, PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_types::Failure;
use std::sync::Arc;

/// What a caller must be allowed of an agent that it is led to.
pub const NEEDED: [Action; 3] = [Action::List, Action::Route, Action::Invoke];
/// Agents that the policies are asked about at once: they have a second for an answer.
const POLICY_BATCH: usize = 1_000;

/// Said of a successor that is not there, or not for the caller to see.
const MISSING: &str = "there is no successor that you may see";

/// An agent that the words name or fit best, and to which the caller is not led all the same.
pub(super) struct SkippedAgent {
    /// Its name.
    pub(super) agent: String,
    /// Why, in a phrase.
    pub(super) why: String,
    /// Whether policies say so.
    pub(super) is_denied: bool,
}

impl RoutingState {
    /// The agent that has the conversation, where others than its caller refuted it for
    /// these words. It is weighed all the same: without it the rest would seem surer than
    /// they are, and end the conversation of somebody who never complained.
    pub(super) fn refuted_by_others(&self) -> Option<&str> {
        let (words, who) = (&self.asked.normal, self.asked.who.svid());
        let holder = &*self.evidence.conversation.as_ref()?.as_ref()?.agent;
        let own = self.rejections.own(words, who);
        let is_own = own.is_some_and(|own| own.instead_of.as_deref() == Some(holder));
        (!is_own && self.rejections.rejects(words, holder)).then_some(holder)
    }
}

impl Routing {
    /// The agent that the very words name, if the caller is not led to it; none where they
    /// may not see it either.
    pub(super) fn skipped_agent(
        &self,
        asked: &RoutingInput,
    ) -> Result<Option<SkippedAgent>, Failure> {
        let mut named = asked.directory.exact(&asked.normal);
        let Some((agent, _)) = named.find(|(_, via)| *via == Via::Name) else {
            return Ok(None);
        };
        let asks = NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
        let answers = judge(&*self.parts.policy, &asked.who, &asks)?;
        let [list, route, invoke] = answers.as_slice() else {
            return Ok(None);
        };
        if !list.allowed {
            return Ok(None);
        }
        let name = &agent.name;
        let why = if !invoke.allowed {
            format!("you may not invoke `{name}`")
        } else if !route.allowed {
            format!("you may not be routed to `{name}`")
        } else if agent.status() == Status::Failed {
            format!("`{name}` fails its probes")
        } else {
            return Ok(None);
        };
        Ok(Some(SkippedAgent {
            agent: name.clone(),
            why,
            is_denied: !invoke.allowed || !route.allowed,
        }))
    }

    /// An agent that the caller might have been led to, had it not been refuted for these words.
    pub(super) fn refuted(&self, state: &RoutingState) -> Result<Option<String>, Failure> {
        let asked = &state.asked;
        let names = state.rejections.of(&asked.normal).iter();
        let agents: Vec<_> = names
            .filter_map(|name| asked.directory.agent(name))
            .collect();
        let usable = self.usable(asked, &agents)?;
        let first = agents.into_iter().zip(usable).find(|(_, is)| *is);
        Ok(first.map(|(agent, _)| agent.name.clone()))
    }

    /// Which of these the caller may see, be routed to and call, and that do not fail
    /// their probes.
    pub(super) fn usable(
        &self,
        asked: &RoutingInput,
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let mut usable = self.permitted(asked, agents)?;
        for (is_usable, agent) in usable.iter_mut().zip(agents) {
            *is_usable &= agent.status() != Status::Failed;
        }
        Ok(usable)
    }

    /// The same by the policies alone.
    pub(super) fn permitted(
        &self,
        asked: &RoutingInput,
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        // Most questions name nobody.
        if agents.is_empty() {
            return Ok(Vec::new());
        }
        let policy = &self.parts.policy;
        let authz_cache = self
            .authz_caches
            .of(asked.who.policy_key(), policy.generation());
        let known: Vec<Option<bool>> = agents
            .iter()
            .map(|agent| authz_cache.allows(agent.number()))
            .collect();
        let mut judged = Vec::new();
        if known.contains(&None) {
            let open = agents
                .iter()
                .zip(&known)
                .filter(|(_, known)| known.is_none());
            let asks: Vec<PolicyRequest<'_>> = open
                .flat_map(|(agent, _)| {
                    NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
                })
                .collect();
            judged = judge(&**policy, &asked.who, &asks)?;
        }
        let mut judged = judged.chunks(NEEDED.len());
        let permitted = agents.iter().zip(known).map(|(agent, known)| {
            known.unwrap_or_else(|| {
                // An answer that is missing allows nothing.
                let answers = judged.next().unwrap_or_default();
                let allowed =
                    answers.len() == NEEDED.len() && answers.iter().all(|answer| answer.allowed);
                authz_cache.note(agent.number(), allowed);
                allowed
            })
        });
        Ok(permitted.collect())
    }

    /// Whether the policies are known to keep some agent from the caller.
    pub(super) fn hides(&self, asked: &RoutingInput) -> bool {
        let generation = self.parts.policy.generation();
        self.authz_caches
            .of(asked.who.policy_key(), generation)
            .hides()
    }

    /// Which of these a question may be led to that does not name them: usable, not
    /// refuted for these words, and neither is the successor that would answer instead.
    /// Who has such a one may fail its probes: only its card is needed.
    pub(super) fn eligible(
        &self,
        state: &RoutingState,
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let refuted = state.rejections.of(&state.asked.normal);
        let mut eligible = match state.refuted_by_others() {
            None => self.eligible_but(&state.asked, refuted, agents)?,
            Some(holder) => {
                let others = refuted.iter().filter(|name| ***name != *holder);
                self.eligible_but(&state.asked, &others.cloned().collect::<Vec<_>>(), agents)?
            }
        };
        self.keep_side(state, agents, &mut eligible);
        Ok(eligible)
    }

    /// The same where these are the agents that are refuted.
    pub(super) fn eligible_but(
        &self,
        asked: &RoutingInput,
        refuted: &[Box<str>],
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let mut eligible = self.permitted(asked, agents)?;
        let is_refuted = |agent: &Agent| refuted.iter().any(|name| **name == *agent.name);
        for (is_eligible, agent) in eligible.iter_mut().zip(agents) {
            *is_eligible = *is_eligible
                && !is_refuted(agent)
                && asked.without.as_ref() != Some(&agent.name)
                && match self.usable_successor(asked, agent)? {
                    Some(heir) => !is_refuted(heir),
                    None => agent.status() != Status::Failed,
                };
        }
        Ok(eligible)
    }

    /// Who answers in the place of a deprecated agent: its successor, if that is usable.
    /// Without one the agent answers as long as it is there.
    pub(super) fn usable_successor<'a>(
        &self,
        asked: &'a RoutingInput,
        agent: &Agent,
    ) -> Result<Option<&'a Arc<Agent>>, Failure> {
        let Some(heir) = successor(&asked.directory, agent) else {
            return Ok(None);
        };
        let usable = self.usable(asked, &[heir])?;
        Ok(usable.contains(&true).then_some(heir))
    }

    /// Why a deprecated agent answers itself, in a phrase. A successor that the caller may
    /// not see is as one that is missing.
    pub(super) fn no_successor_reason(
        &self,
        asked: &RoutingInput,
        agent: &Agent,
    ) -> Result<String, Failure> {
        let chain: Vec<&Arc<Agent>> = succession(&asked.directory, agent).collect();
        let asks = chain.iter().map(|one| Resource::Agent(one));
        let asks: Vec<PolicyRequest<'_>> = asks
            .map(|one| PolicyRequest::new(Action::List, one))
            .collect();
        let answers = judge(&*self.parts.policy, &asked.who, &asks)?;
        let last = chain.last().filter(|_| answers.iter().all(|a| a.allowed));
        let names_none = |old: &Deprecation| old.successor.is_none();
        let why = match last {
            None if agent.card.deprecated().is_some_and(names_none) => {
                "names no successor".to_owned()
            }
            Some(last) if last.card.deprecated().is_some() && chain.len() == CHAIN_MAX => {
                format!("its successors are a circle, or more than {CHAIN_MAX}")
            }
            Some(last) if last.card.deprecated().is_some() => MISSING.to_owned(),
            Some(last) if last.status() == Status::Failed => {
                format!("its successor `{}` fails its probes", last.name)
            }
            Some(last) => format!("policies keep you from its successor `{}`", last.name),
            None => MISSING.to_owned(),
        };
        Ok(format!("`{}` is deprecated, and {why}", agent.name))
    }
}

/// The policies' answers to all of these, however many they are.
fn judge(
    policy: &dyn Policy,
    who: &Principal,
    asks: &[PolicyRequest<'_>],
) -> Result<Vec<PolicyDecision>, Failure> {
    let mut judged = Vec::with_capacity(asks.len());
    for some in asks.chunks(POLICY_BATCH * NEEDED.len()) {
        let mut answers = policy.judge(who, some)?;
        // One that is missing must not move those after it to other agents.
        answers.resize_with(some.len(), PolicyDecision::none);
        judged.append(&mut answers);
    }
    Ok(judged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    /// Allows everything, but leaves the last answer out. Notes how much it was asked.
    #[derive(Default)]
    struct Short(Mutex<Vec<usize>>);

    impl Policy for Short {
        fn judge(
            &self,
            _: &Principal,
            asks: &[PolicyRequest<'_>],
        ) -> Result<Vec<PolicyDecision>, Failure> {
            self.0.lock().push(asks.len());
            let allowed = PolicyDecision {
                allowed: true,
                ..PolicyDecision::none()
            };
            Ok(vec![allowed; asks.len() - 1])
        }

        fn generation(&self) -> u64 {
            0
        }

        fn digest(&self) -> [u8; 32] {
            [0; 32]
        }
    }

    #[test]
    fn the_policies_are_asked_about_a_thousand_agents_at_once() {
        let policy = Short::default();
        let who = Principal::parse("spiffe://mesh.local/users/ada", "mesh.local").unwrap();
        let asks = vec![PolicyRequest::new(Action::Route, Resource::Mesh); 7_500];
        let judged = judge(&policy, &who, &asks).unwrap();
        assert_eq!(*policy.0.lock(), [3_000, 3_000, 1_500]);
        let denied = judged.iter().enumerate().filter(|(_, one)| !one.allowed);
        let denied: Vec<usize> = denied.map(|(at, _)| at).collect();
        assert_eq!(denied, [2_999, 5_999, 7_499]);
    }
}
