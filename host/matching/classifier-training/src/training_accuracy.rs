//! Accuracy on the training set, and how much of it an incremental update loses.

use std::collections::HashMap;

use kgents_classifier::Classifier;
use kgents_classifier::Error;
use kgents_classifier::bag::fnv1a;

use crate::cross_validation;
use crate::encoded_set::EncodedSet;
use crate::ports::Judge;
use crate::training_set::Line;

/// Maximum sample size. At least half as many are sampled, if the set has them.
const LINES: usize = 1_000;

/// Predictions keyed by a hash of text and route, so that an updated model samples the same lines.
#[derive(Debug, Clone, Default)]
pub(crate) struct TrainingAccuracy(HashMap<u64, Prediction>);

/// Whether a line was routed correctly.
#[derive(Debug, Clone, Copy)]
struct Prediction {
    now: bool,
    /// The result when the line was first measured since the last full training.
    first: bool,
}

impl TrainingAccuracy {
    /// Returns the share of correct predictions; `None` without lines.
    pub(crate) fn share(&self) -> Option<f64> {
        let right = self.0.values().filter(|prediction| prediction.now).count();
        (!self.0.is_empty()).then(|| right as f64 / self.0.len() as f64)
    }

    /// Returns the accuracy lost since `before`, over the lines that both models have.
    pub(crate) fn lost_since(&self, before: &Self) -> f64 {
        let known = |(line, prediction): (&u64, &Prediction)| {
            Some((before.0.get(line)?.now, prediction.now))
        };
        lost(self.0.iter().filter_map(known))
    }

    /// Returns the accuracy lost since each line was added or the last full training.
    pub(crate) fn lost_in_all(&self) -> f64 {
        lost(
            self.0
                .values()
                .map(|prediction| (prediction.first, prediction.now)),
        )
    }
}

/// Returns the net share of regressions, given each line's correctness before and now.
fn lost(lines: impl Iterator<Item = (bool, bool)>) -> f64 {
    let mut all = 0_usize;
    let mut lost = 0_i32;
    for (before, now) in lines {
        all += 1;
        lost += i32::from(before) - i32::from(now);
    }
    f64::from(lost) / all.max(1) as f64
}

impl TrainingAccuracy {
    /// Scores a sample of the training set, which also verifies that the router accepts the
    /// tables. `before` is the previous model's result.
    pub(crate) fn measure(
        encoded_set: &EncodedSet,
        classifier: &Classifier,
        judge: &dyn Judge,
        before: Option<&TrainingAccuracy>,
    ) -> Result<TrainingAccuracy, Error> {
        let lines = &encoded_set.training_set.lines;
        // The stride is a power of two, so the sample of a grown set overlaps the previous one.
        let every = lines.len().div_ceil(LINES).next_power_of_two() as u64;
        let chosen: Vec<(u64, usize, &Line)> = lines
            .iter()
            .enumerate()
            .map(|(at, line)| (Self::key(encoded_set, line), at, line))
            .filter(|(name, ..)| name % every == 0)
            .collect();
        let question =
            |(_, at, _): &(u64, usize, &Line)| encoded_set.question(*at, &classifier.tuned, true);
        let questions: Vec<_> = chosen.iter().filter_map(question).collect();
        if questions.is_empty() {
            return Ok(TrainingAccuracy::default());
        }
        let answers = cross_validation::score_all(judge, &classifier.tables, &questions)?;
        let prediction = chosen.iter().zip(answers).map(|((name, _, line), answer)| {
            let own = encoded_set.training_set.routes.get(line.route as usize);
            let now = answer.is_some_and(|answer| {
                encoded_set.is_same_agent(line.route as usize, answer.route as usize)
                    || own.is_some_and(|own| answer.is_equivalent(&own.agent))
            });
            let known = before.and_then(|before| before.0.get(name));
            let first = known.map_or(now, |known| known.first);
            (*name, Prediction { now, first })
        });
        Ok(TrainingAccuracy(prediction.collect()))
    }

    /// Hashes a line's text and route, independently of its index.
    fn key(encoded_set: &EncodedSet, line: &Line) -> u64 {
        let route = encoded_set.training_set.routes.get(line.route as usize);
        let key = route.map(|route| [&*route.agent, &*route.cluster, &*route.skill]);
        let parts = key.into_iter().flatten().chain([line.text.as_str()]);
        // The separator byte never occurs in UTF-8.
        fnv1a(parts.flat_map(|part| part.bytes().chain([0xff])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit(lines: &[(u64, bool, bool)]) -> TrainingAccuracy {
        let prediction = |(line, first, now): &(u64, bool, bool)| {
            (
                *line,
                Prediction {
                    now: *now,
                    first: *first,
                },
            )
        };
        TrainingAccuracy(lines.iter().map(prediction).collect())
    }

    #[test]
    fn accuracy_loss_is_measured_on_shared_lines() {
        let before = fit(&[
            (1, true, true),
            (2, true, true),
            (3, true, true),
            (4, true, false),
        ]);
        let after = fit(&[
            (1, true, false),
            (2, true, true),
            (3, true, true),
            (4, true, false),
            (9, false, false),
        ]);
        assert_eq!(after.lost_since(&before), 0.25);
        assert_eq!(after.lost_in_all(), 0.4);
        assert_eq!(after.share(), Some(0.4));
        assert_eq!(
            before.lost_since(&after),
            -0.25,
            "a gain is a negative loss"
        );
        assert_eq!(
            (
                TrainingAccuracy::default().share(),
                TrainingAccuracy::default().lost_in_all()
            ),
            (None, 0.0)
        );
    }
}
