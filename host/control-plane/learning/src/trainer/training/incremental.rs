//! Updates the active model after a small change, and checks whether that is enough.

use super::Training;
use crate::difference::added;
use crate::judge::{RouterJudge, judged};
use crate::retrain_policy::preserves_accuracy;
use kgents_classifier_training::{Sentences, TrainingSet};
use kgents_routing::model::TrainedModel;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The confidence that an updated model needs for an added line: the default `thresholds.accept`.
const ADDED_CONFIDENCE_MIN: f32 = 0.8;
/// The confidence from which a removed line counts as taken by another agent.
const TAKEN_CONFIDENCE_MIN: f32 = 0.5;
/// Maximum number of changed lines to check, sampled evenly.
const SAMPLE_MAX: usize = 50;
/// One in this many may fail the check, since some lines are descriptions rather than questions.
const ONE_IN: usize = 5;

/// Whether `holds(agent, text)` is true for nearly all of a sample of `lines`.
fn nearly_all(lines: &[(&str, &str)], holds: impl Fn(&str, &str) -> bool) -> bool {
    let every = lines.len().div_ceil(SAMPLE_MAX).max(1);
    let sample = lines.iter().step_by(every);
    let missed = sample.clone().filter(|(agent, text)| !holds(agent, text));
    missed.count() * ONE_IN <= sample.count()
}

/// The result of an incremental update.
pub(super) struct Updated {
    pub model: Arc<TrainedModel>,
    /// Whether it routes the changed examples well, so that no full training is needed.
    pub is_enough: bool,
}

impl Training<'_> {
    /// Updates the model incrementally; `None` if that fails or loses accuracy. The new model
    /// keeps the old one's revision, so routing does not yet rely on it for the changed cards.
    pub(super) fn change(
        &mut self,
        training_set: &TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) -> Option<Updated> {
        let old = self.shared.trained_model.load_full()?;
        let current = self.current.clone()?;
        let began = Instant::now();
        let judge = RouterJudge::until(&self.shared.router, &self.shared.is_cancelled);
        match current.change(training_set.clone(), sentences, &judge) {
            Ok(model) if preserves_accuracy(model.report()) => {
                let report = model.report().clone();
                let base = Arc::clone(&old.base);
                let revision = old.revision.load(Ordering::Relaxed);
                let model = self.activate(revision, model, base, began)?;
                self.policy.changed(training_set.clone(), &report);
                let is_enough = self.is_enough(current.training_set(), training_set, sentences);
                Some(Updated { model, is_enough })
            }
            Ok(model) => {
                let lost = model.report().lost;
                tracing::info!(lost, "incremental update lost accuracy; retraining in full");
                None
            }
            Err(_) if self.is_cancelled() => None,
            Err(error) => {
                let code = error.code();
                tracing::info!(code, %error, "incremental update failed; retraining in full");
                None
            }
        }
    }

    /// Whether the active incremental update makes a full training unnecessary. It does not if added
    /// lines are not confidently routed to their agent. Nor if another agent would take the removed
    /// lines, since that agent was trained to avoid them.
    fn is_enough(
        &self,
        before: &TrainingSet,
        now: &TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) -> bool {
        let Some(trained_model) = self.shared.trained_model.load_full() else {
            return false;
        };
        let tables = &trained_model.model.tables;
        let routed_to = |text: &str, threshold: f32| {
            let sentence = sentences.and_then(|sentences| sentences.encode(text));
            let question = trained_model.model.vectors(text, sentence);
            let judged = judged(&trained_model.router, tables, &question)
                .ok()
                .flatten()?;
            let route = tables.routes.get(judged.route as usize)?;
            (judged.confidence >= threshold).then_some(route.agent.as_str())
        };
        nearly_all(&added(before, now), |agent, text| {
            routed_to(text, ADDED_CONFIDENCE_MIN) == Some(agent)
        }) && nearly_all(&added(now, before), |agent, text| {
            routed_to(text, TAKEN_CONFIDENCE_MIN).is_none_or(|to| to == agent)
        })
    }
}
