//! Trains the classifier for a trial the same way the mesh does.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use kgents_classifier_training::{Model, Sentences, Table, TrainingSet};
use kgents_engine::Router;
use kgents_learning::judge::RouterJudge;
use kgents_learning::negative_feedback::rejections;
use kgents_learning::retrain_policy::{is_small, preserves_accuracy};
use kgents_learning::sentences::Stored;
use kgents_learning::training_set::{build_from_data_set, build_training_set};
use kgents_routing::model::load;
use kgents_routing::model::{Overrides, TrainedModel};

use super::TrainingInput;
use crate::error::Error;
use crate::fleet::Fleet;
use crate::lines::Labelled;
use crate::progress::{ProgressSink, Step};

/// Never set: a trial's training is interrupted only by ending the process.
static STOPPED: AtomicBool = AtomicBool::new(false);

/// Trains as the mesh's trainer does, then calibrates.
pub(crate) fn learn(
    fleet: &Fleet,
    input: &TrainingInput,
    overrides: &Overrides,
    router: &Router,
    calibrate: &[Labelled],
    progress: &dyn ProgressSink,
) -> Result<(Model, TrainedModel), Error> {
    let began = Instant::now();
    let built = if input.is_set {
        build_from_data_set(
            router,
            fleet.directory(),
            &input.files,
            &input.feedback,
            overrides,
        )
    } else {
        build_training_set(
            router,
            fleet.directory(),
            &input.files,
            &input.feedback,
            overrides,
        )
    };
    let training_set = built?.training_set;
    let sentences = Stored::of(fleet.embedder(), &STOPPED);
    if let Some(sentences) = &sentences {
        sentences.prepare(&training_set);
    }
    let sentences = sentences.as_ref().map(|stored| stored as &dyn Sentences);
    let judge = RouterJudge::new(router);
    let table = Table::shipped()?;
    let train = |training_set| {
        let table = Arc::clone(&table);
        Model::train(training_set, table, sentences, &judge, &Training(progress))
    };
    let changed = match before_feedback(router, fleet, input, &training_set)? {
        Some(before) => Some(train(before)?.change(training_set.clone(), sentences, &judge)?),
        None => None,
    };
    let mut model = match changed.filter(|model| preserves_accuracy(model.report())) {
        Some(model) => model,
        None => train(training_set)?,
    };
    if !calibrate.is_empty() {
        progress.at(Step::Calibrating, 0, 1);
        let place = |name: &String| {
            let mut routes = model.tables().routes.iter();
            let place = routes.position(|route| route.agent == *name)?;
            u32::try_from(place).ok()
        };
        let lines: Vec<(String, Option<u32>)> = calibrate
            .iter()
            .map(|line| (line.query.clone(), line.route.as_ref().and_then(place)))
            .collect();
        model = model.calibrate(&lines, sentences, &judge)?;
    }
    let router = load(router, model.tables())?;
    let revision = fleet.directory().revision;
    let trained = TrainedModel::first(
        Arc::clone(model.classifier()),
        router,
        revision,
        began.elapsed(),
    );
    Ok((model, trained))
}

/// Returns the training set before the recent feedback, if a mesh would have applied that feedback
/// incrementally.
fn before_feedback(
    router: &Router,
    fleet: &Fleet,
    input: &TrainingInput,
    training_set: &TrainingSet,
) -> Result<Option<TrainingSet>, Error> {
    if !input.is_recent || input.feedback.is_empty() {
        return Ok(None);
    }
    let overrides = rejections(router, fleet.directory(), &input.files, &[])?;
    let before = build_training_set(router, fleet.directory(), &input.files, &[], &overrides)?;
    let before = before.training_set;
    Ok(is_small(&before, training_set).then_some(before))
}

struct Training<'a>(&'a dyn ProgressSink);

impl kgents_classifier_training::Progress for Training<'_> {
    fn at(&self, done: usize, of: usize) {
        self.0.at(Step::Training, done, of);
    }
}
