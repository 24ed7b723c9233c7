//! Detects that the best agent for a request is failing its health probes.
//!
//! The others are ranked without it, so that an equivalent agent takes over. But a merely
//! related agent then gets too much confidence, and "no agent does this" would be false, so the
//! response tells the caller.

use super::eligibility::SkippedAgent;
use super::{Routing, RoutingState};
use crate::model::TrainedModel;
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{Decision, Method, Ranked};
use kgents_types::Failure;
use std::sync::Arc;

/// Why a decision without that agent rests on less than it should.
const DEGRADED: &str = "the agent that fits best fails its probes";

impl Routing {
    /// The agent that the model would accept among these routes and that cannot answer, of those
    /// that the caller may be led to.
    pub(super) fn failing(
        &self,
        state: &mut RoutingState,
        learnt: &TrainedModel,
        ranked: &[Ranked],
    ) -> Result<Option<String>, Failure> {
        let owners = learnt.agents(&state.asked.directory);
        let known = ranked
            .iter()
            .filter_map(|one| Some((owners.agent(one.route)?, *one)));
        let is_failing = |agent: &Agent| agent.status() == Status::Failed;
        if !known.clone().any(|(agent, _)| is_failing(agent)) {
            return Ok(None);
        }
        let is_refuted = |agent: &Agent| state.rejections.rejects(&state.asked.normal, &agent.name);
        let known = known.filter(|(agent, _)| !is_refuted(agent) && self.is_on_side(state, agent));
        let (agents, ranked): (Vec<&Arc<Agent>>, Vec<Ranked>) = known.unzip();
        let permitted = self.permitted(&state.asked, &agents)?;
        let ranked = super::candidates::left(ranked, &permitted);
        // That the model fails is told of where it is asked for the decision.
        let judged = learnt.router.judge(&self.vectors(state, learnt), &ranked);
        let best = judged
            .ok()
            .flatten()
            .and_then(|all| all.agents.into_iter().next());
        let best = best.filter(|best| best.is_taught && best.confidence >= state.asked.accept);
        let agent = best.and_then(|best| state.asked.directory.agent(&best.agent));
        let Some(agent) = agent.filter(|agent| is_failing(agent)) else {
            return Ok(None);
        };
        let heir = self.usable_successor(&state.asked, agent)?;
        Ok(heir.is_none().then(|| agent.name.clone()))
    }
}

impl RoutingState {
    /// That agent, where the decision was weighed without it; such a one is degraded.
    pub(super) fn missed(&mut self, decision: &Decision) -> Option<SkippedAgent> {
        let agent = match decision.method {
            Method::Exact | Method::Rule | Method::Cache | Method::Similar => return None,
            Method::Conversation | Method::Classifier | Method::Search | Method::Fallback => {
                self.failing.clone()?
            }
        };
        self.degraded = self.degraded.or(Some(DEGRADED));
        Some(SkippedAgent {
            why: format!("`{agent}` fits best, but fails its probes"),
            agent,
            is_denied: false,
        })
    }
}
