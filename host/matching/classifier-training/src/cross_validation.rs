//! Cross-validation: scores lines with models that were not trained on them.
//!
//! Each of five folds holds out a fifth of the lines (in scope) and a fifth of the routes
//! (whose lines count as out of scope). The background lines, scored by the full model, are
//! further out-of-scope samples.

use std::sync::Arc;

use kgents_classifier::Error;
use kgents_classifier::Table;
use kgents_classifier::tables::{Calibration, Features, Logistic, Tables, Vectors};

use crate::encoded_set::EncodedSet;
use crate::learner::{Calibrations, Subset, Weights};
use crate::logistic::log_odds;
use crate::ports::{Judge, RouterScores};
use crate::random::Random;
use crate::similar::{self, Pair};

/// Folds when training is cheap.
pub(crate) const FOLDS: usize = 5;

/// Work budget, in multiplications per epoch summed over the folds. Larger sets run fewer
/// folds, down to one. A fold of this size takes about ten seconds.
const WORK_MAX: usize = 25_000_000_000;

/// A log-odds value that the router treats as certain.
const SURE: f32 = 20.0;

/// Minimum lines that a route needs before any of them is held out.
const LINES_MIN: usize = 4;

/// Minimum number of routes before any route is held out.
const ROUTES_MIN: usize = 5;

/// Maximum lines scored per fold. This is enough to fit a handful of parameters.
const QUESTIONS_MAX: usize = 3_000;

/// The class of a scored line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A line of a trained route.
    InScope,
    /// A line of a held-out route.
    HeldOutRoute,
    /// A generic out-of-scope request.
    Background,
}

/// A labelled line with the router's features.
#[derive(Debug, Clone)]
pub(crate) struct Observation {
    pub(crate) kind: Kind,
    /// Index of the correct route in the training set; `None` when out of scope.
    pub(crate) right: Option<usize>,
    /// The top-ranked route, or the correct one if its agent does the same work.
    pub(crate) best: usize,
    pub(crate) features: Features,
    /// Log-odds of the top agent's softmax share.
    pub(crate) share: f64,
    /// The line's weight.
    pub(crate) weight: f32,
}

/// The observations of both tiers.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(crate) words: Vec<Observation>,
    pub(crate) sentences: Vec<Observation>,
    /// Held-out lines, each paired with its nearest neighbour.
    pub(crate) pairs: Vec<Pair>,
}

/// A question's ground truth.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Label {
    pub(crate) kind: Kind,
    pub(crate) right: Option<usize>,
    pub(crate) weight: f32,
}

/// The assignment of lines and routes to folds.
pub(crate) struct Split {
    /// Each line's fold; `None` for a line that is never held out.
    lines: Vec<Option<usize>>,
    /// Each route's fold.
    routes: Vec<Option<usize>>,
    /// Folds to run.
    pub(crate) count: usize,
}

impl Split {
    pub(crate) fn of(encoded_set: &EncodedSet) -> Split {
        let routes = &encoded_set.training_set.routes;
        let mut sizes = vec![0usize; routes.len()];
        let mut lines = Vec::new();
        for line in &encoded_set.training_set.lines {
            let place = sizes.get_mut(line.route as usize);
            let place = place.map_or(0, |size| std::mem::replace(size, *size + 1));
            lines.push((line.route as usize, place));
        }
        let is_held = |route: usize| {
            let is_taught = routes.get(route).is_some_and(|route| route.is_taught);
            is_taught && sizes.get(route).is_some_and(|size| *size >= LINES_MIN)
        };
        let fold = |at: usize| {
            // Hold out duplicate texts together, to avoid leakage.
            let first = encoded_set
                .shared
                .get(&at)
                .map_or(at, |shared| shared.first);
            let (route, place) = lines.get(first)?;
            is_held(*route).then_some((route + place) % FOLDS)
        };
        let lines: Vec<Option<usize>> = (0..lines.len()).map(fold).collect();
        let mut order: Vec<usize> = (0..routes.len()).filter(|route| is_held(*route)).collect();
        Random::seeded(5).shuffle(&mut order);
        let mut folds = vec![None; routes.len()];
        for (at, route) in order
            .iter()
            .enumerate()
            .filter(|_| order.len() >= ROUTES_MIN)
        {
            if let Some(fold) = folds.get_mut(*route) {
                *fold = Some(at % FOLDS);
            }
        }
        let numbers = encoded_set
            .sentences
            .as_ref()
            .map_or(64, |embedded| 64 + embedded.dimensions);
        let work = encoded_set.training_set.lines.len() * routes.len() * numbers;
        let count = if order.is_empty() {
            0
        } else {
            (WORK_MAX / work.max(1)).clamp(1, FOLDS)
        };
        Split {
            lines,
            routes: folds,
            count,
        }
    }

    /// Returns the fold's training subset.
    fn subset(&self, encoded_set: &EncodedSet, fold: usize) -> Subset {
        let in_fold = |folds: &[Option<usize>], at: usize| folds.get(at) == Some(&Some(fold));
        Subset::of(
            encoded_set,
            |route| !in_fold(&self.routes, route),
            |line| !in_fold(&self.lines, line),
        )
    }

    /// Returns the fold's held-out lines, at most [`QUESTIONS_MAX`].
    fn held_out(&self, fold: usize) -> Vec<usize> {
        let all: Vec<usize> = (0..self.lines.len())
            .filter(|at| self.lines.get(*at) == Some(&Some(fold)))
            .collect();
        let every = all.len().div_ceil(QUESTIONS_MAX).max(1);
        all.into_iter().step_by(every).collect()
    }
}

/// Runs one fold and records its observations.
pub(crate) fn run(
    split: &Split,
    fold: usize,
    encoded_set: &EncodedSet,
    table: &Arc<Table>,
    judge: &dyn Judge,
    observations: &mut Observations,
) -> Result<(), Error> {
    let subset = split.subset(encoded_set, fold);
    let weights = Weights::from_scratch(table, encoded_set, &subset, judge)?;
    let (tables, tuned) = weights.tables(encoded_set, &subset, bare_calibrations());
    let held_out = split.held_out(fold);
    let known = |at: usize| {
        let line = encoded_set.training_set.lines.get(at)?;
        let route = line.route as usize;
        let is_chosen = |route: usize| subset.place.get(route).copied().flatten().is_some();
        let is_own = is_chosen(route);
        let shared = encoded_set.shared.get(&at);
        if !is_own
            && shared.is_some_and(|shared| shared.routes.iter().any(|(one, _)| is_chosen(*one)))
        {
            // A trained route has the same text, so it is not out of scope.
            return None;
        }
        Some(Label {
            kind: if is_own {
                Kind::InScope
            } else {
                Kind::HeldOutRoute
            },
            right: is_own.then_some(route),
            weight: line.weight,
        })
    };
    let ask = |with_sentence| {
        let labelled = held_out.iter().filter_map(|at| {
            let question = encoded_set.question(*at, &tuned, with_sentence)?;
            let is_complete = question.sentence.is_some() || !with_sentence;
            is_complete.then_some((question, known(*at)?))
        });
        labelled.collect::<(Vec<Vectors>, Vec<Label>)>()
    };
    let (questions, known) = ask(false);
    let seen = judged(judge, &tables, &questions, &known, &subset)?;
    observations.words.extend(seen);
    let own = questions
        .into_iter()
        .zip(&known)
        .filter_map(|(question, known)| {
            let route = subset.place.get(known.right?).copied().flatten()?;
            Some((question.words, route))
        });
    let own: Vec<(Vec<f32>, usize)> = own.collect();
    observations
        .pairs
        .extend(similar::pairs(&tables.words, &own));
    if encoded_set.sentences.is_some() {
        let (questions, known) = ask(true);
        let seen = judged(judge, &tables, &questions, &known, &subset)?;
        observations.sentences.extend(seen);
    }
    Ok(())
}

/// Scores questions with tables that use [`bare_calibrations`], omitting unscored ones.
pub(crate) fn judged(
    judge: &dyn Judge,
    tables: &Tables,
    questions: &[Vectors],
    known: &[Label],
    subset: &Subset,
) -> Result<Vec<Observation>, Error> {
    if questions.is_empty() || subset.routes.is_empty() {
        return Ok(Vec::new());
    }
    let answers = score_all(judge, tables, questions)?;
    let seen = |(answer, known): (Option<RouterScores>, &Label)| {
        let answer = answer?;
        let is_equivalent = |right: &usize| {
            let place = subset.place.get(*right).copied().flatten();
            let route = place.and_then(|place| tables.routes.get(place));
            route.is_some_and(|route| answer.is_equivalent(&route.agent))
        };
        let best = subset.routes.get(answer.route as usize).copied()?;
        Some(Observation {
            kind: known.kind,
            right: known.right,
            best: known.right.filter(is_equivalent).unwrap_or(best),
            features: answer.features,
            share: log_odds(f64::from(answer.confidence)),
            weight: known.weight,
        })
    };
    Ok(answers.into_iter().zip(known).filter_map(seen).collect())
}

/// Calls the router and checks that it returned one answer per question.
pub(crate) fn score_all(
    judge: &dyn Judge,
    tables: &Tables,
    questions: &[Vectors],
) -> Result<Vec<Option<RouterScores>>, Error> {
    let answers = judge
        .judge(tables, questions)
        .map_err(|error| Error::Judge {
            problem: error.to_string(),
        })?;
    if answers.len() != questions.len() {
        let answers = answers.len();
        let questions = questions.len();
        let problem = format!("{answers} answers to {questions} questions");
        return Err(Error::Judge { problem });
    }
    Ok(answers)
}

/// Returns calibrations that make the router's confidence equal the agent's softmax share,
/// by fixing P(in scope) at 1.
pub(crate) fn bare_calibrations() -> Calibrations {
    let bare = |features| Calibration {
        in_scope: Logistic {
            intercept: SURE,
            weights: vec![0.0; features],
        },
        right: Logistic {
            intercept: 0.0,
            weights: vec![0.0, 1.0],
        },
    };
    Calibrations {
        words: bare(4),
        sentences: bare(3),
    }
}
