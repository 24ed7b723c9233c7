//! Routing metrics over a set of labelled questions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::time::Duration;

use kgents_classifier_training::measures::{self, Outcome};
use kgents_classifier_training::{Calibrated, Report};
use kgents_engine::deciders::router::Decision;
use kgents_routing::pipeline::method_name;
use serde::Serialize;

use crate::clock::Times;
use crate::conversations::{Conversations, Player};
use crate::error::Error;
use crate::fleet::Fleet;
use crate::lines::{FileError, Labelled, clipped};
use crate::progress::{ProgressSink, Step};
use crate::trial::{ACCEPT, Trial};

/// The out-of-scope share of traffic that is assumed when choosing a threshold. The share in a
/// labelled file says little about real traffic.
pub const OOS_SHARE: f64 = 0.2;
/// Maximum number of confusions in a report.
const CONFUSIONS: usize = 20;
/// Number of known agents listed in an "unknown agent" error.
const NAMES_MAX: usize = 5;
/// The in-scope threshold when none could be fitted.
const DEFAULT_IN_SCOPE_MIN: f32 = 0.5;

/// Routing quality and latency. A figure is `None` if there is no data for it.
#[derive(Clone, Debug, Serialize)]
pub struct Evaluation {
    /// Share of in-scope questions whose correct route ranked first, before any threshold.
    pub accuracy: Option<f64>,
    /// Mean of the F1 of the routes, over questions in scope.
    pub macro_f1: Option<f64>,
    /// P(a question in scope scores higher than one that is not).
    pub oos_auroc: Option<f64>,
    /// F1 of the out-of-scope class at `threshold`.
    pub oos_f1: Option<f64>,
    /// False positive rate (out of scope, but accepted) at 95 % in-scope recall.
    pub fpr95: Option<f64>,
    /// Expected calibration error over all lines, with 15 bins.
    pub ece: Option<f64>,
    /// Mean microseconds of a decision, encoders included.
    pub us_per_query: f64,
    /// Latency percentiles and breakdown.
    pub us: Microseconds,
    /// The stages that were enabled: `full`, `static` or `search`.
    pub tier: &'static str,
    /// The sentence encoder, if one was used.
    pub encoder: Option<String>,
    /// The threshold for out-of-scope detection.
    pub threshold: Threshold,
    /// Coverage and precision at the default `thresholds.accept`.
    pub accepted: Accepted,
    /// Where the turns of conversations went; `None` without conversations.
    pub conversations: Option<Conversations>,
    /// The size of the data set.
    pub counts: Counts,
    /// The number of decisions per stage.
    pub methods: BTreeMap<&'static str, usize>,
    /// The most frequent confusions between routes.
    pub confusions: Vec<ConfusedPair>,
    /// The model's training report; `None` without a model.
    pub model: Option<Report>,
}

/// Decision latency in microseconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Microseconds {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// Mean time in the sentence encoder, counting 0 for decisions that did not use it.
    pub encode: f64,
    /// Mean of everything else.
    pub decide: f64,
}

/// The in-scope probability below which a question counts as out of scope.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Threshold {
    /// Probability of being in scope, 0 to 1.
    pub in_scope: f32,
    /// The data it was fitted on.
    pub from: From,
}

/// The data that a threshold was fitted on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum From {
    /// The lines of `--calibrate`.
    Calibrate,
    /// The model's cross-validation.
    CrossValidation,
    /// None; the default of 0.5.
    Default,
}

/// Coverage and precision at an acceptance threshold.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Accepted {
    /// `thresholds.accept`.
    pub accept: f32,
    /// Share of the questions in scope that got an agent.
    pub coverage: Option<f64>,
    /// Share of all accepted questions, in scope or not, that got the right agent.
    pub precision: Option<f64>,
}

/// The size of a data set.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Counts {
    /// Labelled questions.
    pub lines: usize,
    /// Questions labelled with a route.
    pub in_scope: usize,
    /// Questions with a null route.
    pub out_of_scope: usize,
    /// Routes to choose between.
    pub routes: usize,
    /// Total examples on the agents' cards.
    pub examples: usize,
}

/// A pair of routes that were confused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfusedPair {
    /// The correct route.
    pub right: String,
    /// The route that ranked first; `None` if nothing was found.
    pub taken: Option<String>,
    /// How many questions.
    pub count: usize,
}

/// Checks that every line's route is one of `names`.
///
/// # Errors
/// Reports the first line with an unknown route, and lists some known ones.
pub fn check_routes<'a>(
    file: &Path,
    lines: &[Labelled],
    names: impl Iterator<Item = &'a str>,
) -> Result<(), FileError> {
    let names: BTreeSet<&str> = names.collect();
    for line in lines {
        let Some(route) = line.routes().find(|route| !names.contains(route.as_str())) else {
            continue;
        };
        let some: Vec<String> = names
            .iter()
            .take(NAMES_MAX)
            .map(|name| clipped(name))
            .collect();
        let more = if names.len() > NAMES_MAX { ", …" } else { "" };
        return Err(FileError::at(
            file,
            line.line,
            format!("`route`: unknown agent `{}`", clipped(route)),
            format!(
                "use null if no agent answers this question, or add the agent; known agents: \
                 {}{more}",
                some.join(", ")
            ),
        ));
    }
    Ok(())
}

/// Returns the out-of-scope threshold: fitted on the `calibrate` lines, or without them on the
/// model's cross-validation.
///
/// # Errors
/// When the lines cannot be routed.
pub fn threshold(
    trial: &Trial,
    calibrate: &[Labelled],
    progress: &dyn ProgressSink,
) -> Result<Threshold, Error> {
    if !calibrate.is_empty() {
        let routed = route(trial, calibrate, Step::Calibrating, progress)?;
        if let Some(best) = measures::oos_threshold(&routed.outcomes, Some(OOS_SHARE)) {
            return Ok(Threshold {
                in_scope: best.at,
                from: From::Calibrate,
            });
        }
    }
    let report = trial.model().map(kgents_classifier_training::Model::report);
    Ok(match report {
        Some(report) => of_model(report),
        None => Threshold {
            in_scope: DEFAULT_IN_SCOPE_MIN,
            from: From::Default,
        },
    })
}

/// Returns the threshold from the model's training report.
fn of_model(report: &Report) -> Threshold {
    let figures = report.sentences.as_ref().unwrap_or(&report.words);
    Threshold {
        in_scope: figures.in_scope_min,
        from: match report.calibrated {
            Calibrated::Lines => From::Calibrate,
            Calibrated::Folds => From::CrossValidation,
            Calibrated::Shipped => From::Default,
        },
    }
}

/// Routes all lines and computes the metrics.
///
/// # Errors
/// When they cannot be routed.
pub fn evaluate(
    trial: &Trial,
    lines: &[Labelled],
    threshold: Threshold,
    progress: &dyn ProgressSink,
) -> Result<Evaluation, Error> {
    let routed = route(trial, lines, Step::Routing, progress)?;
    let outcomes = &routed.outcomes;
    let times = routed.microseconds();
    Ok(Evaluation {
        accuracy: measures::accuracy(outcomes),
        macro_f1: measures::macro_f1(outcomes),
        oos_auroc: measures::oos_auroc(outcomes),
        oos_f1: measures::oos_f1(outcomes, threshold.in_scope),
        fpr95: measures::fpr95(outcomes),
        ece: measures::ece(outcomes),
        us_per_query: mean(routed.times.iter().map(|times| times.whole)),
        us: times,
        tier: trial.tier().name(),
        encoder: trial.encoder(),
        threshold,
        accepted: routed.accepted(),
        conversations: routed.conversations,
        counts: counts(trial.fleet(), lines),
        methods: routed.methods.clone(),
        confusions: routed.confusions(),
        model: trial.model().map(|model| model.report().clone()),
    })
}

/// The results of routing labelled lines.
pub(crate) struct Routed {
    /// Agent names, by route index.
    names: Vec<String>,
    pub(crate) outcomes: Vec<Outcome>,
    /// Whether an agent was chosen, in the order of the outcomes.
    chosen: Vec<bool>,
    times: Vec<Times>,
    methods: BTreeMap<&'static str, usize>,
    conversations: Option<Conversations>,
}

/// Route indexes by agent name.
pub(crate) struct RouteIndex(HashMap<String, u32>);

impl RouteIndex {
    pub(crate) fn of(fleet: &Fleet) -> Self {
        let names = fleet.directory().agents().map(|agent| agent.name.clone());
        Self(names.zip(0_u32..).collect())
    }

    /// Compares a decision with its label.
    pub(crate) fn outcome(&self, line: &Labelled, decision: &Decision) -> Outcome {
        let index = |name: &String| self.0.get(name).copied();
        let next = decision.alternatives.first();
        let (best, confidence) = match &decision.agent {
            Some(agent) => (Some(agent), decision.confidence),
            None => (
                next.map(|miss| &miss.agent),
                next.map_or(0.0, |miss| miss.confidence),
            ),
        };
        Outcome {
            right: line
                .routes()
                .find(|route| Some(*route) == best)
                .or(line.route.as_ref())
                .and_then(index),
            best: best.and_then(index),
            in_scope: decision.in_scope,
            confidence,
        }
    }
}

/// Routes lines at the default threshold.
pub(crate) fn route(
    trial: &Trial,
    lines: &[Labelled],
    step: Step,
    progress: &dyn ProgressSink,
) -> Result<Routed, Error> {
    let indexes = RouteIndex::of(trial.fleet());
    let agents = trial.fleet().directory().agents();
    let mut routed = Routed {
        names: agents.map(|agent| agent.name.clone()).collect(),
        outcomes: Vec::with_capacity(lines.len()),
        chosen: Vec::with_capacity(lines.len()),
        times: Vec::with_capacity(lines.len()),
        methods: BTreeMap::new(),
        conversations: None,
    };
    let mut player = Player::default();
    for (done, line) in lines.iter().enumerate() {
        progress.at(step, done, lines.len());
        let (decision, times) = match &line.conversation {
            Some(id) => player.play(trial, id, line)?,
            None => trial.decide(&line.query)?,
        };
        routed.outcomes.push(indexes.outcome(line, &decision));
        routed.chosen.push(decision.agent.is_some());
        routed.times.push(times);
        *routed.methods.entry(method_name(&decision)).or_default() += 1;
    }
    routed.conversations = player.finish();
    Ok(routed)
}

impl Routed {
    fn accepted(&self) -> Accepted {
        let chosen = self
            .outcomes
            .iter()
            .zip(&self.chosen)
            .filter(|(_, chosen)| **chosen);
        let all = chosen.clone().count();
        let right = chosen
            .clone()
            .filter(|(outcome, _)| outcome.is_right())
            .count();
        let inside = chosen
            .filter(|(outcome, _)| outcome.right.is_some())
            .count();
        let in_scope = self
            .outcomes
            .iter()
            .filter(|outcome| outcome.right.is_some());
        Accepted {
            accept: ACCEPT,
            coverage: share(inside, in_scope.count()),
            precision: share(right, all),
        }
    }

    fn confusions(&self) -> Vec<ConfusedPair> {
        let name = |index: u32| self.names.get(index as usize).cloned().unwrap_or_default();
        let found = measures::confusions(&self.outcomes, CONFUSIONS).into_iter();
        let confused = |found: measures::Confusion| ConfusedPair {
            right: name(found.right),
            taken: found.taken.map(name),
            count: found.count,
        };
        found.map(confused).collect()
    }

    fn microseconds(&self) -> Microseconds {
        let mut totals: Vec<Duration> = self.times.iter().map(|times| times.whole).collect();
        totals.sort_unstable();
        let quantile = |share: f64| {
            let at = (totals.len().saturating_sub(1) as f64 * share).round() as usize;
            totals.get(at).map_or(0.0, |time| time.as_secs_f64() * 1e6)
        };
        let part = |of: fn(&Times) -> Duration| mean(self.times.iter().map(of));
        Microseconds {
            p50: quantile(0.5),
            p99: quantile(0.99),
            encode: part(|times| times.encode),
            decide: part(Times::outside_encoder),
        }
    }
}

/// Counts the lines, routes and examples.
fn counts(fleet: &Fleet, lines: &[Labelled]) -> Counts {
    let in_scope = lines.iter().filter(|line| line.route.is_some()).count();
    let skills = fleet
        .directory()
        .agents()
        .flat_map(|agent| &agent.card.skills);
    Counts {
        lines: lines.len(),
        in_scope,
        out_of_scope: lines.len() - in_scope,
        routes: fleet.directory().len(),
        examples: skills.map(|skill| skill.examples.len()).sum(),
    }
}

fn mean(times: impl Iterator<Item = Duration>) -> f64 {
    let mut sum = 0.0;
    let mut count = 0_usize;
    for time in times {
        sum += time.as_secs_f64() * 1e6;
        count += 1;
    }
    if count == 0 { 0.0 } else { sum / count as f64 }
}

fn share(part: usize, all: usize) -> Option<f64> {
    (all > 0).then(|| part as f64 / all as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_route_is_reported_with_its_line_and_known_agents() {
        let line = |route: Option<&str>, line| Labelled {
            query: String::new(),
            route: route.map(str::to_owned),
            line,
            ..Labelled::default()
        };
        let lines = [line(Some("b c"), 1), line(None, 2), line(Some("d"), 4)];
        let file = Path::new("d.jsonl");
        let check = |names: &[&str]| check_routes(file, &lines, names.iter().copied());
        assert_eq!(check(&["b c", "d"]), Ok(()));
        let error = check(&["x", "b c"]).unwrap_err();
        assert_eq!(error.line, Some(4));
        assert!(error.problem.contains("`d`"), "{error}");
        assert!(error.fix.ends_with("b c, x"), "{}", error.fix);
        let long = [line(Some(&"d".repeat(100_000)), 1)];
        let error = check_routes(file, &long, std::iter::once("x")).unwrap_err();
        assert!(error.problem.len() < 150, "{error}");
    }

    #[test]
    fn the_mean_of_no_times_is_zero() {
        assert!(mean(std::iter::empty()).abs() < f64::EPSILON);
        let two = [Duration::from_micros(1), Duration::from_micros(3)];
        assert!((mean(two.into_iter()) - 2.0).abs() < 1e-9);
    }
}
