//! Chooses between an incremental update and a full training, and decides whether the result
//! may replace the current model.

use super::difference::{Key, removed_lines, share_changed};
use kgents_classifier_training::{Report, RouteReport, TrainingSet};
use std::collections::HashMap;

/// If more than this share of routes changed, the model is trained in full. Only that recalibrates
/// its probabilities.
const CHANGED_MAX: f32 = 0.25;
/// Maximum loss of accuracy against the active model, on the routes that both have.
const WORSE_MAX: f64 = 0.02;
/// If more than this share of lines was removed from existing routes, the model is trained in full.
/// An incremental update hardly forgets, and keeps the old calibration.
const REMOVED_MAX: f32 = 0.01;
/// A loss within this many standard errors may be noise, as on a small validation set.
const CHANCE_ERRORS: f64 = 2.0;

/// Tracks what has been trained, to choose how to train next.
#[derive(Default)]
pub struct RetrainPolicy {
    /// The active model's training set.
    training_set: Option<TrainingSet>,
    /// The set of the last full training, successful or not.
    trained: Option<TrainingSet>,
    /// The last set whose training was rejected; it is not tried again.
    refused: Option<TrainingSet>,
    /// Accuracy lost by incremental updates since the last full training; see [`Report::lost_in_all`].
    lost: f64,
    /// Lines removed since the last full training.
    removed_lines: usize,
    /// Lines that were trained without a sentence vector although there is an encoder.
    missing: usize,
}

/// How to apply a training set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Skip it: it is already active, or was rejected before.
    Nothing,
    /// Update the active model incrementally.
    Change,
    /// Train in full.
    Train,
}

/// A loss of accuracy against the active model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Regression {
    /// The active model's accuracy on the routes that both have.
    pub before: f64,
    /// The new model's accuracy on those routes.
    pub after: f64,
    /// Lines on which the new one was measured.
    pub lines: usize,
}

impl std::fmt::Display for Regression {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let before = self.before * 100.0;
        let after = self.after * 100.0;
        write!(
            formatter,
            "keeping the current model: the new model's cross-validation accuracy is {after:.1} \
             % on {} examples, the current one's is {before:.1} %; run `kgents router lint` to \
             find conflicting examples",
            self.lines
        )
    }
}

impl RetrainPolicy {
    /// Chooses how to apply a training set.
    pub fn strategy(&self, training_set: &TrainingSet) -> Strategy {
        if self.is_active(training_set) || self.is_refused(training_set) {
            return Strategy::Nothing;
        }
        match &self.training_set {
            Some(before) if is_small(before, training_set) => Strategy::Change,
            _ => Strategy::Train,
        }
    }

    /// Whether the active model was trained on this set.
    pub fn is_active(&self, training_set: &TrainingSet) -> bool {
        self.training_set.as_ref() == Some(training_set)
    }

    /// Whether a full training on this set was rejected.
    pub fn is_refused(&self, training_set: &TrainingSet) -> bool {
        self.refused.as_ref() == Some(training_set)
    }

    /// Whether some lines were trained without a sentence vector although there is an encoder.
    pub const fn lacks_vectors(&self) -> bool {
        self.missing > 0
    }

    /// Whether the active set is worth retraining, now that only `missing` lines lack a vector.
    pub fn gains_vectors(&self, training_set: &TrainingSet, missing: usize) -> bool {
        self.is_active(training_set) && missing < self.missing
    }

    /// Records how many lines of the last training lack a sentence vector.
    pub const fn missing(&mut self, lines: usize) {
        self.missing = lines;
    }

    /// Whether the changes, removals or lost accuracy since the last full training call for another.
    pub fn is_due(&self, training_set: &TrainingSet) -> bool {
        let trained = self.trained.as_ref();
        let is_far = |trained| share_changed(trained, training_set) > CHANGED_MAX;
        let gone = self.removed_lines as f32 / training_set.lines.len().max(1) as f32;
        self.lost > WORSE_MAX || gone > REMOVED_MAX || trained.is_none_or(is_far)
    }

    /// Records that an incremental update became active.
    pub fn changed(&mut self, training_set: TrainingSet, report: &Report) {
        self.lost = report.lost_in_all;
        let before = self.training_set.as_ref();
        let gone: usize = before.map_or(0, |before| {
            removed_lines(before, &training_set).into_values().sum()
        });
        self.removed_lines += gone;
        self.training_set = Some(training_set);
        self.refused = None;
    }

    /// Records that a fully trained model became active.
    pub fn trained(&mut self, training_set: TrainingSet) {
        self.lost = 0.0;
        self.removed_lines = 0;
        self.trained = Some(training_set.clone());
        self.training_set = Some(training_set);
        self.refused = None;
    }

    /// Records that a training was rejected, and the previous model stays active.
    pub fn refused(&mut self, training_set: TrainingSet) {
        self.lost = 0.0;
        self.removed_lines = 0;
        self.trained = Some(training_set.clone());
        self.refused = Some(training_set);
    }

    /// Returns the regression if a fully trained model is significantly worse than the active one,
    /// on the routes that both have. Routes that lost lines are skipped, as their accuracy is not
    /// comparable. The first model is never compared with the interim one without a sentence encoder.
    pub fn find_regression(
        &self,
        before: &Report,
        after: &Report,
        training_set: &TrainingSet,
    ) -> Option<Regression> {
        let gone = removed_lines(self.training_set.as_ref()?, training_set);
        find_regression(before, after, |key| !gone.contains_key(key))
    }

    /// Records that a stored model is active, whose lines all still exist. The next model is then
    /// trained in full, and compared with it.
    pub fn restored(&mut self) {
        self.training_set = Some(TrainingSet::default());
    }

    /// Resets the policy because no model is active.
    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

/// Whether a training set changed little enough for an incremental update.
pub fn is_small(before: &TrainingSet, now: &TrainingSet) -> bool {
    share_changed(before, now) <= CHANGED_MAX
}

/// Whether an incremental update kept the accuracy on the existing routes. A new agent that
/// resembles others does not by itself force a full training.
pub fn preserves_accuracy(report: &Report) -> bool {
    report.lost <= WORSE_MAX
}

/// Compares two reports on the routes that both have and that `counts` selects.
fn find_regression(
    before: &Report,
    after: &Report,
    counts: impl Fn(&Key<'_>) -> bool,
) -> Option<Regression> {
    let known = by_route(before);
    let mut old = Share::default();
    let mut new = Share::default();
    for (key, route) in by_route(after).into_iter().filter(|(key, _)| counts(key)) {
        if let Some(same) = known.get(&key) {
            old.add(same);
            new.add(route);
        }
    }
    let before = old.accuracy()?;
    let after = new.accuracy()?;
    let error = (old.variance(before) + new.variance(after)).sqrt();
    let lost = before - after;
    let is_worse = lost > WORSE_MAX && lost > CHANCE_ERRORS * error;
    let lines = new.lines;
    is_worse.then_some(Regression {
        before,
        after,
        lines,
    })
}

/// Indexes the routes that had held-out lines.
fn by_route(report: &Report) -> HashMap<Key<'_>, &RouteReport> {
    let measured = report.by_route.iter().filter(|route| route.held_out > 0);
    measured
        .map(|route| ((&*route.agent, &*route.cluster, &*route.skill), route))
        .collect()
}

/// Counts of held-out lines and of those routed correctly.
#[derive(Default)]
struct Share {
    lines: usize,
    right: usize,
}

impl Share {
    fn add(&mut self, route: &RouteReport) {
        self.lines += route.held_out;
        self.right += route.right.min(route.held_out);
    }

    fn accuracy(&self) -> Option<f64> {
        (self.lines > 0).then(|| self.right as f64 / self.lines as f64)
    }

    fn variance(&self, share: f64) -> f64 {
        share * (1.0 - share) / self.lines.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_classifier_training::{Calibrated, Line, Route, TierReport};

    fn training_set(routes: &[&str]) -> TrainingSet {
        let route = |agent: &&str| Route {
            agent: (*agent).to_owned(),
            cluster: "here".into(),
            skill: "s".into(),
            skill_name: "S".into(),
            is_taught: true,
        };
        let line = |(route, agent): (usize, &&str)| Line {
            route: route as u32,
            text: format!("ask {agent}"),
            weight: 1.0,
        };
        TrainingSet {
            routes: routes.iter().map(route).collect(),
            lines: routes.iter().enumerate().map(line).collect(),
        }
    }

    fn report(routes: &[(&str, usize, usize)]) -> Report {
        let route = |(agent, held_out, right): &(&str, usize, usize)| RouteReport {
            agent: (*agent).to_owned(),
            cluster: "here".into(),
            skill: "s".into(),
            held_out: *held_out,
            right: *right,
            taken_by: None,
        };
        Report {
            version: String::new(),
            routes: routes.len(),
            lines: 0,
            taught: routes.len(),
            encoder: None,
            calibrated: Calibrated::Folds,
            changes: 0,
            fit: None,
            lost: 0.0,
            lost_in_all: 0.0,
            words: TierReport::default(),
            sentences: None,
            by_route: routes.iter().map(route).collect(),
            similar_probability_min: 2.0,
            similar_cosine_min: 1.0,
        }
    }

    /// Every route counts.
    fn all(_: &Key<'_>) -> bool {
        true
    }

    #[test]
    fn removed_lines_force_a_training_and_are_not_compared() {
        let mut poisoned = training_set(&["a", "b", "c", "d", "e"]);
        let clean = poisoned.clone();
        let line = |text: &str| Line {
            route: 0,
            text: text.to_owned(),
            weight: 1.0,
        };
        poisoned.lines.extend(["x", "y"].map(line));
        let mut policy = RetrainPolicy::default();
        policy.trained(poisoned);
        let before = report(&[("a", 500, 480)]);
        let after = report(&[("a", 500, 300)]);
        assert_eq!(policy.find_regression(&before, &after, &clean), None);
        policy.changed(clean.clone(), &report(&[]));
        assert!(policy.is_due(&clean));
        assert!(policy.find_regression(&before, &after, &clean).is_some());
        policy.trained(clean.clone());
        assert!(!policy.is_due(&clean));
    }

    #[test]
    fn small_changes_are_incremental_and_large_ones_retrain() {
        let mut policy = RetrainPolicy::default();
        let five = training_set(&["a", "b", "c", "d", "e"]);
        assert_eq!(policy.strategy(&five), Strategy::Train);
        policy.trained(five.clone());
        assert_eq!(policy.strategy(&five), Strategy::Nothing);
        let six = training_set(&["a", "b", "c", "d", "e", "f"]);
        assert_eq!(policy.strategy(&six), Strategy::Change);
        assert_eq!(policy.strategy(&training_set(&["x", "y"])), Strategy::Train);
    }

    #[test]
    fn many_small_changes_are_due_for_a_training_in_full() {
        let mut policy = RetrainPolicy::default();
        let all = ["a", "b", "c", "d", "e", "f", "g", "h"];
        policy.trained(training_set(&all));
        let next = training_set(&["a", "b", "c", "d", "e", "f", "g", "x"]);
        assert_eq!(policy.strategy(&next), Strategy::Change);
        assert!(!policy.is_due(&next));
        policy.changed(next, &report(&[]));
        let last = training_set(&["a", "b", "c", "d", "e", "f", "y", "x"]);
        assert_eq!(policy.strategy(&last), Strategy::Change);
        assert!(policy.is_due(&last));
    }

    #[test]
    fn a_lossy_update_is_rejected_and_small_losses_add_up() {
        let cost = |lost, lost_in_all| Report {
            lost,
            lost_in_all,
            ..report(&[])
        };
        assert!(
            preserves_accuracy(&cost(0.01, 0.01))
                && preserves_accuracy(&cost(-0.3, 0.0))
                && !preserves_accuracy(&cost(0.03, 0.0))
        );
        let mut policy = RetrainPolicy::default();
        let all = ["a", "b", "c", "d", "e", "f", "g", "h"];
        policy.trained(training_set(&all));
        let next = training_set(&["a", "b", "c", "d", "e", "f", "g", "h", "i"]);
        policy.changed(next.clone(), &cost(0.01, 0.01));
        assert!(!policy.is_due(&next));
        policy.changed(next.clone(), &cost(0.015, 0.025));
        assert!(policy.is_due(&next));
        policy.trained(next.clone());
        assert!(!policy.is_due(&next));
    }

    #[test]
    fn a_set_is_retrained_when_more_vectors_arrive() {
        let mut policy = RetrainPolicy::default();
        let one = training_set(&["a"]);
        policy.missing(4);
        policy.trained(one.clone());
        assert!(policy.lacks_vectors() && policy.is_active(&one));
        assert!(policy.gains_vectors(&one, 0));
        assert!(!policy.gains_vectors(&one, 4), "no new vectors arrived");
        assert!(!policy.gains_vectors(&training_set(&["b"]), 0));
        policy.missing(0);
        assert!(!policy.lacks_vectors());
    }

    #[test]
    fn a_rejected_set_is_not_tried_again() {
        let mut policy = RetrainPolicy::default();
        policy.trained(training_set(&["a"]));
        policy.refused(training_set(&["b"]));
        assert_eq!(policy.strategy(&training_set(&["b"])), Strategy::Nothing);
        assert_ne!(policy.strategy(&training_set(&["c"])), Strategy::Nothing);
        policy.reset();
        assert_eq!(policy.strategy(&training_set(&["b"])), Strategy::Train);
    }

    #[test]
    fn a_regression_is_measured_on_common_routes() {
        let before = report(&[("a", 500, 480), ("b", 500, 480), ("gone", 500, 0)]);
        let same = report(&[("a", 500, 475), ("b", 500, 475), ("new", 900, 0)]);
        assert_eq!(find_regression(&before, &same, all), None);
        let poor = report(&[("a", 500, 300), ("b", 500, 480)]);
        let regression = find_regression(&before, &poor, all).unwrap();
        assert_eq!(
            (regression.before, regression.after, regression.lines),
            (0.96, 0.78, 1_000)
        );
        let text = regression.to_string();
        assert!(
            text.contains("78.0 % on 1000 examples") && text.contains("96.0 %"),
            "{text}"
        );
    }

    #[test]
    fn the_first_model_is_not_compared_with_the_interim_one() {
        let mut policy = RetrainPolicy::default();
        let one = training_set(&["a"]);
        let by_words = report(&[("a", 500, 480)]);
        let first = report(&[("a", 500, 300)]);
        assert_eq!(policy.find_regression(&by_words, &first, &one), None);
        policy.trained(one.clone());
        assert!(policy.find_regression(&by_words, &first, &one).is_some());
    }

    #[test]
    fn the_first_model_is_compared_with_a_restored_one() {
        let mut policy = RetrainPolicy::default();
        policy.restored();
        let one = training_set(&["a"]);
        assert_eq!(policy.strategy(&one), Strategy::Train);
        let stored = report(&[("a", 500, 480)]);
        let first = report(&[("a", 500, 300)]);
        assert!(policy.find_regression(&stored, &first, &one).is_some());
    }

    #[test]
    fn a_small_sample_needs_a_large_loss() {
        let before = report(&[("a", 10, 9)]);
        assert_eq!(
            find_regression(&before, &report(&[("a", 10, 8)]), all),
            None
        );
        assert!(find_regression(&before, &report(&[("a", 10, 1)]), all).is_some());
        assert_eq!(
            find_regression(&before, &report(&[("b", 10, 1)]), all),
            None
        );
    }
}
