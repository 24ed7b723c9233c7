//! Trains the classifier for a trial the same way the mesh does.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use kgents_classifier_training::{Model, Sentences, Table, TrainingSet};
use kgents_engine::Router;
use kgents_learning::learning::judge::RouterJudge;
use kgents_learning::learning::negative_feedback::rejections;
use kgents_learning::learning::retrain_policy::{is_small, keeps};
use kgents_learning::learning::sentences::Stored;
use kgents_learning::learning::training_set::{lessons, lessons_of_set};
use kgents_routing::model::load;
use kgents_routing::model::{Overrides, TrainedModel};

use super::TrainingInput;
use crate::error::Error;
use crate::fleet::Fleet;
use crate::lines::Labelled;
use crate::progress::{Step, Told};

/// Training is never broken off: whoever has enough of it ends the process.
static STOPPED: AtomicBool = AtomicBool::new(false);

/// Trains as the mesh's teacher does, and calibrates.
pub(crate) fn learn(
    fleet: &Fleet,
    said: &TrainingInput,
    refuted: &Overrides,
    router: &Router,
    calibrate: &[Labelled],
    told: &dyn Told,
) -> Result<(Model, TrainedModel), Error> {
    let began = Instant::now();
    let made = if said.is_set {
        lessons_of_set(fleet.directory(), &said.files, &said.feedback, refuted)
    } else {
        lessons(fleet.directory(), &said.files, &said.feedback, refuted)
    };
    let lesson = made.lesson;
    let sentences = Stored::of(fleet.embedder(), &STOPPED);
    if let Some(sentences) = &sentences {
        sentences.prepare(&lesson);
    }
    let sentences = sentences.as_ref().map(|stored| stored as &dyn Sentences);
    let judge = RouterJudge::new(router);
    let table = Table::shipped()?;
    let train = |lesson| {
        let table = Arc::clone(&table);
        Model::train(lesson, table, sentences, &judge, &Training(told))
    };
    let changed = match before_feedback(fleet, said, &lesson) {
        Some(before) => Some(train(before)?.change(lesson.clone(), sentences, &judge)?),
        None => None,
    };
    let mut model = match changed.filter(|model| keeps(model.report())) {
        Some(model) => model,
        None => train(lesson)?,
    };
    if !calibrate.is_empty() {
        told.at(Step::Calibrating, 0, 1);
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
    let learnt = TrainedModel::first(
        Arc::clone(model.classifier()),
        router,
        revision,
        began.elapsed(),
    );
    Ok((model, learnt))
}

/// What a mesh had learnt before it took up feedback as a change; none where it learnt all
/// of it in full.
fn before_feedback(
    fleet: &Fleet,
    said: &TrainingInput,
    lesson: &TrainingSet,
) -> Option<TrainingSet> {
    if !said.is_recent || said.feedback.is_empty() {
        return None;
    }
    let refuted = rejections(fleet.directory(), &said.files, &[]);
    let before = lessons(fleet.directory(), &said.files, &[], &refuted).lesson;
    is_small(&before, lesson).then_some(before)
}

struct Training<'a>(&'a dyn Told);

impl kgents_classifier_training::Progress for Training<'_> {
    fn at(&self, done: usize, of: usize) {
        self.0.at(Step::Training, done, of);
    }
}
