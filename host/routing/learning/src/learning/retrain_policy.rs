//! Chooses between an incremental update and a full training, and decides whether the result
//! may replace the current model.

use super::difference::{Key, removed_lines, share_changed};
use kgents_classifier_training::{Report, RouteReport, TrainingSet};
use std::collections::HashMap;

/// Above this share of changed routes a model is trained in full, which also
/// fits its probabilities anew: a change keeps those of before.
const CHANGED_MAX: f32 = 0.25;
/// How much less than the one in force a model may lead right of what both know.
const WORSE_MAX: f64 = 0.02;
/// Above this share of lines that are gone from routes that stay a model is trained in
/// full: a change hardly unlearns, and keeps what probabilities were fitted to.
const REMOVED_MAX: f32 = 0.01;
/// Standard errors of the difference within which it may be chance: a few lines
/// tell little.
const CHANCE_ERRORS: f64 = 2.0;

/// What was learnt so far, beside the model in force.
#[derive(Default)]
pub struct RetrainPolicy {
    /// What the model in force was made from; none without one.
    lesson: Option<TrainingSet>,
    /// The last lesson that was trained in full, whatever came of it.
    trained: Option<TrainingSet>,
    /// The last lesson of which nothing came: it is not tried again.
    refused: Option<TrainingSet>,
    /// What changes have cost since then; see [`Report::lost_in_all`].
    lost: f64,
    /// Lines that were taken back since then.
    removed_lines: usize,
    /// Lines that were learnt by words alone although there is an encoder.
    missing: usize,
}

/// How to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// It is learnt already, or nothing came of it before.
    Nothing,
    /// As a change of the model in force.
    Change,
    /// Anew.
    Train,
}

/// A model that is worse than the one in force.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Regression {
    /// Accuracy of the one in force on the routes that both know.
    pub before: f64,
    /// Accuracy of the new one there.
    pub after: f64,
    /// Lines on which the new one was measured.
    pub lines: usize,
}

impl std::fmt::Display for Regression {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (before, after) = (self.before * 100.0, self.after * 100.0);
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
    /// How to learn this lesson.
    pub fn strategy(&self, lesson: &TrainingSet) -> Strategy {
        if self.lesson.as_ref() == Some(lesson) || self.refused.as_ref() == Some(lesson) {
            return Strategy::Nothing;
        }
        match &self.lesson {
            Some(before) if is_small(before, lesson) => Strategy::Change,
            _ => Strategy::Train,
        }
    }

    /// Whether the model in force was made from this lesson.
    pub fn is_in_force(&self, lesson: &TrainingSet) -> bool {
        self.lesson.as_ref() == Some(lesson)
    }

    /// Whether lines were learnt by words alone although there is an encoder.
    pub const fn lacks_vectors(&self) -> bool {
        self.missing > 0
    }

    /// Whether the lesson in force is worth learning again, now that only so many
    /// of its lines have no vector.
    pub fn gains_vectors(&self, lesson: &TrainingSet, missing: usize) -> bool {
        self.is_in_force(lesson) && missing < self.missing
    }

    /// So many lines are about to be learnt by words alone.
    pub const fn missing(&mut self, lines: usize) {
        self.missing = lines;
    }

    /// Whether so much has changed or was taken back since the last training in full, or
    /// changes have cost so much, that it is time for another.
    pub fn is_due(&self, lesson: &TrainingSet) -> bool {
        let trained = self.trained.as_ref();
        let is_far = |trained| share_changed(trained, lesson) > CHANGED_MAX;
        let gone = self.removed_lines as f32 / lesson.lines.len().max(1) as f32;
        self.lost > WORSE_MAX || gone > REMOVED_MAX || trained.is_none_or(is_far)
    }

    /// A changed model is in force.
    pub fn changed(&mut self, lesson: TrainingSet, report: &Report) {
        self.lost = report.lost_in_all;
        let before = self.lesson.as_ref();
        let gone: usize = before.map_or(0, |before| {
            removed_lines(before, &lesson).into_values().sum()
        });
        self.removed_lines += gone;
        self.lesson = Some(lesson);
        self.refused = None;
    }

    /// A model that was trained in full is in force.
    pub fn trained(&mut self, lesson: TrainingSet) {
        self.lost = 0.0;
        self.removed_lines = 0;
        self.trained = Some(lesson.clone());
        self.lesson = Some(lesson);
        self.refused = None;
    }

    /// Nothing came of a lesson; what was in force stays.
    pub fn refused(&mut self, lesson: TrainingSet) {
        self.lost = 0.0;
        self.removed_lines = 0;
        self.trained = Some(lesson.clone());
        self.refused = Some(lesson);
    }

    /// Whether a model that was trained in full is worse than the one in force by more
    /// than may be chance, on the routes that both know. Those of which lines were taken
    /// back do not count: what was led right of these tells nothing of the others. Nor is
    /// the first one worse than what served by words alone until it was there.
    pub fn worse(
        &self,
        before: &Report,
        after: &Report,
        lesson: &TrainingSet,
    ) -> Option<Regression> {
        let gone = removed_lines(self.lesson.as_ref()?, lesson);
        worse(before, after, |key| !gone.contains_key(key))
    }

    /// No model is in force any more.
    pub fn forgotten(&mut self) {
        *self = Self::default();
    }
}

/// Whether a lesson differs so little from the one before that it is learnt as a change.
pub fn is_small(before: &TrainingSet, now: &TrainingSet) -> bool {
    share_changed(before, now) <= CHANGED_MAX
}

/// Whether a changed model is no worse than the one in force for what was there before:
/// a new agent that says much the same as others is no reason to wait for a training.
pub fn keeps(report: &Report) -> bool {
    report.lost <= WORSE_MAX
}

/// The same on the routes that count.
fn worse(before: &Report, after: &Report, counts: impl Fn(&Key<'_>) -> bool) -> Option<Regression> {
    let known = by_route(before);
    let mut old = Share::default();
    let mut new = Share::default();
    for (key, route) in by_route(after).into_iter().filter(|(key, _)| counts(key)) {
        if let Some(same) = known.get(&key) {
            old.add(same);
            new.add(route);
        }
    }
    let (before, after) = (old.accuracy()?, new.accuracy()?);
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

/// The routes of which lines were held out.
fn by_route(report: &Report) -> HashMap<Key<'_>, &RouteReport> {
    let measured = report.by_route.iter().filter(|route| route.held_out > 0);
    measured
        .map(|route| ((&*route.agent, &*route.cluster, &*route.skill), route))
        .collect()
}

/// Lines, and those of them that were led right.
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

    fn lesson(routes: &[&str]) -> TrainingSet {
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
    fn lines_that_are_taken_back_are_due_for_a_training_and_are_no_measure_of_it() {
        let mut poisoned = lesson(&["a", "b", "c", "d", "e"]);
        let clean = poisoned.clone();
        let line = |text: &str| Line {
            route: 0,
            text: text.to_owned(),
            weight: 1.0,
        };
        poisoned.lines.extend(["x", "y"].map(line));
        let mut policy = RetrainPolicy::default();
        policy.trained(poisoned);
        let (before, after) = (report(&[("a", 500, 480)]), report(&[("a", 500, 300)]));
        assert_eq!(policy.worse(&before, &after, &clean), None);
        policy.changed(clean.clone(), &report(&[]));
        assert!(policy.is_due(&clean));
        assert!(policy.worse(&before, &after, &clean).is_some());
        policy.trained(clean.clone());
        assert!(!policy.is_due(&clean));
    }

    #[test]
    fn a_small_change_is_learnt_as_one_and_a_large_one_anew() {
        let mut policy = RetrainPolicy::default();
        let five = lesson(&["a", "b", "c", "d", "e"]);
        assert_eq!(policy.strategy(&five), Strategy::Train);
        policy.trained(five.clone());
        assert_eq!(policy.strategy(&five), Strategy::Nothing);
        let six = lesson(&["a", "b", "c", "d", "e", "f"]);
        assert_eq!(policy.strategy(&six), Strategy::Change);
        assert_eq!(policy.strategy(&lesson(&["x", "y"])), Strategy::Train);
    }

    #[test]
    fn many_small_changes_are_due_for_a_training_in_full() {
        let mut policy = RetrainPolicy::default();
        let all = ["a", "b", "c", "d", "e", "f", "g", "h"];
        policy.trained(lesson(&all));
        let next = lesson(&["a", "b", "c", "d", "e", "f", "g", "x"]);
        assert_eq!(policy.strategy(&next), Strategy::Change);
        assert!(!policy.is_due(&next));
        policy.changed(next, &report(&[]));
        let last = lesson(&["a", "b", "c", "d", "e", "f", "y", "x"]);
        assert_eq!(policy.strategy(&last), Strategy::Change);
        assert!(policy.is_due(&last));
    }

    #[test]
    fn a_change_that_costs_what_was_there_is_none_and_small_costs_add_up() {
        let cost = |lost, lost_in_all| Report {
            lost,
            lost_in_all,
            ..report(&[])
        };
        assert!(keeps(&cost(0.01, 0.01)) && keeps(&cost(-0.3, 0.0)) && !keeps(&cost(0.03, 0.0)));
        let mut policy = RetrainPolicy::default();
        let all = ["a", "b", "c", "d", "e", "f", "g", "h"];
        policy.trained(lesson(&all));
        let next = lesson(&["a", "b", "c", "d", "e", "f", "g", "h", "i"]);
        policy.changed(next.clone(), &cost(0.01, 0.01));
        assert!(!policy.is_due(&next));
        policy.changed(next.clone(), &cost(0.015, 0.025));
        assert!(policy.is_due(&next));
        policy.trained(next.clone());
        assert!(!policy.is_due(&next));
    }

    #[test]
    fn a_lesson_is_learnt_again_once_the_encoder_gives_more() {
        let mut policy = RetrainPolicy::default();
        let one = lesson(&["a"]);
        policy.missing(4);
        policy.trained(one.clone());
        assert!(policy.lacks_vectors() && policy.is_in_force(&one));
        assert!(policy.gains_vectors(&one, 0));
        assert!(!policy.gains_vectors(&one, 4), "it still fails");
        assert!(!policy.gains_vectors(&lesson(&["b"]), 0));
        policy.missing(0);
        assert!(!policy.lacks_vectors());
    }

    #[test]
    fn a_lesson_of_which_nothing_came_is_not_tried_again() {
        let mut policy = RetrainPolicy::default();
        policy.trained(lesson(&["a"]));
        policy.refused(lesson(&["b"]));
        assert_eq!(policy.strategy(&lesson(&["b"])), Strategy::Nothing);
        assert_ne!(policy.strategy(&lesson(&["c"])), Strategy::Nothing);
        policy.forgotten();
        assert_eq!(policy.strategy(&lesson(&["b"])), Strategy::Train);
    }

    #[test]
    fn a_worse_model_is_told_by_the_routes_that_both_know() {
        let before = report(&[("a", 500, 480), ("b", 500, 480), ("gone", 500, 0)]);
        let same = report(&[("a", 500, 475), ("b", 500, 475), ("new", 900, 0)]);
        assert_eq!(worse(&before, &same, all), None);
        let poor = report(&[("a", 500, 300), ("b", 500, 480)]);
        let told = worse(&before, &poor, all).unwrap();
        assert_eq!((told.before, told.after, told.lines), (0.96, 0.78, 1_000));
        let text = told.to_string();
        assert!(
            text.contains("78.0 % on 1000 examples") && text.contains("96.0 %"),
            "{text}"
        );
    }

    #[test]
    fn the_first_model_is_not_held_against_what_served_until_then() {
        let mut policy = RetrainPolicy::default();
        let one = lesson(&["a"]);
        let (by_words, first) = (report(&[("a", 500, 480)]), report(&[("a", 500, 300)]));
        assert_eq!(policy.worse(&by_words, &first, &one), None);
        policy.trained(one.clone());
        assert!(policy.worse(&by_words, &first, &one).is_some());
    }

    #[test]
    fn a_few_lines_tell_little() {
        let before = report(&[("a", 10, 9)]);
        assert_eq!(worse(&before, &report(&[("a", 10, 8)]), all), None);
        assert!(worse(&before, &report(&[("a", 10, 1)]), all).is_some());
        assert_eq!(worse(&before, &report(&[("b", 10, 1)]), all), None);
    }
}
