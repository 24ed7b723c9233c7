//! Detects that the best agent for a request is failing its health probes.
//!
//! The other agents are ranked without it, so that an equivalent one takes over. But then an agent
//! that is only related scores too high, and "no agent does this" would be false. So the response
//! is marked as degraded.

use super::eligibility::SkippedAgent;
use super::explain::empty_evidence;
use super::{Routing, RoutingState};
use crate::model::TrainedModel;
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{Decision, Evidence, Method, Ranked, Step};
use kgents_types::Failure;
use std::sync::Arc;

/// The `degraded` note of a decision made without that agent.
const DEGRADED: &str = "the agent that fits best fails its probes";
const PAUSED: &str = "the agent that fits best is paused";

impl Routing {
    /// Returns the permitted agent that the classifier would accept, if it is failing its probes and
    /// has no usable successor.
    pub(super) fn failing(
        &self,
        state: &mut RoutingState,
        trained: &TrainedModel,
        ranked: &[Ranked],
    ) -> Result<Option<String>, Failure> {
        let owners = trained.agents(&state.input.directory);
        let known = ranked
            .iter()
            .filter_map(|one| Some((owners.agent(one.route)?, *one)));
        let is_failing = |agent: &Agent| agent.status() == Status::Failed;
        if !known.clone().any(|(agent, _)| is_failing(agent)) {
            return Ok(None);
        }
        let is_refuted = |agent: &Agent| {
            state
                .overrides
                .rejects(&state.input.normalised, &agent.name)
        };
        let known = known.filter(|(agent, _)| !is_refuted(agent));
        let (agents, ranked): (Vec<&Arc<Agent>>, Vec<Ranked>) = known.unzip();
        let permitted = self.permitted(&state.input, &agents)?;
        let ranked = super::candidates::retain_eligible(ranked, &permitted);
        // The classifier stage reports a model failure.
        let judged = trained.router.judge(&self.vectors(state, trained), &ranked);
        let best = judged
            .ok()
            .flatten()
            .and_then(|all| all.agents.into_iter().next());
        let best = best.filter(|best| best.is_taught && best.confidence >= state.input.accept);
        let agent = best.and_then(|best| state.input.directory.agent(&best.agent));
        let Some(agent) = agent.filter(|agent| is_failing(agent)) else {
            return Ok(None);
        };
        let replacement = self.usable_successor(&state.input, agent)?;
        Ok(replacement.is_none().then(|| agent.name.clone()))
    }

    /// After a miss, notes the failing agent that the search would have accepted. The classifier
    /// accepts no agent without examples.
    pub(super) fn note_failed_hit(&self, state: &mut RoutingState) -> Result<(), Failure> {
        if state.failing.is_some() || state.evidence.search.is_none() {
            return Ok(());
        }
        // The search has computed it.
        let query = self.sentence(state);
        let input = &state.input;
        for (agent, hit) in input.directory.search_failed(&input.text, query.as_ref()) {
            if !self.permitted(input, &[agent])?.contains(&true)
                || state.overrides.rejects(&input.normalised, &agent.name)
            {
                continue;
            }
            let mut evidence = Evidence {
                search: state.evidence.search.clone(),
                ..empty_evidence()
            };
            if let Some(found) = &mut evidence.search {
                found.candidates.push(self.weigh_alone(agent, hit)?);
            }
            let step = self.step(&self.question(state), &evidence, &state.context)?;
            if matches!(step, Step::Decided(best) if best.agent.as_ref() == Some(&agent.name)) {
                state.failing = Some(agent.name.clone());
                break;
            }
        }
        Ok(())
    }
}

impl RoutingState {
    /// Returns the failing agent if the decision was scored without it, and marks that as degraded.
    pub(super) fn skipped_failing(&mut self, decision: &Decision) -> Option<SkippedAgent> {
        let agent = match decision.method {
            Method::Exact | Method::Rule | Method::Cache | Method::Similar => return None,
            Method::Conversation | Method::Classifier | Method::Search | Method::Fallback => {
                self.failing.clone()?
            }
        };
        // An accepted local agent would probably have been preferred to a remote one anyway.
        let is_remote = |name: &str| {
            self.input
                .directory
                .agent(name)
                .is_some_and(|agent| agent.is_remote())
        };
        let chosen = decision.agent.as_deref().filter(|_| !decision.fallback);
        if is_remote(&agent) && chosen.is_some_and(|chosen| !is_remote(chosen)) {
            return None;
        }
        let is_paused = self.input.directory.agent(&agent)?.is_paused();
        self.degraded = self
            .degraded
            .or(Some(if is_paused { PAUSED } else { DEGRADED }));
        Some(SkippedAgent {
            why: format!(
                "`{agent}` fits best, but {}",
                self.input.directory.agent(&agent)?.outage()
            ),
            agent,
            is_denied: false,
        })
    }
}
