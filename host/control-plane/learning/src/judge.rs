//! Evaluates a model in training with the router decider. The same component scores live
//! requests, so probabilities are calibrated on the scores that routing will see.

use kgents_classifier_training::tables::{Features, RANKED_MAX, Tables, Vectors};
use kgents_classifier_training::{Judge, JudgeError, RouterScores};
use kgents_engine::deciders::router as wit;
use kgents_engine::{Router, RouterModel};
use kgents_routing::model::{load, vectors};
use std::sync::atomic::{AtomicBool, Ordering};

/// Scores validation questions with the router decider.
pub struct RouterJudge<'a> {
    router: &'a Router,
    stop: Option<&'a AtomicBool>,
}

impl<'a> RouterJudge<'a> {
    /// Creates a judge that is never cancelled.
    pub const fn new(router: &'a Router) -> Self {
        Self { router, stop: None }
    }

    /// Creates a judge that fails once `stop` is set, which cancels the training.
    pub const fn until(router: &'a Router, stop: &'a AtomicBool) -> Self {
        Self {
            router,
            stop: Some(stop),
        }
    }

    fn check_not_stopped(&self) -> Result<(), JudgeError> {
        if self.is_cancelled() {
            Err("the training was cancelled".into())
        } else {
            Ok(())
        }
    }
}

impl Judge for RouterJudge<'_> {
    fn judge(
        &self,
        tables: &Tables,
        questions: &[Vectors],
    ) -> Result<Vec<Option<RouterScores>>, JudgeError> {
        self.check_not_stopped()?;
        let model = load(self.router, tables)?;
        questions
            .iter()
            .map(|question| {
                self.check_not_stopped()?;
                Ok(judged(&model, tables, question)?)
            })
            .collect()
    }

    fn is_cancelled(&self) -> bool {
        self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
    }
}

/// Classifies a question as routing would; `None` if the model has no candidate.
pub(super) fn judged(
    model: &RouterModel,
    tables: &Tables,
    question: &Vectors,
) -> Result<Option<RouterScores>, kgents_engine::Error> {
    let question = vectors(question.clone());
    let limit = u32::try_from(RANKED_MAX).unwrap_or(u32::MAX);
    let ranked = model.rank(&question, limit)?;
    let Some(classified) = model.judge(&question, &ranked)? else {
        return Ok(None);
    };
    let Some(best) = classified.agents.first() else {
        return Ok(None);
    };
    // Report the best agent's top-ranked route.
    let is_best_agent = |route: &wit::Ranked| {
        let of = tables.routes.get(route.route as usize);
        of.is_some_and(|of| of.agent == best.agent && of.cluster == best.cluster)
    };
    let others = classified.agents.iter().skip(1);
    let equivalents = others.filter(|other| other.confidence == best.confidence);
    Ok(ranked
        .iter()
        .find(|route| is_best_agent(route))
        .map(|route| RouterScores {
            route: route.route,
            equivalents: equivalents.map(|other| other.agent.clone()).collect(),
            in_scope: classified.in_scope,
            confidence: best.confidence,
            features: features(&classified.features),
        }))
}

const fn features(of: &wit::Features) -> Features {
    Features {
        energy: of.energy,
        words_mean: of.words_mean,
        words_best: of.words_best,
        plain_mean: of.plain_mean,
        plain_best: of.plain_best,
        sentence_mean: of.sentence_mean,
        share: of.share,
    }
}
