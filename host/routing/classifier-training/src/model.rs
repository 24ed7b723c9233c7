//! A trained model with its training state: full training and calibration.

use std::sync::Arc;

use kgents_classifier::Classifier;
use kgents_classifier::tables::{Tables, Vectors};
use kgents_classifier::{Calibrated, Error, Report, Table, TierReport};
use sha2::{Digest, Sha256};

use crate::calibration::{self, Fitted, Tier};
use crate::cross_validation::{self, Evidence, Kind, Label, Observation, Split};
use crate::encoded_set::{self, EncodedSet};
use crate::learner::{Calibrations, Subset, Weights};
use crate::ports::{Judge, Progress, Sentences};
use crate::similar;
use crate::summary;
use crate::training_accuracy::TrainingAccuracy;
use crate::training_set::TrainingSet;

/// Background lines that the sentence encoder is asked for: 300 gave the same figures as
/// 2,000, and each costs a millisecond.
const BACKGROUND_SENTENCES: usize = 500;

/// What was learnt from a lesson. Immutable: a change makes another.
#[derive(Debug, Clone)]
pub struct Model {
    pub(crate) classifier: Arc<Classifier>,
    pub(crate) material: Arc<EncodedSet>,
    /// In the form in which learning can go on.
    pub(crate) learnt: Weights,
    /// Which of its own lines it leads right.
    pub(crate) fit: TrainingAccuracy,
}

impl Model {
    /// Learns a lesson in full: five folds to calibrate by, then all of it. About six
    /// times what one pass takes; 15,000 lines of 150 routes take some seconds.
    ///
    /// Odd input is no error: without lines, with one route, with texts that are all alike
    /// or empty there is a model, whose probabilities are low. With too few lines to hold
    /// any out (no route with four) they are those of constants fitted beforehand.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::UnknownRoute`] and [`Error::Weight`] for a lesson that
    /// cannot be learnt, [`Error::Sentences`] for vectors of the wrong length, and
    /// [`Error::Judge`] when the router does not judge.
    pub fn train(
        lesson: TrainingSet,
        table: Arc<Table>,
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
        told: &dyn Progress,
    ) -> Result<Model, Error> {
        let material = EncodedSet::new(lesson, &table, sentences, None)?;
        let split = Split::of(&material);
        let parts = split.count + 1;
        let mut evidence = Evidence::default();
        told.at(0, parts);
        for fold in 0..split.count {
            cross_validation::run(&split, fold, &material, &table, judge, &mut evidence)?;
            told.at(fold + 1, parts);
        }
        let choice = Subset::all(&material);
        let learnt = Weights::anew(&table, &material, &choice);
        let (tables, tuned) =
            learnt.tables(&material, &choice, cross_validation::bare_calibrations());
        let mut model = Model {
            classifier: Arc::new(Classifier {
                report: initial_report(&material, version(&material, &table, None)),
                table,
                tuned,
                tables,
            }),
            material: Arc::new(material),
            learnt,
            fit: TrainingAccuracy::default(),
        };
        if split.count > 0 {
            model.see_background(sentences, judge, &mut evidence)?;
            Arc::make_mut(&mut model.classifier).report.calibrated = Calibrated::Folds;
        }
        let similar = similar::bounds(&evidence.pairs);
        let report = &mut Arc::make_mut(&mut model.classifier).report;
        (report.similar_probability_min, report.similar_cosine_min) = similar;
        model.take_in(&evidence);
        Arc::make_mut(&mut model.classifier).report.by_route =
            summary::by_route(&model.material, evidence.best_tier());
        model.fit = TrainingAccuracy::measure(&model.material, &model.classifier, judge, None)?;
        Arc::make_mut(&mut model.classifier).report.fit = model.fit.share();
        told.at(parts, parts);
        Ok(model)
    }

    /// What a training asks the sentence encoder for beside the lines of its lesson.
    pub fn background(table: &Table) -> &[String] {
        let all = table.background();
        all.get(..BACKGROUND_SENTENCES).unwrap_or(all)
    }

    /// This model with its probabilities fitted to labelled lines: each a text and its
    /// place in the lesson's routes, or none for one that nobody here takes. Without any
    /// of the latter the table's background stands in for them.
    ///
    /// # Errors
    /// [`Error::Calibration`] when no line has a route, [`Error::UnknownRoute`] for one
    /// that the lesson does not have, and as [`Model::train`].
    pub fn calibrate(
        &self,
        lines: &[(String, Option<u32>)],
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
    ) -> Result<Model, Error> {
        let routes = self.material.lesson.routes.len();
        for (line, (_, route)) in lines.iter().enumerate() {
            if let Some(route) = route.filter(|route| *route as usize >= routes) {
                return Err(Error::UnknownRoute {
                    line,
                    route,
                    routes,
                });
            }
        }
        if lines.iter().all(|(_, route)| route.is_none()) {
            return Err(Error::Calibration {
                lines: lines.len(),
                missing: "has a route",
            });
        }
        let mut model = self.bare();
        let mut evidence = Evidence::default();
        let asked: Vec<(&str, Label)> = lines
            .iter()
            .map(|(text, route)| {
                let kind = if route.is_some() {
                    Kind::Own
                } else {
                    Kind::Background
                };
                let right = route.map(|route| route as usize);
                let weight = 1.0;
                (
                    text.as_str(),
                    Label {
                        kind,
                        right,
                        weight,
                    },
                )
            })
            .collect();
        model.see(&asked, usize::MAX, sentences, judge, &mut evidence)?;
        if lines.iter().all(|(_, route)| route.is_some()) {
            model.see_background(sentences, judge, &mut evidence)?;
        }
        model.take_in(&evidence);
        Arc::make_mut(&mut model.classifier).report.calibrated = Calibrated::Lines;
        Ok(model)
    }

    /// The text in the model's encoders; `sentence` is what its sentence encoder gave, of
    /// any length but zero. Some microseconds.
    #[must_use]
    pub fn vectors(&self, text: &str, sentence: Option<Vec<f32>>) -> Vectors {
        self.classifier.vectors(text, sentence)
    }

    /// The part of the model that routing needs.
    #[must_use]
    pub fn classifier(&self) -> &Arc<Classifier> {
        &self.classifier
    }

    /// What the router is to load.
    #[must_use]
    pub fn tables(&self) -> &Tables {
        &self.classifier.tables
    }

    /// The lesson learnt, its lines in the order of their routes.
    #[must_use]
    pub fn lesson(&self) -> &TrainingSet {
        &self.material.lesson
    }

    /// How good it is.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.classifier.report
    }

    /// Smallest probability and smallest cosine (of [`Vectors::words`]) at which a
    /// paraphrase may go where its like went; the probability is above 1.0 when never.
    #[must_use]
    pub fn similar(&self) -> (f32, f32) {
        self.classifier.similar()
    }

    /// The same model with calibrations under which the router shows shares.
    fn bare(&self) -> Model {
        let mut model = self.clone();
        model.set_calibrations(cross_validation::bare_calibrations());
        model
    }

    pub(crate) fn set_calibrations(&mut self, calibrations: Calibrations) {
        Arc::make_mut(&mut self.classifier).tables.words_calibration = calibrations.words;
        if let Some(sentences) = &mut Arc::make_mut(&mut self.classifier).tables.sentences {
            sentences.calibration = calibrations.sentences;
        }
    }

    /// Adds what the router makes of the background.
    fn see_background(
        &self,
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
        evidence: &mut Evidence,
    ) -> Result<(), Error> {
        let known = Label {
            kind: Kind::Background,
            right: None,
            weight: 1.0,
        };
        let texts = self.classifier.table.background().iter();
        let asked: Vec<(&str, Label)> = texts.map(|text| (text.as_str(), known)).collect();
        self.see(&asked, BACKGROUND_SENTENCES, sentences, judge, evidence)
    }

    /// Adds what the router makes of texts, at most `spoken_max` of them in the tier of
    /// sentences.
    fn see(
        &self,
        asked: &[(&str, Label)],
        spoken_max: usize,
        encoder: Option<&dyn Sentences>,
        judge: &dyn Judge,
        evidence: &mut Evidence,
    ) -> Result<(), Error> {
        let choice = Subset::all(&self.material);
        let words = asked
            .iter()
            .map(|(text, known)| (self.vectors(text, None), *known));
        let (questions, known): (Vec<Vectors>, Vec<Label>) = words.collect();
        let seen =
            cross_validation::judged(judge, &self.classifier.tables, &questions, &known, &choice)?;
        evidence.words.extend(seen);
        let Some(encoder) = encoder.filter(|_| self.classifier.tables.sentences.is_some()) else {
            return Ok(());
        };
        let (mut questions, mut known) = (Vec::new(), Vec::new());
        let spoken = asked.iter().take(spoken_max);
        encoder.expect(&spoken.clone().map(|(text, _)| *text).collect::<Vec<_>>());
        for (text, of_text) in spoken {
            if let Some(sentence) = encoded_set::encoded(encoder, text)? {
                questions.push(self.vectors(text, Some(sentence)));
                known.push(*of_text);
            }
        }
        let seen =
            cross_validation::judged(judge, &self.classifier.tables, &questions, &known, &choice)?;
        evidence.sentences.extend(seen);
        Ok(())
    }

    /// Fits the calibrations to what was seen, and reports it.
    fn take_in(&mut self, evidence: &Evidence) {
        let material = Arc::clone(&self.material);
        let is_right = |seen: &Observation| {
            let right = seen.right;
            right.is_some_and(|right| material.is_same_agent(right, seen.best))
        };
        let tier = |tier, seen: &[Observation]| -> (Fitted, TierReport) {
            let fitted = calibration::fitted(tier, seen, is_right);
            let report = summary::tier(tier, &fitted, seen, is_right);
            (fitted, report)
        };
        let (words, words_report) = tier(Tier::Words, &evidence.words);
        let (sentences, sentences_report) = tier(Tier::Sentences, &evidence.sentences);
        self.set_calibrations(Calibrations {
            words: words.calibration,
            sentences: sentences.calibration,
        });
        Arc::make_mut(&mut self.classifier).report.words = words_report;
        Arc::make_mut(&mut self.classifier).report.sentences = self
            .classifier
            .tables
            .sentences
            .is_some()
            .then_some(sentences_report);
    }
}

impl Evidence {
    /// What the best tier saw of its own lines.
    fn best_tier(&self) -> &[Observation] {
        match self.sentences.is_empty() {
            true => &self.words,
            false => &self.sentences,
        }
    }
}

/// The report of a training set, before anything is measured.
fn initial_report(material: &EncodedSet, version: String) -> Report {
    let lesson = &material.lesson;
    Report {
        version,
        routes: lesson.routes.len(),
        lines: lesson.lines.len(),
        taught: lesson.routes.iter().filter(|route| route.is_taught).count(),
        encoder: material
            .sentences
            .as_ref()
            .map(|spoken| spoken.encoder.clone()),
        calibrated: Calibrated::Shipped,
        changes: 0,
        fit: None,
        lost: 0.0,
        lost_in_all: 0.0,
        words: TierReport::default(),
        sentences: None,
        by_route: Vec::new(),
        similar_probability_min: similar::NEVER,
        similar_cosine_min: 0.0,
    }
}

/// Digest of all that a model depends on, in 16 hexadecimal digits.
pub(crate) fn version(material: &EncodedSet, table: &Table, changed_from: Option<&str>) -> String {
    let mut hash = Sha256::new();
    hash.update(material.lesson.digest());
    hash.update(table.digest());
    let encoder = material.sentences.as_ref().map(|spoken| &spoken.encoder);
    for text in [encoder.map(String::as_str), changed_from] {
        let text = text.unwrap_or_default();
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    }
    let mut digest = hex::encode(hash.finalize());
    digest.truncate(16);
    digest
}
