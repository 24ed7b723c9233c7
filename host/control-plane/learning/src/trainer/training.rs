//! One round of the trainer's loop: builds the training set, updates or retrains the model, and
//! activates the result if it is good enough.

use super::Shared;
use crate::difference::added;
use crate::judge::{RouterJudge, judged};
use crate::operator_examples::Unknown;
use crate::retrain_policy::{RetrainPolicy, Strategy, preserves_accuracy};
use crate::sentences::Stored;
use crate::status::State;
use crate::training_set::{BuiltTrainingSet, build_training_set};
use kgents_classifier_training::{Error, Model, ROUTES_MAX, Sentences, Table, TrainingSet};
use kgents_directory::Directory;
use kgents_engine::LoadModelError;
use kgents_routing::model::TrainedModel;
use kgents_routing::model::load;
use std::collections::HashSet;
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

/// The state of the training thread.
pub(super) struct Training<'a> {
    shared: &'a Shared,
    table: Arc<Table>,
    policy: RetrainPolicy,
    /// The warnings that have already been logged.
    warned: HashSet<Unknown>,
    number: u64,
    /// The model in use with its training state, which an incremental update continues from.
    current: Option<Arc<Model>>,
}

/// The result of an incremental update.
struct Updated {
    model: Arc<TrainedModel>,
    /// Whether it routes the changed examples well, so that no full training is needed.
    is_enough: bool,
}

impl<'a> Training<'a> {
    pub(super) fn new(shared: &'a Shared, table: Arc<Table>) -> Self {
        Self {
            shared,
            table,
            policy: RetrainPolicy::default(),
            warned: HashSet::new(),
            number: 0,
            current: None,
        }
    }

    /// Brings the model up to date with the current inputs.
    pub(super) fn learn(&mut self) {
        let shared = self.shared;
        let (directory, files, feedback) = shared.inputs();
        let rejections = shared.rejections.load_full();
        let routes: usize = directory
            .agents()
            .map(|agent| agent.card.skills.len())
            .sum();
        if routes > ROUTES_MAX {
            self.too_large(&Error::TooLarge {
                what: "routes",
                found: routes,
                max: ROUTES_MAX,
            });
            return;
        }
        let BuiltTrainingSet {
            training_set,
            unknown,
        } = build_training_set(&directory, &files, &feedback, &rejections);
        self.warn_unknown(unknown);
        if training_set.routes.is_empty() {
            return self.drop_model();
        }
        let mut strategy = self.policy.strategy(&training_set);
        if strategy == Strategy::Nothing && !self.policy.lacks_vectors() {
            return self.unchanged(&directory, &training_set);
        }
        let embedder = shared.registry.embedder();
        let sentences = Stored::of(embedder, shared.debouncer.stopped());
        if strategy == Strategy::Train
            && shared.trained_model.load().is_none()
            && let Some(sentences) = &sentences
            && sentences.needs_encoding(&training_set, Model::background(&self.table))
        {
            self.train_without_encoder(&directory, &training_set);
        }
        let missing = match &sentences {
            Some(sentences) => sentences.prepare(&training_set),
            // A remote encoder that has not responded yet.
            None if embedder.is_configured() => training_set.lines.len(),
            None => 0,
        };
        if strategy == Strategy::Nothing {
            if !self.policy.gains_vectors(&training_set, missing) {
                return self.unchanged(&directory, &training_set);
            }
            strategy = Strategy::Train;
        }
        shared.status.lock().state = State::Learning;
        self.policy.missing(missing);
        let sentences = sentences.as_ref().map(|stored| stored as &dyn Sentences);
        let updated = match strategy {
            Strategy::Change => self.change(&training_set, sentences),
            _ => None,
        };
        let mark_current = |model: &TrainedModel| {
            model.revision.store(directory.revision, Ordering::Relaxed);
        };
        if let Some(Updated {
            model,
            is_enough: true,
        }) = &updated
        {
            mark_current(model);
            if !self.policy.is_due(&training_set) {
                shared.set_state(State::Learnt, None);
                return;
            }
        }
        self.train(&directory, training_set, sentences);
        // The update stays active if the full training was rejected.
        if let Some(updated) = &updated {
            mark_current(&updated.model);
        }
    }

    /// Drops the training state, so that the next round trains in full and replaces the model.
    pub(super) fn forget(&mut self) {
        self.policy.reset();
        self.current = None;
    }

    /// Drops the model because there are no routes.
    fn drop_model(&mut self) {
        self.forget();
        self.shared.trained_model.store(None);
        self.shared.set_state(State::Waiting, None);
    }

    /// Marks the active model as current, if it was trained on this set.
    fn unchanged(&self, directory: &Directory, training_set: &TrainingSet) {
        if !self.policy.is_active(training_set) {
            return;
        }
        if let Some(trained_model) = self.shared.trained_model.load_full() {
            trained_model
                .revision
                .store(directory.revision, Ordering::Relaxed);
        }
        self.shared.set_state(State::Learnt, None);
    }

    /// Updates the model incrementally; `None` if that fails or loses accuracy. The new model
    /// keeps the old one's revision, so routing does not yet rely on it for the changed cards.
    fn change(
        &mut self,
        training_set: &TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) -> Option<Updated> {
        let old = self.shared.trained_model.load_full()?;
        let current = self.current.clone()?;
        let began = Instant::now();
        let judge = RouterJudge::until(&self.shared.router, self.shared.debouncer.stopped());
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

    /// Activates an interim model with only the static encoder, so that a slow sentence encoder
    /// does not leave the mesh without a classifier.
    fn train_without_encoder(&mut self, directory: &Directory, training_set: &TrainingSet) {
        let began = Instant::now();
        self.shared.status.lock().state = State::Learning;
        // The full training that follows reports any error.
        if let Ok(model) = self.train_with(training_set, None) {
            let base = model.report().version.as_str().into();
            self.activate(directory.revision, model, base, began);
        }
    }

    fn train(
        &mut self,
        directory: &Directory,
        training_set: TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) {
        let began = Instant::now();
        let model = match self.train_with(&training_set, sentences) {
            // The sentence vectors are unusable; fall back to the static encoder.
            Err(error @ Error::Sentences { .. }) => {
                tracing::warn!(code = error.code(), %error, "training without the sentence encoder");
                self.train_with(&training_set, None)
            }
            trained => trained,
        };
        let model = match model {
            Ok(model) => model,
            Err(error @ Error::TooLarge { .. }) => return self.too_large(&error),
            Err(_) if self.shared.debouncer.stopped().load(Ordering::Relaxed) => return,
            Err(error) => {
                self.fail(&error.to_string(), error.code());
                return self.policy.refused(training_set);
            }
        };
        let old = self.shared.trained_model.load_full();
        let worse = old.and_then(|old| {
            let (before, after) = (&old.model.report, model.report());
            self.policy.find_regression(before, after, &training_set)
        });
        if let Some(worse) = worse {
            tracing::warn!("{worse}");
            self.shared.set_state(State::Kept, Some(worse.to_string()));
            return self.policy.refused(training_set);
        }
        let base = model.report().version.as_str().into();
        if self
            .activate(directory.revision, model, base, began)
            .is_some()
        {
            self.policy.trained(training_set);
            self.shared.set_state(State::Learnt, None);
        } else {
            self.policy.refused(training_set);
        }
    }

    fn train_with(
        &self,
        training_set: &TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) -> Result<Model, Error> {
        let judge = RouterJudge::until(&self.shared.router, self.shared.debouncer.stopped());
        let table = Arc::clone(&self.table);
        Model::train(training_set.clone(), table, sentences, &judge, self.shared)
    }

    /// Replaces the model atomically; `None` if the decider refuses it.
    fn activate(
        &mut self,
        revision: u64,
        model: Model,
        base: Arc<str>,
        began: Instant,
    ) -> Option<Arc<TrainedModel>> {
        let router = match load(&self.shared.router, model.tables()) {
            Ok(router) => router,
            Err(error) => {
                self.not_loaded(&error);
                return None;
            }
        };
        self.number += 1;
        let took = began.elapsed();
        let report = model.report();
        tracing::info!(
            version = report.version,
            routes = report.routes,
            lines = report.lines,
            changes = report.changes,
            took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            "routing model activated"
        );
        let classifier = Arc::clone(model.classifier());
        self.current = Some(Arc::new(model));
        let trained_model =
            TrainedModel::new(classifier, router, (self.number, revision), base, took);
        let trained_model = Arc::new(trained_model);
        self.shared
            .trained_model
            .store(Some(Arc::clone(&trained_model)));
        Some(trained_model)
    }

    fn not_loaded(&self, error: &LoadModelError) {
        self.fail(&error.to_string(), error.code());
    }

    /// Logs a failed training, and records it in the status.
    pub(super) fn fail(&self, problem: &str, code: &str) {
        tracing::error!(code, problem, "training failed; keeping the current model");
        self.shared
            .set_state(State::Failed, Some(problem.to_owned()));
    }

    /// Drops the model because there are too many routes or lines. Warns only once.
    fn too_large(&mut self, error: &Error) {
        if self.shared.status.lock().state != State::TooLarge {
            tracing::warn!(code = error.code(), "{error}");
        }
        self.forget();
        self.shared.trained_model.store(None);
        self.shared
            .set_state(State::TooLarge, Some(error.to_string()));
    }

    /// Warns once about each file that names an unknown agent or skill.
    fn warn_unknown(&mut self, unknown: Vec<Unknown>) {
        for warning in &unknown {
            if !self.warned.contains(warning) {
                tracing::warn!("{warning}");
            }
        }
        self.warned = unknown.iter().cloned().collect();
        self.shared.status.lock().unknown = unknown;
    }
}
