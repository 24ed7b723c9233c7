//! Decides which agents a caller may be routed to. Every candidate is checked before the router
//! sees it, so no decision, alternative or reason reveals a hidden agent.

use super::{Routing, RoutingInput, RoutingState};
use kgents_codecs::Deprecation;
use kgents_directory::{Agent, Status, Via};
use kgents_directory::{CHAIN_MAX, succession, successor};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Policy, PolicyDecision, PolicyRequest, Resource};
use kgents_types::Failure;
use std::sync::Arc;

/// The actions that a caller must be allowed on an agent to be routed to it.
pub const NEEDED: [Action; 3] = [Action::List, Action::Route, Action::Invoke];
/// Agents per policy query, which must finish within a second.
const POLICY_BATCH: usize = 1_000;

/// The phrase for a successor that is missing or hidden from the caller.
const MISSING: &str = "has no successor that you may see";

/// An agent that the request names or matches best, but cannot be routed to.
pub(super) struct SkippedAgent {
    /// Its name.
    pub(super) agent: String,
    /// The reason, as a phrase.
    pub(super) why: String,
    /// Whether a policy is the cause.
    pub(super) is_denied: bool,
}

impl RoutingState {
    /// Returns the conversation's agent if only other callers' feedback excludes it for this text.
    /// It stays a candidate. Otherwise the other agents would score too high, and end the
    /// conversation of a caller who gave no such feedback.
    pub(super) fn holder_excluded_by_others(&self) -> Option<&str> {
        let words = &self.input.normalised;
        let principal = self.input.principal.svid();
        let holder = &*self.evidence.conversation.as_ref()?.as_ref()?.agent;
        let own = self.overrides.own(words, principal);
        let is_own_feedback = own.is_some_and(|own| own.instead_of.as_deref() == Some(holder));
        (!is_own_feedback && self.overrides.rejects(words, holder)).then_some(holder)
    }
}

impl Routing {
    /// Returns the agent whose name is the request text, if the caller may see it but not use it.
    pub(super) fn skipped_agent(
        &self,
        input: &RoutingInput,
    ) -> Result<Option<SkippedAgent>, Failure> {
        let mut named = input.directory.exact(&input.normalised);
        let Some((agent, _)) = named.find(|(_, via)| *via == Via::Name) else {
            return Ok(None);
        };
        let requests = NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
        let answers = judge(&*self.parts.policy, &input.principal, &requests)?;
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
            format!("`{name}` {}", agent.outage())
        } else {
            return Ok(None);
        };
        Ok(Some(SkippedAgent {
            agent: name.clone(),
            why,
            is_denied: !invoke.allowed || !route.allowed,
        }))
    }

    /// Returns an agent that the caller could use, but that is excluded for this text.
    pub(super) fn refuted(&self, state: &RoutingState) -> Result<Option<String>, Failure> {
        let input = &state.input;
        let names = state.overrides.of(&input.normalised).iter();
        let agents: Vec<_> = names
            .filter_map(|name| input.directory.agent(name))
            .collect();
        let usable = self.usable(input, &agents)?;
        let first = agents.into_iter().zip(usable).find(|(_, is)| *is);
        Ok(first.map(|(agent, _)| agent.name.clone()))
    }

    /// Returns for each agent whether it is permitted and not failing its probes.
    pub(super) fn usable(
        &self,
        input: &RoutingInput,
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let mut usable = self.permitted(input, agents)?;
        for (is_usable, agent) in usable.iter_mut().zip(agents) {
            *is_usable &= agent.status() != Status::Failed;
        }
        Ok(usable)
    }

    /// Returns for each agent whether the policies allow all [`NEEDED`] actions.
    pub(super) fn permitted(
        &self,
        input: &RoutingInput,
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        // The common case for the exact stage.
        if agents.is_empty() {
            return Ok(Vec::new());
        }
        let policy = &self.parts.policy;
        let authz_cache = self
            .authz_caches
            .of(input.principal.policy_key(), policy.generation());
        let known: Vec<Option<bool>> = agents
            .iter()
            .map(|agent| authz_cache.allows(agent.number()))
            .collect();
        let mut judged = Vec::new();
        if known.contains(&None) {
            let uncached = agents
                .iter()
                .zip(&known)
                .filter(|(_, known)| known.is_none());
            let requests: Vec<PolicyRequest<'_>> = uncached
                .flat_map(|(agent, _)| {
                    NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
                })
                .collect();
            judged = judge(&**policy, &input.principal, &requests)?;
        }
        let mut judged = judged.chunks(NEEDED.len());
        let permitted = agents.iter().zip(known).map(|(agent, known)| {
            known.unwrap_or_else(|| {
                // A missing answer denies.
                let answers = judged.next().unwrap_or_default();
                let allowed =
                    answers.len() == NEEDED.len() && answers.iter().all(|answer| answer.allowed);
                authz_cache.note(agent.number(), allowed);
                allowed
            })
        });
        Ok(permitted.collect())
    }

    /// Whether any agent is known to be denied to the caller.
    pub(super) fn hides(&self, input: &RoutingInput) -> bool {
        let generation = self.parts.policy.generation();
        self.authz_caches
            .of(input.principal.policy_key(), generation)
            .hides()
    }

    /// Returns for each agent whether it may be a candidate. It must be permitted and not failing, and
    /// neither it nor its successor may be excluded for this text. An agent with a usable successor
    /// may be failing, since only its card is needed. The one that answers must accept the files.
    pub(super) fn eligible(
        &self,
        state: &RoutingState,
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let refuted = state.overrides.of(&state.input.normalised);
        let mut eligible = match state.holder_excluded_by_others() {
            None => self.eligible_excluding(&state.input, refuted, agents)?,
            Some(holder) => {
                let others = refuted.iter().filter(|name| ***name != *holder);
                self.eligible_excluding(&state.input, &others.cloned().collect::<Vec<_>>(), agents)?
            }
        };
        self.restrict_remote(state, agents, &mut eligible)?;
        Ok(eligible)
    }

    /// Checks eligibility against an explicit list of excluded agents, in any cluster.
    pub(super) fn eligible_excluding(
        &self,
        input: &RoutingInput,
        refuted: &[Box<str>],
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let mut eligible = self.eligible_for_text(input, refuted, agents)?;
        if input.files.is_empty() {
            return Ok(eligible);
        }
        for (is_eligible, agent) in eligible.iter_mut().zip(agents) {
            let responder = self.usable_successor(input, agent)?.unwrap_or(agent);
            *is_eligible &= responder.card.unaccepted(&input.files).is_none();
        }
        Ok(eligible)
    }

    /// Like [`Self::eligible_excluding`], regardless of the request's files.
    pub(super) fn eligible_for_text(
        &self,
        input: &RoutingInput,
        refuted: &[Box<str>],
        agents: &[&Arc<Agent>],
    ) -> Result<Vec<bool>, Failure> {
        let mut eligible = self.permitted(input, agents)?;
        let is_refuted = |agent: &Agent| refuted.iter().any(|name| **name == *agent.name);
        for (is_eligible, agent) in eligible.iter_mut().zip(agents) {
            *is_eligible = *is_eligible
                && !is_refuted(agent)
                && input.without.as_ref() != Some(&agent.name)
                && match self.usable_successor(input, agent)? {
                    Some(replacement) => !is_refuted(replacement),
                    None => input.is_lookup || agent.status() != Status::Failed,
                };
        }
        Ok(eligible)
    }

    /// Returns a deprecated agent's successor, if it is usable. Otherwise the agent itself answers.
    pub(super) fn usable_successor<'a>(
        &self,
        input: &'a RoutingInput,
        agent: &Agent,
    ) -> Result<Option<&'a Arc<Agent>>, Failure> {
        let Some(replacement) = successor(&input.directory, agent) else {
            return Ok(None);
        };
        let usable = self.usable(input, &[replacement])?;
        Ok(usable.contains(&true).then_some(replacement))
    }

    /// Explains why a deprecated agent answers itself. A hidden successor is reported as missing.
    pub(super) fn no_successor_reason(
        &self,
        input: &RoutingInput,
        agent: &Agent,
    ) -> Result<String, Failure> {
        let chain: Vec<&Arc<Agent>> = succession(&input.directory, agent).collect();
        let requests = chain.iter().map(|one| Resource::Agent(one));
        let requests: Vec<PolicyRequest<'_>> = requests
            .map(|one| PolicyRequest::new(Action::List, one))
            .collect();
        let answers = judge(&*self.parts.policy, &input.principal, &requests)?;
        let last = chain.last().filter(|_| answers.iter().all(|a| a.allowed));
        let names_none = |old: &Deprecation| old.successor.is_none();
        let why = match last {
            None if agent.card.deprecated().is_some_and(names_none) => {
                "names no successor".to_owned()
            }
            Some(last) if last.card.deprecated().is_some() && chain.len() == CHAIN_MAX => {
                format!("its chain of successors is circular or longer than {CHAIN_MAX}")
            }
            Some(last) if last.card.deprecated().is_some() => MISSING.to_owned(),
            Some(last) if last.status() == Status::Failed => {
                format!("its successor `{}` {}", last.name, last.outage())
            }
            Some(last) => format!("policies deny you its successor `{}`", last.name),
            None => MISSING.to_owned(),
        };
        Ok(format!("`{}` is deprecated, and {why}", agent.name))
    }
}

/// Evaluates any number of policy requests, in batches.
fn judge(
    policy: &dyn Policy,
    principal: &Principal,
    requests: &[PolicyRequest<'_>],
) -> Result<Vec<PolicyDecision>, Failure> {
    let mut judged = Vec::with_capacity(requests.len());
    for batch in requests.chunks(POLICY_BATCH * NEEDED.len()) {
        let mut answers = policy.judge(principal, batch)?;
        // Pad with denials, so that a missing answer does not shift later ones to other agents.
        answers.resize_with(batch.len(), PolicyDecision::none);
        judged.append(&mut answers);
    }
    Ok(judged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    /// Allows everything but omits the last answer. Records the batch sizes.
    #[derive(Default)]
    struct Short(Mutex<Vec<usize>>);

    impl Policy for Short {
        fn judge(
            &self,
            _: &Principal,
            requests: &[PolicyRequest<'_>],
        ) -> Result<Vec<PolicyDecision>, Failure> {
            self.0.lock().push(requests.len());
            let allowed = PolicyDecision {
                allowed: true,
                ..PolicyDecision::none()
            };
            Ok(vec![allowed; requests.len() - 1])
        }

        fn generation(&self) -> u64 {
            0
        }

        fn digest(&self) -> [u8; 32] {
            [0; 32]
        }
    }

    #[test]
    fn policies_are_evaluated_in_batches_of_a_thousand_agents() {
        let policy = Short::default();
        let principal = Principal::parse("spiffe://mesh.local/users/ada", "mesh.local").unwrap();
        let requests = vec![PolicyRequest::new(Action::Route, Resource::Mesh); 7_500];
        let judged = judge(&policy, &principal, &requests).unwrap();
        assert_eq!(*policy.0.lock(), [3_000, 3_000, 1_500]);
        let denied = judged.iter().enumerate().filter(|(_, one)| !one.allowed);
        let denied: Vec<usize> = denied.map(|(at, _)| at).collect();
        assert_eq!(denied, [2_999, 5_999, 7_499]);
    }
}
