//! Offers the router the equivalents of its choice, if something is known against that choice.
//!
//! This follows the decision, so the route cache and the history do not depend on failures and
//! pheromones, which change by the second.

use super::candidates::{is_same_responder, retain_eligible};
use super::{Routed, Routing, RoutingState, router_failed};
use kgents_directory::{Agent, Via};
use kgents_engine::deciders::router::{Alternative, Contender, Ejection, Method};
use kgents_ports::steering::{Standing, Steering};
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::Failure;
use std::collections::HashSet;
use std::sync::Arc;

/// Bounds the work of a request for an agent with many copies.
const CONTENDERS_MAX: usize = 64;

/// Whether the result of routing will be called.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A call, which uses up a trial call that is due.
    Call,
    /// A query for the route.
    Query,
}

/// An agent, and the confidence that it can do the job.
type Scored<'a> = (&'a Arc<Agent>, f32);

impl Routing {
    /// Lets ejections and pheromones choose among equivalent agents.
    #[must_use]
    pub fn with_steering(self, steering: Arc<Steering>) -> Self {
        Self { steering, ..self }
    }

    /// Returns the steered result; `None` if `routed` stands as it is.
    pub(super) fn steer(
        &self,
        state: &RoutingState,
        routed: &Routed,
        purpose: Purpose,
    ) -> Result<Option<Routed>, Failure> {
        let Some(chosen) = &routed.agent else {
            return Ok(None);
        };
        let standing_of =
            |agent: &Agent| self.steering.standing(&agent.name, &state.input.principal);
        let first = standing_of(chosen);
        if first == Standing::default() || is_pinned(state, routed, chosen) {
            return Ok(None);
        }
        let mut agents = vec![(chosen, routed.decision.confidence)];
        agents.extend(self.equivalents(state, routed, chosen, &first)?);
        let mut standings: Vec<_> = agents.iter().map(|(agent, _)| standing_of(agent)).collect();
        loop {
            let contenders: Vec<_> = agents.iter().zip(&standings).map(contender).collect();
            let steered = self.parts.router.steer(&contenders, state.input.accept);
            let Some(steered) = steered.map_err(router_failed)? else {
                return Ok(None);
            };
            let index = steered.index as usize;
            let Some((winner, standing)) = agents.get(index).zip(standings.get_mut(index)) else {
                return Err(super::undecided());
            };
            let trial = standing.trial.take().filter(|_| purpose == Purpose::Call);
            if trial.is_none_or(|trial| self.steering.begin_trial(&trial)) {
                return self
                    .redirected(state, routed, *winner, &steered.why)
                    .map(Some);
            }
        }
    }

    /// Returns the eligible alternatives, and the copies of them and of `chosen`; local ones first.
    fn equivalents<'a>(
        &self,
        state: &'a RoutingState,
        routed: &Routed,
        chosen: &Arc<Agent>,
        standing: &Standing,
    ) -> Result<Vec<Scored<'a>>, Failure> {
        let input = &state.input;
        let decision = &routed.decision;
        // Other clusters refuse anonymous callers. With a penalty of zero, they only stand in.
        let may_be_remote = input.principal.is_identified()
            && (self.locality.penalty > 0.0 || standing.is_ejected || chosen.is_remote());
        let scored = decision
            .alternatives
            .iter()
            .map(|one| (&one.agent, one.confidence));
        let mut all = Vec::new();
        let mut seen = HashSet::from([chosen.name.as_str()]);
        for (name, confidence) in std::iter::once((&chosen.name, decision.confidence)).chain(scored)
        {
            let agent = input.directory.agent(name);
            let copies = agent.map_or(&[][..], |agent| input.directory.copies(agent));
            let mut copies: Vec<_> = copies
                .iter()
                .filter(|copy| seen.insert(&copy.name))
                .collect();
            self.order_copies(state, &mut copies, |copy| copy)?;
            all.extend(copies.into_iter().map(|copy| (copy, confidence)));
        }
        all.retain(|(agent, _)| {
            !agent.is_builtin()
                && agent.card.deprecated().is_none()
                && (may_be_remote || !agent.is_remote())
        });
        all.sort_by_key(|(agent, _)| agent.is_remote());
        let agents: Vec<_> = all.iter().map(|(agent, _)| *agent).collect();
        let refuted = state.overrides.of(&input.normalised);
        let mut all = retain_eligible(all, &self.eligible_excluding(input, refuted, &agents)?);
        all.truncate(CONTENDERS_MAX);
        Ok(all)
    }

    /// Returns `routed` with `winner` as its agent, and with the reason for that.
    fn redirected(
        &self,
        state: &RoutingState,
        routed: &Routed,
        (winner, confidence): Scored<'_>,
        why: &str,
    ) -> Result<Routed, Failure> {
        let mut routed = routed.clone();
        let decision = &mut routed.decision;
        decision.reason = format!("{}; {why}", decision.reason);
        let replaced = routed.agent.replace(Arc::clone(winner));
        let replaced = replaced.filter(|replaced| replaced.name != winner.name);
        if let Some(replaced) = &replaced {
            let others = &mut decision.alternatives;
            // The winner may be an unlisted copy. The list must not grow then.
            let count = others.len().max(1);
            others.retain(|other| other.agent != winner.name);
            let first = Alternative {
                agent: replaced.name.clone(),
                cluster: replaced.cluster.to_string(),
                confidence: decision.confidence,
            };
            others.insert(0, first);
            others.truncate(count);
            decision.agent = Some(winner.name.clone());
            decision.cluster = Some(winner.cluster.to_string());
            decision.confidence = confidence;
            routed.is_federated = winner.is_remote();
            let request = PolicyRequest::new(Action::Route, Resource::Agent(winner));
            let mut judged = self
                .parts
                .policy
                .judge(&state.input.principal, &[request])?;
            routed.judgement = judged.pop().unwrap_or_else(PolicyDecision::none);
        }
        if let Some(explanation) = &mut routed.explanation {
            explanation.add_steering(why, replaced.as_ref().map(|agent| agent.name.as_str()));
        }
        Ok(routed)
    }
}

/// Whether a name, a rule or a conversation has chosen the agent. A skill id names all agents with
/// that skill.
fn is_pinned(state: &RoutingState, routed: &Routed, chosen: &Agent) -> bool {
    let input = &state.input;
    let holds = |holder| is_same_responder(&input.directory, holder, &chosen.name);
    input.holder_name().is_some_and(holds)
        || match routed.decision.method {
            Method::Exact => {
                let mut named = state.evidence.exact.iter().flatten();
                !named.all(|one| one.via == Via::Skill.name())
            }
            Method::Rule | Method::Conversation | Method::Fallback => true,
            Method::Cache | Method::Similar | Method::Classifier | Method::Search => false,
        }
}

fn contender(((agent, confidence), standing): (&Scored<'_>, &Standing)) -> Contender {
    Contender {
        agent: agent.name.clone(),
        confidence: *confidence,
        ejection: match (&standing.trial, standing.is_ejected) {
            (Some(_), _) => Ejection::TrialDue,
            (None, true) => Ejection::Ejected,
            (None, false) => Ejection::None,
        },
        has_just_failed: standing.has_just_failed,
        warning: standing.intensities.warning,
        scarcity: standing.intensities.scarcity,
    }
}
