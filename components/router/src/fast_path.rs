//! Classifies and decides in one call, because entering the component costs more than most of
//! its work.

use crate::classify::Classified;
use crate::decide;
use crate::model::Model;
use crate::question::{Evidence, Question, Step};
use crate::rank::{Ranked, Vectors};
use std::cell::LazyCell;

/// Which routes are judged.
#[derive(Debug, Clone, PartialEq)]
pub enum Among {
    /// So many of those that [`Model::rank`] puts first.
    Best(u32),
    /// These alone, as if there were no others.
    These(Vec<Ranked>),
}

/// What came of it.
#[derive(Debug, Clone, PartialEq)]
pub struct Settled {
    /// The decision, or the rung that is needed.
    pub step: Step,
    /// What stood for the probability of a similar text; none without such evidence.
    pub share: Option<f32>,
    /// Places of the routes that were judged, best first.
    pub routes: Vec<u32>,
    /// What was judged, where more evidence is needed.
    pub classified: Option<Classified>,
}

impl Model {
    /// Decides with this model's share for a similar text's agent, and its judgement as the
    /// classifier's evidence. Nothing is judged where a rung before the classifier decides.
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
        let (mut step, mut routes) = (decide(question, &evidence), Vec::new());
        if matches!(step, Step::Need(_)) {
            let classified;
            (classified, routes) = match among {
                Among::Best(limit) => ranking.as_ref().map_or_else(Default::default, |ranking| {
                    let best = ranking.best(*limit);
                    let routes = best.iter().map(|(route, _)| *route).collect();
                    (self.judged(&ranking.question, best), routes)
                }),
                Among::These(these) => {
                    let routes = these.iter().map(|one| one.route);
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
