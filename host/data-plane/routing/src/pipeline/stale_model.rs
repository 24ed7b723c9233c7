//! Handles routing while the model is stale: after a card changed, and before retraining ends.
//!
//! The classifier scores only the agents that it was trained on, so it would send a new agent's
//! queries to the nearest old agent. The search indexes a card immediately. If the search prefers a
//! card that the model lacks, the query is routed without the classifier, as it is after startup.

use super::explain::empty_evidence;
use super::{Routing, RoutingState, router_failed};
use kgents_engine::deciders::router::{Classified, Evidence, Found, Step};
use kgents_types::Failure;

impl Routing {
    /// Like [`Routing::classifier`], but drops the result if the search prefers an untrained card.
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
            let is_new = known.is_some_and(|(agent, model)| {
                let mut copies = state.input.directory.copies(agent).iter();
                !copies.any(|copy| model.knows(copy))
            });
            is_new && best != Some(&name)
        });
        Ok(Some((!is_contested).then_some(classified)))
    }

    /// The agent that the router prefers from the search alone.
    fn search_choice(&self, state: &RoutingState, found: Found) -> Result<Option<String>, Failure> {
        let mut question = self.question(state);
        question.accept = self
            .parts
            .router
            .new_card_threshold()
            .map_err(router_failed)?;
        let evidence = Evidence {
            search: Some(found),
            ..empty_evidence()
        };
        Ok(match self.step(&question, &evidence, &state.context)? {
            Step::Decided(decision) => decision.agent,
            Step::Need(_) => None,
        })
    }
}
