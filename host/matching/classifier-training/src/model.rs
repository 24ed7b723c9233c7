//! A trained model with its training state: full training and calibration.

use std::sync::Arc;

use kgents_classifier::Classifier;
use kgents_classifier::tables::{Tables, Vectors};
use kgents_classifier::{Calibrated, Error, Report, Table, TierReport};
use sha2::{Digest, Sha256};

use crate::calibration::{self, FittedCalibration, Tier};
use crate::cross_validation::{self, Kind, Label, Observation, Observations, Split};
use crate::encoded_set::{self, EncodedSet};
use crate::learner::{Calibrations, Subset, Weights};
use crate::ports::{Judge, Progress, Sentences};
use crate::similar;
use crate::summary;
use crate::training_accuracy::TrainingAccuracy;
use crate::training_set::TrainingSet;

/// Background lines to embed with the sentence encoder. Each costs a millisecond, and 300 gave
/// the same metrics as 2,000.
const BACKGROUND_SENTENCES: usize = 500;

/// An immutable trained model. An update returns a new one.
#[derive(Debug, Clone)]
pub struct Model {
    pub(crate) classifier: Arc<Classifier>,
    pub(crate) encoded_set: Arc<EncodedSet>,
    /// The weights with their optimizer state.
    pub(crate) weights: Weights,
    /// Accuracy on the training set.
    pub(crate) fit: TrainingAccuracy,
}

impl Model {
    /// Trains from scratch: five cross-validation folds for calibration, then the full set. Costs
    /// about six training runs; 15,000 lines of 150 routes take a few seconds.
    ///
    /// Degenerate input (no lines, one route, identical or empty texts) gives a model with low
    /// probabilities. If no route has four lines, the built-in calibration is used.
    ///
    /// # Errors
    /// [`Error::TooLarge`], [`Error::UnknownRoute`] and [`Error::Weight`] for an invalid training
    /// set, [`Error::Sentences`] for vectors of the wrong length, and [`Error::Judge`] when the
    /// router fails or the training is cancelled.
    pub fn train(
        training_set: TrainingSet,
        table: Arc<Table>,
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
        progress: &dyn Progress,
    ) -> Result<Model, Error> {
        let encoded_set = EncodedSet::new(training_set, &table, sentences, None)?;
        let split = Split::of(&encoded_set);
        let parts = split.count + 1;
        let mut observations = Observations::default();
        progress.at(0, parts);
        for fold in 0..split.count {
            cross_validation::run(&split, fold, &encoded_set, &table, judge, &mut observations)?;
            progress.at(fold + 1, parts);
        }
        let subset = Subset::all(&encoded_set);
        let weights = Weights::from_scratch(&table, &encoded_set, &subset, judge)?;
        let (tables, tuned) =
            weights.tables(&encoded_set, &subset, cross_validation::bare_calibrations());
        let mut model = Model {
            classifier: Arc::new(Classifier {
                report: initial_report(&encoded_set, version(&encoded_set, &table, None)),
                table,
                tuned,
                tables,
            }),
            encoded_set: Arc::new(encoded_set),
            weights,
            fit: TrainingAccuracy::default(),
        };
        if split.count > 0 {
            model.observe_background(sentences, judge, &mut observations)?;
            Arc::make_mut(&mut model.classifier).report.calibrated = Calibrated::Folds;
        }
        let similar = similar::bounds(&observations.pairs);
        let report = &mut Arc::make_mut(&mut model.classifier).report;
        (report.similar_probability_min, report.similar_cosine_min) = similar;
        model.fit_calibrations(&observations);
        Arc::make_mut(&mut model.classifier).report.by_route =
            summary::by_route(&model.encoded_set, observations.best_tier());
        model.fit = TrainingAccuracy::measure(&model.encoded_set, &model.classifier, judge, None)?;
        Arc::make_mut(&mut model.classifier).report.fit = model.fit.share();
        progress.at(parts, parts);
        Ok(model)
    }

    /// Returns the background texts that training also sends to the sentence encoder.
    pub fn background(table: &Table) -> &[String] {
        let all = table.background();
        all.get(..BACKGROUND_SENTENCES).unwrap_or(all)
    }

    /// Returns this model recalibrated on labelled lines: each a text and its route index, or
    /// `None` for out of scope. Uses the background texts if no line is out of scope.
    ///
    /// # Errors
    /// [`Error::Calibration`] when no line has a route, [`Error::UnknownRoute`] for one
    /// that the training set does not have, and as [`Model::train`].
    pub fn calibrate(
        &self,
        lines: &[(String, Option<u32>)],
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
    ) -> Result<Model, Error> {
        let routes = self.encoded_set.training_set.routes.len();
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
        let mut observations = Observations::default();
        let queries: Vec<(&str, Label)> = lines
            .iter()
            .map(|(text, route)| {
                let kind = if route.is_some() {
                    Kind::InScope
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
        model.observe(&queries, usize::MAX, sentences, judge, &mut observations)?;
        if lines.iter().all(|(_, route)| route.is_some()) {
            model.observe_background(sentences, judge, &mut observations)?;
        }
        model.fit_calibrations(&observations);
        Arc::make_mut(&mut model.classifier).report.calibrated = Calibrated::Lines;
        Ok(model)
    }

    /// Embeds `text` with the static encoders, in microseconds. `sentence` is its sentence
    /// embedding, of any non-zero norm.
    #[must_use]
    pub fn vectors(&self, text: &str, sentence: Option<Vec<f32>>) -> Vectors {
        self.classifier.vectors(text, sentence)
    }

    /// The part of the model that routing needs.
    #[must_use]
    pub fn classifier(&self) -> &Arc<Classifier> {
        &self.classifier
    }

    /// Returns the tables that the router loads.
    #[must_use]
    pub fn tables(&self) -> &Tables {
        &self.classifier.tables
    }

    /// Returns the training set, with its lines sorted by route.
    #[must_use]
    pub fn training_set(&self) -> &TrainingSet {
        &self.encoded_set.training_set
    }

    /// Returns the evaluation metrics.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.classifier.report
    }

    /// Returns the minimum probability and cosine (of [`Vectors::words`]) at which a paraphrase
    /// may reuse a cached route. A probability above 1.0 disables reuse.
    #[must_use]
    pub fn similar(&self) -> (f32, f32) {
        self.classifier.similar()
    }

    /// Returns a copy whose calibrations make the router report raw softmax shares.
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

    /// Scores the background texts and records the observations.
    fn observe_background(
        &self,
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
        observations: &mut Observations,
    ) -> Result<(), Error> {
        let known = Label {
            kind: Kind::Background,
            right: None,
            weight: 1.0,
        };
        let texts = self.classifier.table.background().iter();
        let queries: Vec<(&str, Label)> = texts.map(|text| (text.as_str(), known)).collect();
        self.observe(
            &queries,
            BACKGROUND_SENTENCES,
            sentences,
            judge,
            observations,
        )
    }

    /// Scores texts and records the observations, at most `sentences_max` in the sentence tier.
    fn observe(
        &self,
        queries: &[(&str, Label)],
        sentences_max: usize,
        encoder: Option<&dyn Sentences>,
        judge: &dyn Judge,
        observations: &mut Observations,
    ) -> Result<(), Error> {
        let subset = Subset::all(&self.encoded_set);
        let words = queries
            .iter()
            .map(|(text, known)| (self.vectors(text, None), *known));
        let (questions, known): (Vec<Vectors>, Vec<Label>) = words.collect();
        let seen =
            cross_validation::judged(judge, &self.classifier.tables, &questions, &known, &subset)?;
        observations.words.extend(seen);
        let Some(encoder) = encoder.filter(|_| self.classifier.tables.sentences.is_some()) else {
            return Ok(());
        };
        let mut questions = Vec::new();
        let mut known = Vec::new();
        let embedded = queries.iter().take(sentences_max);
        encoder.expect(&embedded.clone().map(|(text, _)| *text).collect::<Vec<_>>());
        for (text, label) in embedded {
            if let Some(sentence) = encoded_set::encoded(encoder, text)? {
                questions.push(self.vectors(text, Some(sentence)));
                known.push(*label);
            }
        }
        let seen =
            cross_validation::judged(judge, &self.classifier.tables, &questions, &known, &subset)?;
        observations.sentences.extend(seen);
        Ok(())
    }

    /// Fits the calibrations to the observations and updates the report.
    fn fit_calibrations(&mut self, observations: &Observations) {
        let encoded_set = Arc::clone(&self.encoded_set);
        let is_right = |seen: &Observation| {
            let right = seen.right;
            right.is_some_and(|right| encoded_set.is_same_agent(right, seen.best))
        };
        let tier = |tier, seen: &[Observation]| -> (FittedCalibration, TierReport) {
            let fitted = calibration::fitted(tier, seen, is_right);
            let report = summary::tier(tier, &fitted, seen, is_right);
            (fitted, report)
        };
        let (words, words_report) = tier(Tier::Words, &observations.words);
        let of_encoder = if encoded_set.is_multilingual() {
            Tier::Multilingual
        } else {
            Tier::Sentences
        };
        let (sentences, sentences_report) = tier(of_encoder, &observations.sentences);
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

impl Observations {
    /// Returns the observations of the best available tier.
    fn best_tier(&self) -> &[Observation] {
        if self.sentences.is_empty() {
            &self.words
        } else {
            &self.sentences
        }
    }
}

/// Returns a report with the training set's counts and no metrics yet.
fn initial_report(encoded_set: &EncodedSet, version: String) -> Report {
    let training_set = &encoded_set.training_set;
    Report {
        version,
        routes: training_set.routes.len(),
        lines: training_set.lines.len(),
        taught: training_set
            .routes
            .iter()
            .filter(|route| route.is_taught)
            .count(),
        encoder: encoded_set
            .sentences
            .as_ref()
            .map(|embedded| embedded.encoder.clone()),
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

/// Hashes everything that a model depends on into 16 hexadecimal digits.
pub(crate) fn version(
    encoded_set: &EncodedSet,
    table: &Table,
    changed_from: Option<&str>,
) -> String {
    let mut hash = Sha256::new();
    hash.update(encoded_set.training_set.digest());
    hash.update(table.digest());
    let encoder = encoded_set
        .sentences
        .as_ref()
        .map(|embedded| &embedded.encoder);
    for text in [encoder.map(String::as_str), changed_from] {
        let text = text.unwrap_or_default();
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    }
    let mut digest = hex::encode(hash.finalize());
    digest.truncate(16);
    digest
}
