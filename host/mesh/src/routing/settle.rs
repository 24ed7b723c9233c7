//! The short way of a new question: the model weighs and the router decides in one call, as
//! entering it costs more than most of what it does. It ends where the rungs one by one would.

use super::candidates::RANKED;
use super::{Climb, Routing};
use crate::learning::Learnt;
use kgents_engine::Origin;
use kgents_engine::deciders::router::{Among, Question, Rung, Settled, Step};
use kgents_gateway::call::Failure;

impl Routing {
    /// Gathers the rung *similar*, and decides by what the model makes of the question, or
    /// tells what else is needed; the judgement is evidence then. None where the router has
    /// to be asked the long way.
    pub(super) fn settled(
        &self,
        question: &Question,
        climb: &mut Climb,
    ) -> Result<Option<Step>, Failure> {
        let is_here = self.parts.router.origin() != Origin::Remote;
        let learnt = climb.learnt.clone().filter(|_| is_here);
        let is_by_words = |learnt: &Learnt| learnt.model.tables().sentences.is_none();
        let is_by_words = learnt.as_deref().is_some_and(is_by_words);
        let mut before = None;
        if climb.evidence.similar.is_none() {
            if is_by_words && climb.evidence.conversation == Some(None) {
                let (similar, decided) = self.nearest(climb)?.unzip();
                (climb.evidence.similar, before) = (Some(similar), decided);
            } else {
                self.gather(Rung::Similar, climb, &mut None)?;
            }
        }
        let has_similar = climb.evidence.similar != Some(None);
        // A paraphrase is not to wait for the sentence encoder, and one that is weighed already
        // not to be weighed again: its agent may go by the name of who has the conversation.
        let may_settle = before.is_some() || !has_similar && (is_by_words || climb.may_block);
        let Some(learnt) = learnt.filter(|_| may_settle) else {
            return Ok(None);
        };
        let Some(settled) = self.settle(question, climb, &learnt)? else {
            if before.is_some() {
                climb.evidence.similar = None;
            }
            return Ok(None);
        };
        // Few questions need that text's alternatives, and these twelve names would take a tenth
        // of the others' time: who does is decided again with them.
        let is_likened = settled.routes.is_empty();
        let before = before.filter(|_| is_likened);
        let alternatives = before.map(|decided| climb.alternatives(&decided));
        if let Some(Some(similar)) = &mut climb.evidence.similar {
            similar.probability = settled.share.unwrap_or_default();
            similar.alternatives = alternatives;
            if is_likened {
                return Ok(None);
            }
        }
        match &settled.step {
            Step::Need(_) => climb.evidence.classifier = Some(settled.classified),
            // As evidence they are weighed as one.
            Step::Decided(decision) if climb.is_divided(decision) => return Ok(None),
            Step::Decided(_) => {}
        }
        Ok(Some(settled.step))
    }

    /// Among the routes that the caller may be led to; none where those of the first are too
    /// few, and where the model fails: that is told of where it is asked by itself.
    fn settle(
        &self,
        question: &Question,
        climb: &mut Climb,
        learnt: &Learnt,
    ) -> Result<Option<Settled>, Failure> {
        let vectors = self.vectors(climb, learnt);
        let model = &learnt.router;
        let settle = |among| model.settle(question, &climb.evidence, &vectors, &among);
        // Mostly the caller may be led to all of the best, and asking afterwards is sooner.
        if !self.hides(&climb.asked)
            && let Ok(settled) = settle(Among::Best(RANKED))
            && self.may_all(climb, learnt, &settled.routes)?
        {
            return Ok(Some(settled));
        }
        let Ok(ranked) = model.rank(&vectors, RANKED) else {
            return Ok(None);
        };
        let ranked = self.among(climb, learnt, ranked, RANKED)?;
        Ok(ranked.and_then(|ranked| settle(Among::These(ranked)).ok()))
    }
}
