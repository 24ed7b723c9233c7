//! The fast path for an uncached request: classifies and decides in one call to the router,
//! because entering the component costs more than most of its work. The result is the same as
//! running the stages one by one.

use super::candidates::RANKED;
use super::{Routing, RoutingState};
use crate::model::TrainedModel;
use crate::route_cache::Served;
use kgents_engine::Origin;
use kgents_engine::deciders::router::{Among, Question, Rung, Settled, Similar, Step};
use kgents_types::Failure;

impl Routing {
    /// Gathers the rung *similar*, and decides by what the model makes of the question, or
    /// tells what else is needed; the judgement is evidence then. None where the router has
    /// to be asked the long way.
    pub(super) fn fast_path(
        &self,
        question: &Question,
        state: &mut RoutingState,
    ) -> Result<Option<Step>, Failure> {
        let is_here = self.parts.router.origin() != Origin::Remote;
        let learnt = state
            .learnt
            .clone()
            .filter(|_| is_here && !state.asked.is_model_stale);
        let is_by_words = |learnt: &TrainedModel| learnt.model.tables.sentences.is_none();
        let is_by_words = learnt.as_deref().is_some_and(is_by_words);
        if state.evidence.similar.is_none() {
            let is_alone = state.evidence.conversation == Some(None);
            if let Some(learnt) = learnt.as_deref().filter(|_| is_by_words && is_alone) {
                if let Some(near) = self.nearest(state)? {
                    return self.fast_path_with_similar(near, question, state, learnt);
                }
                state.evidence.similar = Some(None);
            } else {
                self.gather(Rung::Similar, state, &mut None)?;
            }
        }
        // A paraphrase is not to wait for the sentence encoder, and one that is weighed already
        // not to be weighed again: its agent may go by the name of who has the conversation.
        let may_settle = state.evidence.similar == Some(None) && (is_by_words || state.may_block);
        let Some(learnt) = learnt.filter(|_| may_settle) else {
            return Ok(None);
        };
        let settled = self.settle(question, state, &learnt)?;
        Ok(settled.and_then(|settled| state.step_of(settled)))
    }

    /// The same beside the nearest text that was decided, which is weighed in that call too.
    fn fast_path_with_similar(
        &self,
        (similar, before): (Similar, Served),
        question: &Question,
        state: &mut RoutingState,
        learnt: &TrainedModel,
    ) -> Result<Option<Step>, Failure> {
        state.evidence.similar = Some(Some(similar));
        let Some(settled) = self.settle(question, state, learnt)? else {
            state.evidence.similar = None;
            return Ok(None);
        };
        // Few questions need that text's alternatives, and these twelve names would take a tenth
        // of the others' time: who does is decided again with them.
        let is_likened = settled.routes.is_empty();
        let alternatives = is_likened.then(|| state.alternatives(before.decided()));
        if let Some(Some(similar)) = &mut state.evidence.similar {
            similar.probability = settled.share.unwrap_or_default();
            similar.alternatives = alternatives;
        }
        if is_likened {
            return Ok(None);
        }
        Ok(state.step_of(settled))
    }

    /// Among the routes that the caller may be led to; none where those of the first are too
    /// few, and where the model fails: that is told of where it is asked by itself.
    fn settle(
        &self,
        question: &Question,
        state: &mut RoutingState,
        learnt: &TrainedModel,
    ) -> Result<Option<Settled>, Failure> {
        let vectors = self.vectors(state, learnt);
        let model = &learnt.router;
        let settle =
            |state: &RoutingState, among| model.settle(question, &state.evidence, &vectors, &among);
        // Mostly the caller may be led to all of the best, and asking afterwards is sooner.
        if !self.hides(&state.asked)
            && let Ok(settled) = settle(state, Among::Best(RANKED))
            && self.are_all_eligible(state, learnt, &settled.routes)?
        {
            return Ok(Some(settled));
        }
        let Ok(ranked) = model.rank(&vectors, RANKED) else {
            return Ok(None);
        };
        let ranked = self.among(state, learnt, ranked, RANKED)?;
        Ok(ranked.and_then(|ranked| settle(state, Among::These(ranked)).ok()))
    }
}

impl RoutingState {
    /// What comes after a judgement, which is kept where more is needed.
    fn step_of(&mut self, settled: Settled) -> Option<Step> {
        match &settled.step {
            Step::Need(_) => self.evidence.classifier = Some(settled.classified),
            // As evidence they are weighed as one.
            Step::Decided(decision) if self.is_divided(decision) => return None,
            Step::Decided(_) => {}
        }
        Some(settled.step)
    }
}
