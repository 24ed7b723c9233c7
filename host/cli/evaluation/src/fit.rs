//! Finds the acceptance threshold that reaches a target precision, and reports its cost.

use kgents_classifier_training::Table;
use kgents_classifier_training::measures::wilson;
use kgents_codecs::Card;
use kgents_routing::pipeline::RoutingState;
use serde::Serialize;

use crate::error::Error;
use crate::figures::RouteIndex;
use crate::lines::Labelled;
use crate::progress::{ProgressSink, Step};
use crate::trial::{ACCEPT, Trial};

/// The coarse sweep in thousandths: lowest, highest and step. Below the lowest, precision is too
/// poor to be useful.
const COARSE_SWEEP: (u16, u16, usize) = (200, 995, 5);
/// With fewer accepted lines than this, a fitted threshold is unreliable.
const ACCEPTED_FEW: usize = 100;
/// With fewer out-of-scope lines than this, precision is overestimated.
const OUT_OF_SCOPE_FEW: usize = 20;

/// A fitted threshold with its metrics.
#[derive(Clone, Debug, Serialize)]
pub struct Fit {
    /// The requested precision.
    pub target_precision: f64,
    /// The fitted `thresholds.accept`, to three decimals; `None` if no threshold reaches the target.
    pub accept: Option<f64>,
    /// The metrics at that threshold, or else at the most precise one.
    pub reached: ThresholdMetrics,
    /// The metrics at the default threshold.
    pub default: ThresholdMetrics,
    /// The snippet for mesh.yaml; `None` if no threshold reaches the target.
    pub mesh_yaml: Option<String>,
    /// Reasons to distrust these figures.
    pub warnings: Vec<String>,
}

/// The metrics at one threshold.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ThresholdMetrics {
    /// The threshold.
    pub accept: f64,
    /// Lines that get an agent.
    pub accepted: usize,
    /// Accepted lines that get the correct agent.
    pub right: usize,
    /// Lines in scope that get an agent.
    pub accepted_in_scope: usize,
    /// Lines in scope.
    pub in_scope: usize,
    /// Share of the accepted lines that get the right agent.
    pub precision: Option<f64>,
    /// Its 95 % confidence interval.
    pub precision_interval: (f64, f64),
    /// Share of the lines in scope that get an agent.
    pub coverage: Option<f64>,
    /// Its 95 % confidence interval.
    pub coverage_interval: (f64, f64),
}

/// Finds the threshold with the most coverage at a precision of `target` (between 0 and 1). `held_out`
/// examples are easier than real traffic, so a small set of them never lowers the default threshold.
///
/// # Errors
/// When the lines cannot be routed.
pub fn fit(
    trial: &Trial,
    lines: &[Labelled],
    held_out: bool,
    target: f64,
    progress: &dyn ProgressSink,
) -> Result<Fit, Error> {
    let indexes = RouteIndex::of(trial.fleet());
    let mut sweep = Sweep::new(trial, &indexes, lines, progress)?;
    let (low, high, step) = COARSE_SWEEP;
    let mut found = Vec::new();
    let coarse: Vec<u16> = (low..=high).step_by(step).collect();
    for (done, accept) in coarse.iter().enumerate() {
        progress.at(Step::Fitting, done, coarse.len());
        found.push(sweep.at(*accept)?);
    }
    let reaches = |figures: &&ThresholdMetrics| {
        let is_lower = figures.accept < f64::from(ACCEPT) - 1e-6;
        let is_a_guess = held_out && is_lower && figures.accepted < ACCEPTED_FEW;
        !is_a_guess && figures.precision.is_some_and(|share| share >= target)
    };
    let best = found
        .iter()
        .filter(reaches)
        .max_by(|a, b| compare_coverage(a, b))
        .copied();
    let best = match best {
        // Refine: a slightly lower threshold between two coarse steps may cover more.
        Some(best) => {
            let at = (best.accept * 1000.0).round() as u16;
            let mut finest = best;
            for accept in (at.saturating_sub(step as u16 - 1)..at).rev() {
                let figures = sweep.at(accept)?;
                if reaches(&&figures) && compare_coverage(&figures, &finest).is_gt() {
                    finest = figures;
                }
            }
            Some(finest)
        }
        None => None,
    };
    let default = sweep.at((ACCEPT * 1000.0) as u16)?;
    let closest = found
        .iter()
        .max_by(|a, b| a.precision_or_zero().total_cmp(&b.precision_or_zero()));
    let reached = best.or(closest.copied()).unwrap_or(default);
    Ok(Fit {
        target_precision: target,
        accept: best.map(|figures| figures.accept),
        reached,
        default,
        mesh_yaml: best.map(|best| format!("thresholds:\n  accept: {}\n", best.accept)),
        warnings: warnings(&reached, lines, target),
    })
}

/// Removes every fifth example from skills with four or more, and returns them as labelled lines.
/// Adds generic out-of-scope requests until these are a fifth of the result.
pub fn hold_out(agents: &mut [(String, Card)]) -> Vec<Labelled> {
    let line = |query: String, route: Option<&String>| Labelled {
        query,
        route: route.cloned(),
        line: 0,
        ..Labelled::default()
    };
    let mut lines = Vec::new();
    for (name, card) in agents {
        for skill in &mut card.skills {
            let mut indexes = 0_usize..;
            let is_held = |_: &mut String| indexes.next().is_some_and(|place| place % 5 == 3);
            let held = skill.examples.extract_if(.., is_held);
            lines.extend(held.map(|query| line(query, Some(name))));
        }
    }
    // The built-in table always loads in a build that passed its tests.
    if let Ok(table) = Table::shipped() {
        let others = table.background().iter().take(lines.len().div_ceil(4));
        lines.extend(others.map(|query| line(query.clone(), None)));
    }
    lines
}

/// Orders by coverage, then by correct answers, then by closeness to the default threshold, so that
/// the default changes only when the data supports it.
fn compare_coverage(a: &ThresholdMetrics, b: &ThresholdMetrics) -> std::cmp::Ordering {
    let key = |figures: &ThresholdMetrics| (figures.accepted_in_scope, figures.right);
    let distance = |figures: &ThresholdMetrics| (figures.accept - f64::from(ACCEPT)).abs();
    key(a)
        .cmp(&key(b))
        .then(distance(b).total_cmp(&distance(a)))
}

/// Labelled lines with their gathered evidence, for trying many thresholds.
struct Sweep<'a> {
    trial: &'a Trial,
    indexes: &'a RouteIndex,
    lines: Vec<(&'a Labelled, RoutingState)>,
}

impl<'a> Sweep<'a> {
    fn new(
        trial: &'a Trial,
        indexes: &'a RouteIndex,
        lines: &'a [Labelled],
        progress: &dyn ProgressSink,
    ) -> Result<Self, Error> {
        let mut gathered = Vec::with_capacity(lines.len());
        for (done, line) in lines.iter().enumerate() {
            progress.at(Step::Routing, done, lines.len());
            // At a threshold of 1.0 no scoring stage accepts, so all evidence is gathered.
            let mut state = trial.start_request(&line.query);
            trial.decide_at(&mut state, 1.0)?;
            gathered.push((line, state));
        }
        Ok(Self {
            trial,
            indexes,
            lines: gathered,
        })
    }

    /// Decides all lines at a threshold in thousandths.
    fn at(&mut self, thousandths: u16) -> Result<ThresholdMetrics, Error> {
        let accept = f64::from(thousandths) / 1000.0;
        let mut accepted = 0;
        let mut right = 0;
        let mut accepted_in_scope = 0;
        let mut in_scope = 0;
        for (line, state) in &mut self.lines {
            let decision = self.trial.decide_at(state, accept as f32)?;
            let outcome = self.indexes.outcome(line, &decision);
            let is_inside = outcome.right.is_some();
            in_scope += usize::from(is_inside);
            if decision.agent.is_some() {
                accepted += 1;
                right += usize::from(outcome.is_right());
                accepted_in_scope += usize::from(is_inside);
            }
        }
        let share = |part: usize, all: usize| (all > 0).then(|| part as f64 / all as f64);
        Ok(ThresholdMetrics {
            accept,
            accepted,
            right,
            accepted_in_scope,
            in_scope,
            precision: share(right, accepted),
            precision_interval: wilson(right, accepted),
            coverage: share(accepted_in_scope, in_scope),
            coverage_interval: wilson(accepted_in_scope, in_scope),
        })
    }
}

impl ThresholdMetrics {
    fn precision_or_zero(&self) -> f64 {
        self.precision.unwrap_or(0.0)
    }
}

fn warnings(reached: &ThresholdMetrics, lines: &[Labelled], target: f64) -> Vec<String> {
    let mut warnings = Vec::new();
    let outside = lines.iter().filter(|line| line.route.is_none()).count();
    if outside < OUT_OF_SCOPE_FEW {
        warnings.push(format!(
            "{outside} of the lines have a null route; without at least {OUT_OF_SCOPE_FEW} \
             out-of-scope questions, precision is overestimated"
        ));
    }
    let (low, _) = reached.precision_interval;
    if reached.accepted < ACCEPTED_FEW {
        warnings.push(format!(
            "only {} lines are accepted at this threshold; reliable figures need {ACCEPTED_FEW} \
             or more",
            reached.accepted
        ));
    } else if reached.precision_or_zero() >= target && low < target {
        warnings.push(format!(
            "with {} accepted lines, the true precision could be as low as {low:.3}; add lines \
             or raise the target",
            reached.accepted
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(accept: f64, accepted: usize, right: usize) -> ThresholdMetrics {
        ThresholdMetrics {
            accept,
            accepted,
            right,
            accepted_in_scope: accepted,
            in_scope: 1_000,
            precision: Some(right as f64 / accepted as f64),
            precision_interval: wilson(right, accepted),
            coverage: None,
            coverage_interval: (0.0, 1.0),
        }
    }

    fn lines(outside: usize) -> Vec<Labelled> {
        let line = |line: usize| Labelled {
            query: String::new(),
            route: (line >= outside).then(|| "a".to_owned()),
            line,
            ..Labelled::default()
        };
        (0..200).map(line).collect()
    }

    #[test]
    fn too_few_lines_give_a_warning() {
        let check = |figures: ThresholdMetrics, outside, words: &[&str]| {
            let actual = warnings(&figures, &lines(outside), 0.95);
            assert_eq!(actual.len(), words.len(), "{actual:?}");
            for (actual, word) in actual.iter().zip(words) {
                assert!(actual.contains(word), "{actual}");
            }
        };
        check(figures(0.8, 5_000, 4_900), 50, &[]);
        check(figures(0.8, 5_000, 4_900), 3, &["null"]);
        check(figures(0.8, 20, 20), 50, &["only 20"]);
        check(figures(0.8, 200, 192), 50, &["could be as low as"]);
    }

    #[test]
    fn ties_go_to_the_threshold_nearest_the_default() {
        let best = |thresholds: &[f64]| {
            let all = thresholds.iter().map(|accept| figures(*accept, 100, 99));
            all.max_by(compare_coverage).unwrap().accept
        };
        assert_eq!(best(&[0.2, 0.5, 0.8, 0.98]), 0.8);
        assert_eq!(
            best(&[0.85, 0.9, 0.98]),
            0.85,
            "the nearest to the default wins"
        );
        assert_eq!(best(&[0.2, 0.3]), 0.3);
        assert!(compare_coverage(&figures(0.6, 101, 99), &figures(0.8, 100, 99)).is_gt());
    }
}
