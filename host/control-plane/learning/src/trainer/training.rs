//! One round of the trainer's loop: builds the training set, updates or retrains the model, and
//! activates the result if it is good enough.

mod incremental;

use super::Shared;
use crate::judge::RouterJudge;
use crate::operator_examples::Unknown;
use crate::retrain_policy::{RetrainPolicy, Strategy};
use crate::sentences::Stored;
use crate::sources::{Digest, Sources};
use crate::status::State;
use crate::stored_model::Header;
use crate::training_set::{BuiltTrainingSet, build_training_set, count_routes};
use incremental::Updated;
use kgents_classifier_training::{
    Classifier, Error, Model, ROUTES_MAX, Sentences, Table, TrainingSet,
};
use kgents_directory::Directory;
use kgents_routing::model::TrainedModel;
use kgents_routing::model::load;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Includes the release and the router's replacement, since another may train differently.
fn digest(training_set: &TrainingSet, router: Option<Digest>) -> Digest {
    let mut hash = Sha256::new_with_prefix(env!("CARGO_PKG_VERSION"));
    if let Some(router) = router {
        hash.update(router);
    }
    hash.chain_update(training_set.digest()).finalize().into()
}

fn router_replacement(shared: &Shared) -> Option<Digest> {
    Some(shared.router.replaceable().replacement_digest()?.0)
}

/// The state of the training thread.
pub(super) struct Training<'a> {
    shared: &'a Shared,
    table: Arc<Table>,
    policy: RetrainPolicy,
    /// The warnings that have already been logged.
    warned: HashSet<Unknown>,
    /// The sequence number of the last model.
    number: u64,
    /// The model in use with its training state, which an incremental update continues from.
    current: Option<Arc<Model>>,
    /// Describes the active model while that is a restored one of another training set.
    restored: Option<Header>,
    /// The inputs of this round.
    sources: Sources,
    /// The digest of this round's training set; `None` if some lines have no sentence vector.
    digest: Option<Digest>,
    /// The feedback that the active model was trained on, since its last full training.
    traces: BTreeSet<Digest>,
    /// The router's replacement in the last round. A model is calibrated with the router's scores.
    router: Option<Digest>,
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
            restored: None,
            sources: Sources::default(),
            digest: None,
            traces: BTreeSet::new(),
            router: router_replacement(shared),
        }
    }

    /// Brings the model up to date with the current inputs. Returns false if it was cancelled.
    pub(super) fn learn(&mut self) -> bool {
        let shared = self.shared;
        let (directory, files, feedback) = shared.inputs();
        let rejections = shared.rejections.load_full();
        self.take_over_restored();
        let router = router_replacement(shared);
        if std::mem::replace(&mut self.router, router) != router {
            tracing::debug!("training in full, since the router has changed");
            self.forget();
        }
        let routes = count_routes(&directory);
        if routes > ROUTES_MAX {
            self.too_large(&Error::TooLarge {
                what: "routes",
                found: routes,
                max: ROUTES_MAX,
            });
            return true;
        }
        let BuiltTrainingSet {
            training_set,
            unknown,
        } = match build_training_set(&shared.router, &directory, &files, &feedback, &rejections) {
            Ok(built) => built,
            Err(error) => {
                self.fail(&error.to_string(), error.code());
                return true;
            }
        };
        self.warn_unknown(unknown);
        self.sources = Sources::of(&directory, &files, &feedback);
        self.digest = Some(digest(&training_set, router));
        if training_set.routes.is_empty() {
            self.drop_model();
            return true;
        }
        if let Some(restored) = self.restored.take() {
            if restored.training_set == self.digest {
                self.policy.trained(training_set.clone());
            } else if restored.sources.misfit(&self.sources).is_some() {
                self.policy.reset();
            } else {
                self.restored = Some(restored);
            }
        }
        self.update(&directory, training_set)
    }

    /// Continues from the model that the start has restored, if any.
    fn take_over_restored(&mut self) {
        if let Some(restored) = self.shared.restored.lock().take() {
            self.policy.restored();
            self.traces.clone_from(&restored.sources.feedback);
            self.number = 1;
            self.restored = Some(restored);
        }
    }

    /// Trains on the set, as far as that is needed. Returns false if it was cancelled.
    fn update(&mut self, directory: &Directory, training_set: TrainingSet) -> bool {
        let shared = self.shared;
        let mut strategy = self.policy.strategy(&training_set);
        if strategy == Strategy::Nothing
            && self.has_traces()
            && !self.policy.is_refused(&training_set)
        {
            strategy = Strategy::Train;
        }
        if strategy == Strategy::Nothing && !self.policy.lacks_vectors() {
            self.unchanged(directory, &training_set);
            return true;
        }
        if strategy != Strategy::Nothing {
            shared.status.lock().state = State::Learning;
        }
        let embedder = shared.registry.embedder();
        let sentences = Stored::of(embedder, &shared.is_cancelled);
        if strategy == Strategy::Train
            && shared.trained_model.load().is_none()
            && let Some(sentences) = &sentences
            && sentences.needs_encoding(&training_set, Model::background(&self.table))
        {
            self.train_without_encoder(directory, &training_set);
        }
        let missing = match &sentences {
            Some(sentences) => sentences.prepare(&training_set),
            // A remote encoder that has not responded yet.
            None if embedder.is_configured() => training_set.lines.len(),
            None => 0,
        };
        if self.is_cancelled() {
            return false;
        }
        self.digest = self.digest.filter(|_| missing == 0);
        if strategy == Strategy::Nothing {
            if !self.policy.gains_vectors(&training_set, missing) {
                self.unchanged(directory, &training_set);
                return true;
            }
            strategy = Strategy::Train;
            shared.status.lock().state = State::Learning;
        }
        let sentences = sentences.as_ref().map(|stored| stored as &dyn Sentences);
        let updated = match strategy {
            Strategy::Change => self.change(&training_set, sentences),
            _ => None,
        };
        let is_enough = updated.as_ref().is_some_and(|updated| updated.is_enough);
        let mark_current = || {
            if let Some(Updated { model, .. }) = &updated {
                model.revision.store(directory.revision, Ordering::Relaxed);
            }
        };
        if is_enough {
            mark_current();
        }
        if is_enough && !self.policy.is_due(&training_set) && !self.has_traces() {
            shared.set_state(State::Learnt, None);
        } else if !self.train(directory, training_set, sentences) {
            return false;
        }
        // The update stays active if the full training was rejected.
        mark_current();
        self.policy.missing(missing);
        true
    }

    fn is_cancelled(&self) -> bool {
        self.shared.is_cancelled.load(Ordering::Relaxed)
    }

    /// Whether the active model keeps traces of deleted feedback. It cannot be stored then, and only
    /// a full training removes them.
    fn has_traces(&self) -> bool {
        !self.traces.is_subset(&self.sources.feedback)
    }

    /// Stores a model of this round's inputs.
    fn store(&self, classifier: &Classifier, base: &str) {
        if self.shared.has_only_built_in_cards() {
            return self.shared.clear_stored();
        }
        let mut sources = self.sources.clone();
        sources.feedback.clone_from(&self.traces);
        let header = Header {
            sources,
            training_set: self.digest,
            base: base.to_owned(),
        };
        self.shared.store(header, classifier);
    }

    /// Drops the training state, so that the next round trains in full and replaces the model.
    pub(super) fn forget(&mut self) {
        self.take_over_restored();
        self.policy.reset();
        self.current = None;
        self.restored = None;
    }

    /// Drops the model because there are no routes.
    fn drop_model(&mut self) {
        self.forget();
        self.shared.trained_model.store(None);
        self.shared.clear_stored();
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
            self.store(&trained_model.model, &trained_model.base);
        }
        self.shared.set_state(State::Learnt, None);
    }

    /// Activates an interim model with only the static encoder, so that a slow sentence encoder
    /// does not leave the mesh without a classifier.
    fn train_without_encoder(&mut self, directory: &Directory, training_set: &TrainingSet) {
        let began = Instant::now();
        // The full training that follows reports any error.
        if let Ok(model) = self.train_with(training_set, None) {
            let base = model.report().version.as_str().into();
            self.activate(directory.revision, model, base, began);
        }
    }

    /// Trains in full. Returns false if that was cancelled.
    fn train(
        &mut self,
        directory: &Directory,
        training_set: TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) -> bool {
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
            Err(error @ Error::TooLarge { .. }) => {
                self.too_large(&error);
                return true;
            }
            Err(_) if self.is_cancelled() => return false,
            Err(error) => {
                self.fail(&error.to_string(), error.code());
                self.policy.refused(training_set);
                return true;
            }
        };
        let old = self.shared.trained_model.load_full();
        let worse = old.and_then(|old| {
            let before = &old.model.report;
            let after = model.report();
            self.policy.find_regression(before, after, &training_set)
        });
        if let Some(worse) = worse {
            tracing::warn!("{worse}");
            self.shared.set_state(State::Kept, Some(worse.to_string()));
            self.policy.refused(training_set);
            return true;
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
        true
    }

    fn train_with(
        &self,
        training_set: &TrainingSet,
        sentences: Option<&dyn Sentences>,
    ) -> Result<Model, Error> {
        let judge = RouterJudge::until(&self.shared.router, &self.shared.is_cancelled);
        let table = Arc::clone(&self.table);
        Model::train(training_set.clone(), table, sentences, &judge, self.shared)
    }

    /// Stores the model, and then replaces the active one atomically; `None` if the decider refuses it.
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
                self.fail(&error.to_string(), error.code());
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
        if report.changes == 0 {
            self.traces.clear();
        }
        self.traces.extend(&self.sources.feedback);
        // A start refuses a model that lacks the encoder, such as the interim one.
        if report.encoder.as_deref() == self.shared.registry.embedder().name() {
            self.store(model.classifier(), &base);
        }
        let classifier = Arc::clone(model.classifier());
        self.restored = None;
        self.current = Some(Arc::new(model));
        let trained_model =
            TrainedModel::new(classifier, router, (self.number, revision), base, took);
        let trained_model = Arc::new(trained_model);
        self.shared
            .trained_model
            .store(Some(Arc::clone(&trained_model)));
        Some(trained_model)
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
        self.shared.clear_stored();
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
