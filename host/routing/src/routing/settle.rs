//! The short way of a new question: the model weighs and the router decides in one call, as
//! entering it costs more than most of what it does. It ends where the rungs one by one would.

use super::candidates::RANKED;
use super::{Climb, Routing};
use crate::decisions::Served;
use crate::model::Learnt;
use kgents_engine::Origin;
use kgents_engine::deciders::router::{Among, Question, Rung, Settled, Similar, Step};
use kgents_types::Failure;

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
        let is_by_words = |learnt: &Learnt| learnt.model.tables.sentences.is_none();
        let is_by_words = learnt.as_deref().is_some_and(is_by_words);
        if climb.evidence.similar.is_none() {
            let is_alone = climb.evidence.conversation == Some(None);
            if let Some(learnt) = learnt.as_deref().filter(|_| is_by_words && is_alone) {
                if let Some(near) = self.nearest(climb)? {
                    return self.settled_beside(near, question, climb, learnt);
                }
                climb.evidence.similar = Some(None);
            } else {
                self.gather(Rung::Similar, climb, &mut None)?;
            }
        }
        // A paraphrase is not to wait for the sentence encoder, and one that is weighed already
        // not to be weighed again: its agent may go by the name of who has the conversation.
        let may_settle = climb.evidence.similar == Some(None) && (is_by_words || climb.may_block);
        let Some(learnt) = learnt.filter(|_| may_settle) else {
            return Ok(None);
        };
        let settled = self.settle(question, climb, &learnt)?;
        Ok(settled.and_then(|settled| climb.step_of(settled)))
    }

    /// The same beside the nearest text that was decided, which is weighed in that call too.
    fn settled_beside(
        &self,
        (similar, before): (Similar, Served),
        question: &Question,
        climb: &mut Climb,
        learnt: &Learnt,
    ) -> Result<Option<Step>, Failure> {
        climb.evidence.similar = Some(Some(similar));
        let Some(settled) = self.settle(question, climb, learnt)? else {
            climb.evidence.similar = None;
            return Ok(None);
        };
        // Few questions need that text's alternatives, and these twelve names would take a tenth
        // of the others' time: who does is decided again with them.
        let is_likened = settled.routes.is_empty();
        let alternatives = is_likened.then(|| climb.alternatives(before.decided()));
        if let Some(Some(similar)) = &mut climb.evidence.similar {
            similar.probability = settled.share.unwrap_or_default();
            similar.alternatives = alternatives;
        }
        if is_likened {
            return Ok(None);
        }
        Ok(climb.step_of(settled))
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
        let settle =
            |climb: &Climb, among| model.settle(question, &climb.evidence, &vectors, &among);
        // Mostly the caller may be led to all of the best, and asking afterwards is sooner.
        if !self.hides(&climb.asked)
            && let Ok(settled) = settle(climb, Among::Best(RANKED))
            && self.may_all(climb, learnt, &settled.routes)?
        {
            return Ok(Some(settled));
        }
        let Ok(ranked) = model.rank(&vectors, RANKED) else {
            return Ok(None);
        };
        let ranked = self.among(climb, learnt, ranked, RANKED)?;
        Ok(ranked.and_then(|ranked| settle(climb, Among::These(ranked)).ok()))
    }
}

impl Climb {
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
