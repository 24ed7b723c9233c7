//! The fast path for an uncached request: classifies and decides in one call to the router,
//! because entering the component costs more than most of its work. The result is the same as
//! running the stages one by one.

use super::candidates::RANKED;
use super::{Routing, RoutingState};
use crate::model::TrainedModel;
use crate::route_cache::CacheHit;
use kgents_directory::Readability;
use kgents_engine::Origin;
use kgents_engine::deciders::router::{Among, Question, Rung, Settled, Similar, Step};
use kgents_types::Failure;

impl Routing {
    /// Gathers the `similar` stage, then classifies and decides in one call. If the router needs more
    /// evidence, the classifier's result is kept. Returns `None` if the stages must run one by one.
    pub(super) fn fast_path(
        &self,
        question: &Question,
        state: &mut RoutingState,
    ) -> Result<Option<Step>, Failure> {
        if state.readability() == Readability::Foreign {
            return Ok(None);
        }
        let is_in_process = self.parts.router.origin() != Origin::Remote;
        let trained = state
            .trained
            .clone()
            .filter(|_| is_in_process && !state.input.is_model_stale);
        let is_static_only = |trained: &TrainedModel| trained.model.tables.sentences.is_none();
        let is_static_only = trained.as_deref().is_some_and(is_static_only);
        if state.evidence.similar.is_none() {
            let has_no_conversation = state.evidence.conversation == Some(None);
            if let Some(trained) = trained
                .as_deref()
                .filter(|_| is_static_only && has_no_conversation)
            {
                if let Some((similar, served)) = self.nearest(state)? {
                    return self.fast_path_with_similar(similar, &served, question, state, trained);
                }
                state.evidence.similar = Some(None);
            } else {
                self.gather(Rung::Similar, state, &mut None)?;
            }
        }
        // With `similar` evidence, take the slow path: a paraphrase should not wait for the sentence
        // encoder, nor be scored again, since its agent may have been renamed to the conversation's.
        let may_settle =
            state.evidence.similar == Some(None) && (is_static_only || state.may_block);
        let Some(trained) = trained.filter(|_| may_settle) else {
            return Ok(None);
        };
        let settled = self.settle(question, state, &trained)?;
        Ok(settled.and_then(|settled| state.step_of(settled)))
    }

    /// The fast path with a similar cached text, which is scored in the same call.
    fn fast_path_with_similar(
        &self,
        similar: Similar,
        cached: &CacheHit,
        question: &Question,
        state: &mut RoutingState,
        trained: &TrainedModel,
    ) -> Result<Option<Step>, Failure> {
        state.evidence.similar = Some(Some(similar));
        let Some(settled) = self.settle(question, state, trained)? else {
            state.evidence.similar = None;
            return Ok(None);
        };
        // Passing the cached alternatives would slow every request by a tenth, and few need them.
        // A request that the `similar` stage accepts is decided again with them.
        let is_similar_accepted = settled.routes.is_empty();
        let alternatives = is_similar_accepted.then(|| state.alternatives(cached.decided()));
        if let Some(Some(similar)) = &mut state.evidence.similar {
            similar.probability = settled.share.unwrap_or_default();
            similar.alternatives = alternatives;
        }
        if is_similar_accepted {
            return Ok(None);
        }
        Ok(state.step_of(settled))
    }

    /// Classifies and decides among the eligible routes. Returns `None` if too few of the top routes
    /// are eligible, or the model fails; the slow path then reports the failure.
    fn settle(
        &self,
        question: &Question,
        state: &mut RoutingState,
        trained: &TrainedModel,
    ) -> Result<Option<Settled>, Failure> {
        let vectors = self.vectors(state, trained);
        let model = &trained.router;
        let settle =
            |state: &RoutingState, among| model.settle(question, &state.evidence, &vectors, &among);
        // Usually all top routes are eligible, and checking afterwards is faster.
        if !self.hides(&state.input)
            && let Ok(settled) = settle(state, Among::Best(RANKED))
            && self.are_all_eligible(state, trained, &settled.routes)?
        {
            return Ok(Some(settled));
        }
        let Ok(ranked) = model.rank(&vectors, RANKED) else {
            return Ok(None);
        };
        let ranked = self.among(state, trained, ranked, RANKED)?;
        // The router would decide for the route's own agent, not for the copy that stands in.
        let ranked = ranked.filter(|_| state.stand_ins.is_empty());
        Ok(ranked.and_then(|ranked| settle(state, Among::These(ranked)).ok()))
    }
}

impl RoutingState {
    /// Returns the next step, and stores the classifier's result if more evidence is needed.
    fn step_of(&mut self, settled: Settled) -> Option<Step> {
        match &settled.step {
            Step::Need(_) => self.evidence.classifier = Some(settled.classified),
            // Leave it to the slow path, which merges related agents before deciding.
            Step::Decided(decision) if self.splits_holder(decision) => return None,
            Step::Decided(_) => {}
        }
        Some(settled.step)
    }
}
