//! A question judged and decided at once: entering the router costs more than most of what
//! it does.

use crate::classify::{Classified, Ranked, Vectors};
use crate::decide;
use crate::model::Model;
use crate::question::{Evidence, Question, Step};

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
    /// Places of the routes that were judged, best first.
    pub routes: Vec<u32>,
    /// What was judged, where more evidence is needed.
    pub classified: Option<Classified>,
}

impl Model {
    /// Decides with this model's judgement as the classifier's evidence. Nothing is judged
    /// where a rung before the classifier decides.
    #[must_use]
    pub fn settle(
        &self,
        question: &Question,
        mut evidence: Evidence,
        vectors: &Vectors,
        among: &Among,
    ) -> Settled {
        evidence.classifier = None;
        let (mut step, mut routes) = (decide(question, &evidence), Vec::new());
        if matches!(step, Step::Need(_)) {
            let classified;
            (classified, routes) = match among {
                Among::Best(limit) => self.judge_best(vectors, *limit),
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
            routes,
            classified: evidence.classifier.flatten().filter(|_| is_open),
        }
    }
}
