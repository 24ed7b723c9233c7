//! Fits one tier: its ranking by grid search, and its probabilities by regression.

use crate::lines::{FULL_MESH, Line, meshes};
use crate::logistic::{self, Model, Row};
use crate::metrics::{Metrics, Outcome, measure};
use kgents_router::calibration::{ENCODER, LEXICAL, Ranking, Tier, Weights};
use kgents_router::features::{COUNT, NAMES, features, rank};
use kgents_router::question::ALTERNATIVES_MAX;
use kgents_router::search::{best_probability, rest_probability};
use serde_json::{Map, Value, json};

/// Whether a tier uses vectors or is lexical only.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TierKind {
    /// Lines with an encoder.
    Encoder,
    /// Lines without an encoder.
    Lexical,
}

impl TierKind {
    /// The key in the calibration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Encoder => "encoder",
            Self::Lexical => "lexical",
        }
    }

    /// Whether the line belongs to this tier.
    pub fn is_of(self, line: &Line) -> bool {
        line.found.encoder.is_some() == (self == Self::Encoder)
    }

    /// Returns the calibration that this program was built with.
    pub fn current(self) -> Tier {
        match self {
            Self::Encoder => ENCODER,
            Self::Lexical => LEXICAL,
        }
    }

    /// The grid of candidate rankings, simplest first.
    fn rankings(self) -> Vec<Ranking> {
        let steps = |max: u8| (0..=max).map(|step| f32::from(step) / 20.0);
        match self {
            Self::Encoder => steps(12)
                .flat_map(|coverage| steps(8).map(move |lexical| (coverage, lexical)))
                .map(|(coverage, lexical)| Ranking {
                    cosine: 1.0,
                    coverage,
                    lexical,
                })
                .collect(),
            Self::Lexical => steps(40)
                .map(|coverage| Ranking {
                    cosine: 0.0,
                    coverage,
                    lexical: 1.0,
                })
                .collect(),
        }
    }
}

/// Fits the ranking and the probabilities. The lines include small meshes and meshes without the
/// correct agent, so that the fit holds there too. All smaller meshes together have the same
/// weight as the full mesh.
pub fn fit(training: &[Line], kind: TierKind) -> Tier {
    let smaller = meshes(training)
        .into_iter()
        .filter(|m| *m != FULL_MESH)
        .count();
    let weight = |line: &Line| match line.one_in {
        FULL_MESH => line.weight,
        _ => line.weight / smaller as f64,
    };
    let mut ranking = Ranking {
        cosine: 1.0,
        coverage: 0.0,
        lexical: 0.0,
    };
    let mut best_top1 = None;
    for one in kind.rankings() {
        let right = training.iter().filter(|line| is_first(line, &one));
        let first = right.map(weight).sum::<f64>();
        // Ties keep the simplest ranking.
        if best_top1.is_none_or(|most| first > most) {
            ranking = one;
            best_top1 = Some(first);
        }
    }
    let mut best = Vec::new();
    let mut rest = Vec::new();
    for line in training {
        observe(line, &ranking, weight(line), &mut best, &mut rest);
    }
    let best = weights(&logistic::fit(&best));
    let rest = weights(&logistic::fit(&rest));
    Tier {
        ranking,
        best,
        rest,
        thin: best,
    }
}

fn is_first(line: &Line, ranking: &Ranking) -> bool {
    let ranked = rank(&line.found, ranking);
    line.route.is_some() && ranked.first().map(|r| &r.candidate.agent) == line.route.as_ref()
}

/// Adds the rows of one line: its first agent to `best`, the next ones to `rest`.
pub fn observe(
    line: &Line,
    ranking: &Ranking,
    weight: f64,
    best: &mut Vec<Row>,
    rest: &mut Vec<Row>,
) {
    let ranked = rank(&line.found, ranking);
    for (place, one) in ranked.iter().take(1 + ALTERNATIVES_MAX).enumerate() {
        let row = Row {
            values: features(one, &ranked).values(),
            is_right: line.route.as_ref() == Some(&one.candidate.agent),
            weight,
        };
        if place == 0 {
            best.push(row)
        } else {
            rest.push(row)
        }
    }
}

/// Converts a model to the router's weights, rounded to four decimal places.
pub fn weights(model: &Model) -> Weights {
    let digits = |value: f64| ((value * 1e4).round() / 1e4) as f32;
    let [
        cosine,
        cosine_margin,
        coverage,
        coverage_margin,
        lexical_margin,
        small_mesh,
    ] = model.weights.map(digits);
    Weights {
        intercept: digits(model.intercept),
        cosine,
        cosine_margin,
        coverage,
        coverage_margin,
        lexical_margin,
        small_mesh,
    }
}

/// Evaluates the tier on these lines.
pub fn report(tier: &Tier, lines: &[Line]) -> Metrics {
    let mut first = Vec::new();
    let mut others = Vec::new();
    for line in lines {
        let ranked = rank(&line.found, &tier.ranking);
        let confidence = ranked
            .first()
            .map_or(0.0, |best| best_probability(tier, best, &ranked));
        first.push(Outcome {
            confidence: f64::from(confidence),
            is_right: is_first(line, &tier.ranking),
            in_scope: line.route.is_some(),
            weight: line.weight,
        });
        for other in ranked.iter().skip(1).take(ALTERNATIVES_MAX) {
            others.push(Outcome {
                confidence: f64::from(rest_probability(tier, other, &ranked, confidence)),
                is_right: line.route.as_ref() == Some(&other.candidate.agent),
                in_scope: line.route.is_some(),
                weight: line.weight,
            });
        }
    }
    measure(&first, &others)
}

/// Returns the baseline: top-1 accuracy on in-scope queries when ranking by cosine alone.
pub fn cosine_baseline(lines: &[Line]) -> f64 {
    let tier = Tier {
        ranking: Ranking {
            cosine: 1.0,
            coverage: 0.0,
            lexical: 0.0,
        },
        ..ENCODER
    };
    report(&tier, lines).top1
}

/// Serializes the tier for `calibration.json`, with its metrics on the full mesh and on the
/// smaller ones.
pub fn to_json(tier: &Tier, kind: TierKind, full: &[Line], smaller: &[Line]) -> Value {
    let Ranking {
        cosine,
        coverage,
        lexical,
    } = tier.ranking;
    json!({
        "ranking": {
            "cosine": digits(cosine),
            "coverage": digits(coverage),
            "lexical": digits(lexical),
        },
        "best": named(&tier.best),
        "rest": named(&tier.rest),
        "thin": named(&tier.thin),
        "metrics": figures(tier, kind, full),
        "metrics_smaller_meshes": figures(tier, kind, smaller),
    })
}

fn figures(tier: &Tier, kind: TierKind, lines: &[Line]) -> Value {
    let metrics = report(tier, lines);
    let mut figures = json!({
        "lines": metrics.lines,
        "top1": digits(metrics.top1),
        "auroc": digits(metrics.auroc),
        "ece": digits(metrics.ece),
        "ece_alternatives": digits(metrics.ece_alternatives),
        "brier": digits(metrics.brier),
        "precision_at_0.8": digits(metrics.precision),
        "recall_at_0.8": digits(metrics.recall),
    });
    if let (TierKind::Encoder, Some(figures)) = (kind, figures.as_object_mut()) {
        let alone = digits(cosine_baseline(lines));
        figures.insert("top1_by_cosine_alone".to_owned(), alone);
    }
    figures
}

fn named(weights: &Weights) -> Value {
    let values: [f32; COUNT] = weights.values();
    let intercept = ("intercept".to_owned(), digits(weights.intercept));
    let rest = NAMES
        .iter()
        .zip(values)
        .map(|(name, value)| ((*name).to_owned(), digits(value)));
    Value::Object(
        std::iter::once(intercept)
            .chain(rest)
            .collect::<Map<_, _>>(),
    )
}

/// Rounds to four decimal places.
pub fn digits(value: impl Into<f64>) -> Value {
    json!((value.into() * 1e4).round() / 1e4)
}
