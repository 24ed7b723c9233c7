//! Accuracy on the training set, and how much of it an incremental update loses.

use std::collections::HashMap;

use kgents_classifier::Classifier;
use kgents_classifier::Error;
use kgents_classifier::bag::fnv1a;

use crate::cross_validation;
use crate::encoded_set::EncodedSet;
use crate::ports::Judge;
use crate::training_set::Line;

/// Lines that are looked at, at most; half as many at least, where there are so many.
const LINES: usize = 1_000;

/// Lines by what they say and whose they are, so that a changed model looks at the same
/// ones as the model it comes from.
#[derive(Debug, Clone, Default)]
pub(crate) struct TrainingAccuracy(HashMap<u64, Prediction>);

/// Whether a line was led to its agent.
#[derive(Debug, Clone, Copy)]
struct Prediction {
    now: bool,
    /// By the first model that knew it since the last training in full.
    first: bool,
}

impl TrainingAccuracy {
    /// Share of the lines that are led right; none of none.
    pub(crate) fn share(&self) -> Option<f64> {
        let right = self.0.values().filter(|led| led.now).count();
        (!self.0.is_empty()).then(|| right as f64 / self.0.len() as f64)
    }

    /// How much less of the lines that both know is led right than by the model before.
    pub(crate) fn lost_since(&self, before: &Self) -> f64 {
        let known = |(line, led): (&u64, &Prediction)| Some((before.0.get(line)?.now, led.now));
        lost(self.0.iter().filter_map(known))
    }

    /// How much less is led right than when each line was new, or the model trained in full.
    pub(crate) fn lost_in_all(&self) -> f64 {
        lost(self.0.values().map(|led| (led.first, led.now)))
    }
}

/// Of lines that were led right or not and are now: the share of those lost, less those won.
fn lost(lines: impl Iterator<Item = (bool, bool)>) -> f64 {
    let (mut all, mut lost) = (0_usize, 0_i32);
    for (before, now) in lines {
        all += 1;
        lost += i32::from(before) - i32::from(now);
    }
    f64::from(lost) / all.max(1) as f64
}

impl TrainingAccuracy {
    /// Has the router judge some of the model's own lines, which also makes sure that it
    /// takes the tables. `before` is that of the model this one was changed from.
    pub(crate) fn measure(
        material: &EncodedSet,
        classifier: &Classifier,
        judge: &dyn Judge,
        before: Option<&TrainingAccuracy>,
    ) -> Result<TrainingAccuracy, Error> {
        let lines = &material.lesson.lines;
        // Powers of two, so that with more lines some of the same ones stay.
        let every = lines.len().div_ceil(LINES).next_power_of_two() as u64;
        let chosen: Vec<(u64, usize, &Line)> = lines
            .iter()
            .enumerate()
            .map(|(at, line)| (Self::key(material, line), at, line))
            .filter(|(name, ..)| name % every == 0)
            .collect();
        let question =
            |(_, at, _): &(u64, usize, &Line)| material.question(*at, &classifier.tuned, true);
        let questions: Vec<_> = chosen.iter().filter_map(question).collect();
        if questions.is_empty() {
            return Ok(TrainingAccuracy::default());
        }
        let answers = cross_validation::asked(judge, &classifier.tables, &questions)?;
        let led = chosen.iter().zip(answers).map(|((name, _, line), answer)| {
            let best = answer.map(|answer| answer.route as usize);
            let now = best.is_some_and(|best| material.is_same_agent(line.route as usize, best));
            let known = before.and_then(|before| before.0.get(name));
            let first = known.map_or(now, |known| known.first);
            (*name, Prediction { now, first })
        });
        Ok(TrainingAccuracy(led.collect()))
    }

    /// A line with its route, whatever its place.
    fn key(material: &EncodedSet, line: &Line) -> u64 {
        let route = material.lesson.routes.get(line.route as usize);
        let key = route.map(|route| [&*route.agent, &*route.cluster, &*route.skill]);
        let parts = key.into_iter().flatten().chain([line.text.as_str()]);
        // No text has this byte: it is none of UTF-8.
        fnv1a(parts.flat_map(|part| part.bytes().chain([0xff])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit(lines: &[(u64, bool, bool)]) -> TrainingAccuracy {
        let led = |(line, first, now): &(u64, bool, bool)| {
            (
                *line,
                Prediction {
                    now: *now,
                    first: *first,
                },
            )
        };
        TrainingAccuracy(lines.iter().map(led).collect())
    }

    #[test]
    fn what_a_change_costs_is_told_by_the_lines_that_both_know() {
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
        assert_eq!(before.lost_since(&after), -0.25, "and won back");
        assert_eq!(
            (
                TrainingAccuracy::default().share(),
                TrainingAccuracy::default().lost_in_all()
            ),
            (None, 0.0)
        );
    }
}
