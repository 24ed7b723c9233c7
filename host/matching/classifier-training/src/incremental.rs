//! Incremental training after a small change: under a second for one agent among 1,000.
//!
//! Unchanged routes keep their rows and AdaGrad sums, so they move no more than in the last
//! epoch. New and mostly rewritten routes start at the centroid of their lines. Two epochs then
//! run over the changed lines and a replay sample of unchanged ones, to prevent forgetting.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kgents_classifier::Classifier;
use kgents_classifier::{Error, RouteReport};

use crate::encoded_set::EncodedSet;
use crate::learner::{Calibrations, Subset, Weights};
use crate::model::{Model, version};
use crate::ports::{Judge, Sentences};
use crate::random::Random;
use crate::training_accuracy::TrainingAccuracy;
use crate::training_set::TrainingSet;
use crate::tuning::{RATE, Schedule};

/// Passes over the changed and replayed lines.
const EPOCHS: usize = 2;

/// Unchanged lines to replay.
const REPLAY_LINES: usize = 3_000;

/// Unchanged lines to replay for the sentence head. Its embeddings are frozen, so it forgets
/// less, and each line costs six times as much.
const REPLAY_SENTENCE_LINES: usize = 1_000;

/// Weight of a changed line. Below 1.0, because unchanged lines are only sampled.
const CHANGED_WEIGHT: f32 = 0.3;

/// How the routes of the new training set map to those of the previous one.
struct Difference {
    /// Each route's index in the previous training set; `None` if it starts from scratch.
    before: Vec<Option<usize>>,
    /// Whether each route's lines changed.
    is_changed: Vec<bool>,
}

impl Model {
    /// Updates the model for a slightly different training set. Unchanged routes barely move, and
    /// calibration and thresholds are kept. Routes are matched by agent, cluster and skill. Trains
    /// from scratch if the sentence encoder changed or the model has no lines.
    ///
    /// # Errors
    /// As [`Model::train`].
    pub fn change(
        &self,
        training_set: TrainingSet,
        sentences: Option<&dyn Sentences>,
        judge: &dyn Judge,
    ) -> Result<Model, Error> {
        let encoder = self.encoded_set.sentences.as_ref();
        let same_encoder = match (encoder, sentences) {
            (Some(previous), Some(current)) => {
                previous.encoder == current.name() && previous.dimensions == current.dimensions()
            }
            (None, None) => true,
            _ => false,
        };
        if !same_encoder || self.encoded_set.training_set.lines.is_empty() {
            return Model::train(
                training_set,
                Arc::clone(&self.classifier.table),
                sentences,
                judge,
                &(),
            );
        }
        let previous = Some(self.encoded_set.as_ref());
        let encoded_set =
            EncodedSet::new(training_set, &self.classifier.table, sentences, previous)?;
        if encoded_set.sentences.is_none() && encoder.is_some() {
            let training_set = encoded_set.training_set;
            return Model::train(
                training_set,
                Arc::clone(&self.classifier.table),
                sentences,
                judge,
                &(),
            );
        }
        let difference = Difference::between(&self.encoded_set, &encoded_set);
        let subset = Subset::all(&encoded_set);
        let weights = self.retrain(&encoded_set, &subset, &difference, judge)?;
        let calibrations = Calibrations {
            words: self.classifier.tables.words_calibration.clone(),
            sentences: match &self.classifier.tables.sentences {
                Some(sentences) => sentences.calibration.clone(),
                None => crate::calibration::Tier::Sentences.shipped(),
            },
        };
        let (tables, tuned) = weights.tables(&encoded_set, &subset, calibrations);
        let mut report = self.classifier.report.clone();
        report.version = version(
            &encoded_set,
            &self.classifier.table,
            Some(&self.classifier.report.version),
        );
        report.routes = encoded_set.training_set.routes.len();
        report.lines = encoded_set.training_set.lines.len();
        report.taught = tables.routes.iter().filter(|route| route.is_taught).count();
        report.changes += 1;
        report.by_route = difference.reports(&encoded_set, &self.classifier.report.by_route);
        let mut model = Model {
            classifier: Arc::new(Classifier {
                table: Arc::clone(&self.classifier.table),
                tuned,
                tables,
                report,
            }),
            encoded_set: Arc::new(encoded_set),
            weights,
            fit: TrainingAccuracy::default(),
        };
        model.fit = TrainingAccuracy::measure(
            &model.encoded_set,
            &model.classifier,
            judge,
            Some(&self.fit),
        )?;
        Arc::make_mut(&mut model.classifier).report.fit = model.fit.share();
        Arc::make_mut(&mut model.classifier).report.lost = model.fit.lost_since(&self.fit);
        Arc::make_mut(&mut model.classifier).report.lost_in_all = model.fit.lost_in_all();
        Ok(model)
    }

    /// Returns the weights rearranged for the new routes and trained on the changes.
    fn retrain(
        &self,
        encoded_set: &EncodedSet,
        subset: &Subset,
        difference: &Difference,
        judge: &dyn Judge,
    ) -> Result<Weights, Error> {
        let mut weights = self.weights.clone();
        let initial_rows = difference.initial_rows(
            |line| Some(self.classifier.tuned.vector(encoded_set.bags.get(line)?)),
            encoded_set,
        );
        weights.tuning.head = self.weights.tuning.head.rearranged(&initial_rows);
        if let (Some(head), Some(embedded)) = (&self.weights.sentences, &encoded_set.sentences) {
            let vector = |line| embedded.lines.vector(line, embedded.dimensions);
            weights.sentences =
                Some(head.rearranged(&difference.initial_rows(vector, encoded_set)));
        }
        let seed = 1 + self.classifier.report.changes as u64;
        let (lines, changed) = difference.training_lines(encoded_set, seed, REPLAY_LINES);
        if changed == 0 {
            return Ok(weights);
        }
        let weight = |at: usize| {
            let line = encoded_set.training_set.lines.get(at);
            let is_changed = line.is_some_and(|line| difference.is_changed(line.route));
            let factor = if is_changed { CHANGED_WEIGHT } else { 1.0 };
            line.map_or(0.0, |line| line.weight * factor)
        };
        let schedule = Schedule {
            epochs: EPOCHS,
            rows: RATE / 2.0,
            head: RATE,
            seed: 1,
        };
        weights.train_words(encoded_set, subset, &lines, weight, schedule, judge)?;
        let (lines, _) = difference.training_lines(encoded_set, seed, REPLAY_SENTENCE_LINES);
        weights.train_sentence_head(encoded_set, subset, &lines, weight, EPOCHS, judge)?;
        Ok(weights)
    }
}

impl Difference {
    fn between(before: &EncodedSet, after: &EncodedSet) -> Difference {
        let key = |route: &crate::Route| {
            (
                route.agent.clone(),
                route.cluster.clone(),
                route.skill.clone(),
            )
        };
        let mut indices = HashMap::new();
        for (at, route) in before.training_set.routes.iter().enumerate() {
            indices.entry(key(route)).or_insert(at);
        }
        let old = lines_by_route(before);
        let new = lines_by_route(after);
        let mut difference = Difference {
            before: Vec::new(),
            is_changed: Vec::new(),
        };
        for (at, route) in after.training_set.routes.iter().enumerate() {
            // If two routes have the same key, the second counts as new.
            let index = indices.remove(&key(route));
            let lines = index.and_then(|index| old.get(index));
            let now = new.get(at);
            difference.is_changed.push(lines != now);
            let is_rewritten = lines
                .zip(now)
                .is_some_and(|(old, new)| is_mostly_new(old, new));
            difference.before.push(index.filter(|_| !is_rewritten));
        }
        difference
    }

    fn is_changed(&self, route: u32) -> bool {
        self.is_changed.get(route as usize) == Some(&true)
    }

    /// Returns each route's previous index as `Ok`, or for a new route the normalized centroid of
    /// its lines as `Err`.
    fn initial_rows(
        &self,
        vector: impl Fn(usize) -> Option<Vec<f32>>,
        encoded_set: &EncodedSet,
    ) -> Vec<Result<usize, Vec<f32>>> {
        let mut initial_rows: Vec<Result<usize, Vec<f32>>> = Vec::new();
        for index in &self.before {
            initial_rows.push(index.ok_or_else(Vec::new));
        }
        for (at, line) in encoded_set.training_set.lines.iter().enumerate() {
            let Some(Err(sum)) = initial_rows.get_mut(line.route as usize) else {
                continue;
            };
            let Some(vector) = vector(at) else { continue };
            sum.resize(vector.len(), 0.0);
            kgents_classifier::simd::add(sum, line.weight, &vector);
        }
        for initial_row in &mut initial_rows {
            if let Err(sum) = initial_row {
                kgents_classifier::simd::unit(sum);
            }
        }
        initial_rows
    }

    /// Returns the sorted indices of the changed lines and of `replay_count` unchanged ones, and the
    /// number of changed lines.
    fn training_lines(
        &self,
        encoded_set: &EncodedSet,
        seed: u64,
        replay_count: usize,
    ) -> (Vec<usize>, usize) {
        let lines = &encoded_set.training_set.lines;
        let is_changed = |at: &usize| {
            lines
                .get(*at)
                .is_some_and(|line| self.is_changed(line.route))
        };
        let (mut all, mut others): (Vec<usize>, Vec<usize>) =
            (0..lines.len()).partition(is_changed);
        let changed = all.len();
        Random::seeded(seed).shuffle(&mut others);
        all.extend(others.into_iter().take(replay_count));
        all.sort_unstable();
        (all, changed)
    }

    /// Carries over the reports of unchanged routes. A changed or new route gets an empty one.
    fn reports(&self, encoded_set: &EncodedSet, before: &[RouteReport]) -> Vec<RouteReport> {
        let routes = encoded_set.training_set.routes.iter().enumerate();
        let report = |(at, route): (usize, &crate::Route)| {
            let known = self.before.get(at).copied().flatten();
            let known = known.filter(|_| !self.is_changed(at as u32));
            let known = known.and_then(|index| before.get(index)).cloned();
            known.unwrap_or_else(|| RouteReport {
                agent: route.agent.clone(),
                cluster: route.cluster.clone(),
                skill: route.skill.clone(),
                held_out: 0,
                right: 0,
                taken_by: None,
            })
        };
        routes.map(report).collect()
    }
}

/// Groups the lines by route, as (text, weight bits) so that they can be compared exactly.
fn lines_by_route(encoded_set: &EncodedSet) -> Vec<Vec<(&str, u32)>> {
    let mut by_route = vec![Vec::new(); encoded_set.training_set.routes.len()];
    for line in &encoded_set.training_set.lines {
        if let Some(lines) = by_route.get_mut(line.route as usize) {
            lines.push((line.text.as_str(), line.weight.to_bits()));
        }
    }
    by_route
}

/// Whether a route's added lines outweigh the lines that it kept.
fn is_mostly_new(old: &[(&str, u32)], new: &[(&str, u32)]) -> bool {
    let known: HashSet<&str> = old.iter().map(|(text, _)| *text).collect();
    let mut kept = 0.0_f32;
    let mut added = 0.0_f32;
    for (text, weight) in new {
        let sum = if known.contains(text) {
            &mut kept
        } else {
            &mut added
        };
        *sum += f32::from_bits(*weight);
    }
    added > kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::training_set::{Line, Route};
    use kgents_classifier::Table;

    fn encoded_set(routes: &[(&str, &[&str])]) -> EncodedSet {
        let route = |(agent, _): &(&str, &[&str])| Route {
            agent: (*agent).to_owned(),
            cluster: "here".into(),
            skill: "s".into(),
            skill_name: "S".into(),
            is_taught: true,
        };
        let mut training_set = TrainingSet {
            routes: routes.iter().map(route).collect(),
            lines: Vec::new(),
        };
        for (route, (_, texts)) in (0..).zip(routes) {
            training_set.lines.extend(texts.iter().map(|text| Line {
                route,
                text: (*text).to_owned(),
                weight: 1.0,
            }));
        }
        EncodedSet::new(training_set, &Table::shipped().unwrap(), None, None).unwrap()
    }

    #[test]
    fn a_mostly_rewritten_route_starts_from_scratch() {
        let before = encoded_set(&[
            ("same", &["lost my luggage", "find my bag"]),
            ("more", &["play a song", "play some jazz"]),
            ("other", &["book a flight", "rent a car", "find a hotel"]),
        ]);
        let after = encoded_set(&[
            ("same", &["lost my luggage", "find my bag"]),
            ("more", &["play a song", "play some jazz", "turn it up"]),
            (
                "other",
                &["tune an accordion", "its keys stick", "rent a car"],
            ),
            ("new", &["shear my sheep"]),
        ]);
        let difference = Difference::between(&before, &after);
        assert_eq!(difference.before, [Some(0), Some(1), None, None]);
        assert_eq!(difference.is_changed, [false, true, true, true]);
    }
}
