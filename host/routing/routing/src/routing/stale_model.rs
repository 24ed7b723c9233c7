//! Routing between a change of cards and the end of the training that follows it.
//!
//! The classifier is confident among the agents that it knows, so it would give a new agent's
//! queries to the nearest old one. The search knows a card at once. If the search prefers a card
//! that the model lacks, the query is routed without the classifier, as it is after a start.

use super::explain::empty_evidence;
use super::{Routing, RoutingState};
use kgents_engine::deciders::router::{Classified, Evidence, Found, Step};
use kgents_types::Failure;

/// The search must find the new card more likely right than wrong. Below that, registering an
/// agent would disturb the queries of the others. A copy of another card gets exactly this much.
const CONFIDENCE_MIN: f32 = 0.5;

impl Routing {
    /// As [`Routing::classifier`], but drops the result if the search prefers a card that is not trained.
    pub(super) fn current_classifier(
        &self,
        state: &mut RoutingState,
    ) -> Result<Option<Option<Classified>>, Failure> {
        let classified = match self.classifier(state)? {
            Some(Some(classified)) if state.input.is_model_stale => classified,
            other => return Ok(other),
        };
        let Some(found) = self.search(state)? else {
            return Ok(None);
        };
        let best = classified.agents.first().map(|best| &best.agent);
        let is_contested = self.search_choice(state, found)?.is_some_and(|name| {
            let known = state
                .input
                .directory
                .agent(&name)
                .zip(state.trained.as_ref());
            let is_new = known.is_some_and(|(agent, model)| !model.covers(agent.revision));
            is_new && best != Some(&name)
        });
        Ok(Some((!is_contested).then_some(classified)))
    }

    /// The agent that the router prefers from the search alone.
    fn search_choice(&self, state: &RoutingState, found: Found) -> Result<Option<String>, Failure> {
        let mut question = self.question(state);
        question.accept = CONFIDENCE_MIN.next_up();
        let evidence = Evidence {
            search: Some(found),
            ..empty_evidence()
        };
        Ok(match self.step(&question, &evidence)? {
            Step::Decided(decision) => decision.agent,
            Step::Need(_) => None,
        })
    }
}
