//! Classifies and decides in one call, because entering the component costs more than most of
//! its work.

use crate::classify::Classified;
use crate::decide;
use crate::model::Model;
use crate::question::{Evidence, Question, Step};
use crate::rank::{Ranked, Vectors};
use std::cell::LazyCell;

/// The routes to score.
#[derive(Debug, Clone, PartialEq)]
pub enum Among {
    /// The top `n` of [`Model::rank`].
    Best(u32),
    /// These routes, as if there were no others.
    These(Vec<Ranked>),
}

/// The result of [`Model::settle`].
#[derive(Debug, Clone, PartialEq)]
pub struct Settled {
    /// The decision, or the stage whose evidence is needed.
    pub step: Step,
    /// The probability computed for the `similar` evidence, if there was any.
    pub share: Option<f32>,
    /// Indexes of the scored routes, best first.
    pub routes: Vec<u32>,
    /// The classifier's result, if more evidence is needed.
    pub classified: Option<Classified>,
}

impl Model {
    /// Fills in the `similar` probability and the classifier evidence from this model, and decides.
    /// Skips scoring if a stage before the classifier decides.
    #[must_use]
    pub fn settle(
        &self,
        question: &Question,
        mut evidence: Evidence,
        vectors: &Vectors,
        among: &Among,
    ) -> Settled {
        let ranking = LazyCell::new(|| match among {
            Among::Best(limit) => self.ranking(vectors, *limit),
            Among::These(_) => self.ranking(vectors, 0),
        });
        let share = evidence.similar.iter_mut().flatten().next().map(|similar| {
            let agent = (&*similar.agent, &*similar.cluster);
            similar.probability = self.share_in(ranking.as_ref(), agent);
            similar.probability
        });
        evidence.classifier = None;
        let mut step = decide(question, &evidence);
        let mut routes = Vec::new();
        if matches!(step, Step::Need(_)) {
            let classified;
            (classified, routes) = match among {
                Among::Best(limit) => ranking.as_ref().map_or_else(Default::default, |ranking| {
                    let best = ranking.best(*limit);
                    let routes = best.iter().map(|(route, _)| *route).collect();
                    (self.judged(&ranking.question, best), routes)
                }),
                Among::These(these) => {
                    let routes = these.iter().map(|ranked| ranked.route);
                    (self.judge(vectors, these), routes.collect())
                }
            };
            evidence.classifier = Some(classified);
            step = decide(question, &evidence);
        }
        let is_open = matches!(step, Step::Need(_));
        Settled {
            step,
            share,
            routes,
            classified: evidence.classifier.flatten().filter(|_| is_open),
        }
    }
}
