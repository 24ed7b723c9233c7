//! Calibrates scores into probabilities, using held-out lines.
//!
//! Each tier has two logistic models: P(in scope), and P(top route correct | in scope). They
//! are separate because a held-out route is close to others and scores high. A fifth of requests
//! is assumed to be out of scope, nine tenths of those far from every route.

use kgents_classifier::tables::{Calibration, Features, Logistic};

use crate::cross_validation::{Kind, Observation};
use crate::logistic::{Case, Regularization, fit, log_odds, predict};

/// Assumed share of out-of-scope requests.
const OUT_OF_SCOPE: f64 = 0.2;

/// Share of those that resemble an existing route, as held-out routes do.
const NEAR: f64 = 0.1;

/// Minimum regularization towards the prior.
const PULL: f64 = 1e-3;

/// Held-out lines that weigh as much as the prior, for an informative feature. The prior fades
/// quadratically, because a small set gives both a small sample and much weaker folds.
const PRIOR_LINES: f64 = 15.0;

/// The encoders used for scoring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    Words,
    Sentences,
    /// The multilingual sentence encoder, without the static one, which reads only English.
    Multilingual,
}

impl Tier {
    /// Returns the inputs of the P(in scope) model, in the order that the router expects.
    pub(crate) fn in_scope_features(self, features: &Features) -> Vec<f64> {
        let of_words = [
            features.words_mean,
            features.words_best,
            features.plain_mean,
            features.plain_best,
        ];
        let of_sentences = [features.energy, features.sentence_mean, features.words_mean];
        match self {
            Tier::Words => of_words.map(f64::from).to_vec(),
            Tier::Sentences => of_sentences.map(f64::from).to_vec(),
            Tier::Multilingual => [features.energy, features.sentence_mean, 0.0]
                .map(f64::from)
                .to_vec(),
        }
    }

    /// Returns the built-in calibration: the fallback when no line can be held out, and otherwise
    /// the prior (see [`PRIOR_LINES`]). Fitted by maximum likelihood (`table/few.py`) to the validation
    /// scores of small CLINC150 models (3 to 50 routes of 3 to 20 lines, `examples/clinc --few`).
    pub(crate) fn shipped(self) -> Calibration {
        let logistic = |intercept: f32, weights: &[f32]| Logistic {
            intercept,
            weights: weights.to_vec(),
        };
        let (in_scope, right) = match self {
            Tier::Words => (
                logistic(-6.246, &[6.067, 0.0, 8.611, 0.0]),
                logistic(0.22, &[0.604, 1.197]),
            ),
            Tier::Sentences => (
                logistic(-6.912, &[0.0, 16.924, 4.15]),
                logistic(-0.826, &[0.366, 1.039]),
            ),
            Tier::Multilingual => (
                logistic(-6.356, &[0.0, 17.437, 0.0]),
                logistic(-0.728, &[0.493, 1.1]),
            ),
        };
        Calibration { in_scope, right }
    }
}

/// A calibration and its in-scope threshold.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FittedCalibration {
    pub(crate) calibration: Calibration,
    /// The best threshold on P(in scope).
    pub(crate) in_scope_min: f32,
}

impl FittedCalibration {
    /// The built-in calibration, for when there is no data to fit.
    pub(crate) fn shipped(tier: Tier) -> FittedCalibration {
        FittedCalibration {
            calibration: tier.shipped(),
            in_scope_min: 0.5,
        }
    }
}

/// Fits a tier's calibration to the observations. `is_right` says whether the top agent is correct.
pub(crate) fn fitted(
    tier: Tier,
    seen: &[Observation],
    is_right: impl Fn(&Observation) -> bool,
) -> FittedCalibration {
    let weights = weights(seen);
    let own = effective_sample_size(seen);
    let prior = tier.shipped();
    if own <= 0.0 {
        return FittedCalibration::shipped(tier);
    }
    let few = (PRIOR_LINES / own).powi(2);
    let pull = Regularization {
        weights: PULL + few,
        intercept: few,
    };
    let case = |(seen, weight): (&Observation, &f64)| Case {
        features: tier.in_scope_features(&seen.features),
        is_one: seen.kind == Kind::InScope,
        weight: *weight,
    };
    let cases: Vec<Case> = seen.iter().zip(&weights).map(case).collect();
    let in_scope = fit_monotonic(cases, &prior.in_scope, pull);
    let probability =
        |seen: &Observation| predict(&in_scope, &tier.in_scope_features(&seen.features));
    let case = |(seen, weight): (&Observation, &f64)| Case {
        features: vec![log_odds(probability(seen)), seen.share],
        is_one: is_right(seen),
        weight: *weight,
    };
    let right = fit_monotonic(
        seen.iter().zip(&weights).map(case).collect(),
        &prior.right,
        pull,
    );
    let scores = seen.iter().map(probability).zip(seen).zip(&weights);
    let scores = scores.map(|((score, seen), weight)| (score, seen.kind == Kind::InScope, *weight));
    let in_scope_min = best_threshold(scores.collect()).unwrap_or(0.5) as f32;
    FittedCalibration {
        calibration: Calibration { in_scope, right },
        in_scope_min,
    }
}

/// Returns P(in scope) and P(top agent is correct).
pub(crate) fn probabilities(
    calibration: &Calibration,
    tier: Tier,
    seen: &Observation,
) -> (f64, f64) {
    let in_scope = predict(
        &calibration.in_scope,
        &tier.in_scope_features(&seen.features),
    );
    let right = predict(&calibration.right, &[log_odds(in_scope), seen.share]);
    (in_scope, right)
}

/// Returns the effective sample size of the weighted in-scope lines. Source: Kish, Survey
/// Sampling, 1965.
fn effective_sample_size(seen: &[Observation]) -> f64 {
    let own = seen.iter().filter(|seen| seen.kind == Kind::InScope);
    let (sum, squares) = own.fold((0.0, 0.0), |(sum, squares), seen| {
        let weight = f64::from(seen.weight);
        (sum + weight, squares + weight * weight)
    });
    if squares > 0.0 {
        sum * sum / squares
    } else {
        0.0
    }
}

/// Distributes each kind's total weight over its lines, in proportion to their weights.
fn weights(seen: &[Observation]) -> Vec<f64> {
    let sum = |kind| {
        let of_kind = seen.iter().filter(|seen| seen.kind == kind);
        of_kind.map(|seen| f64::from(seen.weight)).sum::<f64>()
    };
    let own = sum(Kind::InScope);
    let held_out_routes = sum(Kind::HeldOutRoute);
    let background = sum(Kind::Background);
    let near = match (held_out_routes > 0.0, background > 0.0) {
        (true, true) => NEAR,
        (true, false) => 1.0,
        _ => 0.0,
    };
    let weight = |seen: &Observation| {
        let (share, of) = match seen.kind {
            Kind::InScope => (1.0 - OUT_OF_SCOPE, own),
            Kind::HeldOutRoute => (OUT_OF_SCOPE * near, held_out_routes),
            Kind::Background => (OUT_OF_SCOPE * (1.0 - near), background),
        };
        share * f64::from(seen.weight) / of
    };
    seen.iter().map(weight).collect()
}

/// Fits with non-negative weights, so that higher similarity never lowers the probability.
/// Drops any feature whose weight would be negative.
fn fit_monotonic(mut cases: Vec<Case>, prior: &Logistic, pull: Regularization) -> Logistic {
    let mut prior = prior.clone();
    loop {
        let found = fit(&cases, &prior, pull);
        let falling = found.weights.iter().position(|weight| *weight < 0.0);
        let Some(falling) = falling else {
            return found;
        };
        if let Some(weight) = prior.weights.get_mut(falling) {
            *weight = 0.0;
        }
        for case in &mut cases {
            if let Some(feature) = case.features.get_mut(falling) {
                *feature = 0.0;
            }
        }
        if found.weights.iter().all(|weight| *weight <= 0.0) {
            // No feature is informative: use the base rate.
            let zeros = vec![0.0; prior.weights.len()];
            cases
                .iter_mut()
                .for_each(|case| case.features.clone_from(&zeros));
            prior.weights = vec![0.0; prior.weights.len()];
            return fit(&cases, &prior, pull);
        }
    }
}

/// Returns the threshold with the best out-of-scope F1, midway between two scores. Each entry
/// of `scores` is a score, whether it is in scope, and a weight.
fn best_threshold(mut scores: Vec<(f64, bool, f64)>) -> Option<f64> {
    scores.sort_by(|one, other| one.0.total_cmp(&other.0));
    let outside: f64 = scores
        .iter()
        .filter(|(_, own, _)| !own)
        .map(|(.., weight)| weight)
        .sum();
    if outside <= 0.0 {
        return None;
    }
    let mut found = 0.0;
    let mut below = 0.0;
    let mut best = -1.0;
    let mut threshold = None;
    for (at, (score, is_own, weight)) in scores.iter().enumerate() {
        below += weight;
        found += if *is_own { 0.0 } else { *weight };
        let f1 = 2.0 * found / (below + outside);
        let next = scores.get(at + 1).map_or(*score, |next| next.0);
        if f1 > best && next > *score {
            best = f1;
            threshold = Some((score + next) / 2.0);
        }
    }
    threshold
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(kind: Kind, similarity: f32, share: f64, is_right: bool) -> Observation {
        Observation {
            kind,
            right: (kind == Kind::InScope).then_some(0),
            best: usize::from(!is_right),
            features: Features {
                energy: 10.0 * similarity,
                words_mean: similarity,
                words_best: similarity,
                plain_mean: similarity,
                plain_best: similarity,
                sentence_mean: similarity,
                share: share as f32,
            },
            share,
            weight: 1.0,
        }
    }

    fn all() -> Vec<Observation> {
        let mut all = Vec::new();
        for at in 0..400 {
            let part = at as f32 / 400.0;
            let own = seen(
                Kind::InScope,
                0.6 + 0.4 * part,
                f64::from(6.0 * part - 1.0),
                at % 10 != 0,
            );
            all.push(own);
            all.push(seen(Kind::Background, 0.3 + 0.4 * part, -1.0, false));
            all.push(seen(Kind::HeldOutRoute, 0.4 + 0.4 * part, 1.0, false));
        }
        all
    }

    #[test]
    fn probability_is_monotonic_in_similarity_and_share() {
        for tier in [Tier::Words, Tier::Sentences] {
            let fitted = fitted(tier, &all(), |seen| seen.right == Some(seen.best));
            for calibration in [fitted.calibration, tier.shipped()] {
                let at = |similarity: f32, share: f64| {
                    probabilities(
                        &calibration,
                        tier,
                        &seen(Kind::InScope, similarity, share, true),
                    )
                };
                for step in 0..20 {
                    let similarity = step as f32 / 20.0;
                    let low = at(similarity, 1.0);
                    let high = at(similarity + 0.05, 1.0);
                    assert!(low.0 <= high.0 && low.1 <= high.1, "{calibration:?}");
                    assert!(
                        at(similarity, 0.0).1 <= at(similarity, 1.0).1,
                        "{calibration:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn probabilities_are_calibrated_on_the_fitted_data() {
        let all = all();
        let fitted = fitted(Tier::Words, &all, |seen| seen.right == Some(seen.best));
        let mut predicted = 0.0;
        let mut actual = 0.0;
        for (seen, weight) in all.iter().zip(weights(&all)) {
            predicted += weight * probabilities(&fitted.calibration, Tier::Words, seen).1;
            actual += weight * f64::from(u8::from(seen.right == Some(seen.best)));
        }
        assert!(
            (predicted - actual).abs() < 0.02,
            "{predicted} for {actual}"
        );
        assert!((0.05..0.95).contains(&fitted.in_scope_min));
    }

    #[test]
    fn the_built_in_calibration_is_used_without_in_scope_lines() {
        let background = [seen(Kind::Background, 0.4, 0.0, false)];
        let fitted = fitted(Tier::Words, &background, |_| false);
        assert_eq!(fitted, FittedCalibration::shipped(Tier::Words));
    }

    #[test]
    fn many_low_weight_lines_have_a_small_effective_sample_size() {
        let line = |weight| Observation {
            weight,
            ..seen(Kind::InScope, 0.5, 0.0, true)
        };
        let mut all = vec![line(1.0); 16];
        assert_eq!(effective_sample_size(&all), 16.0);
        all.extend(vec![line(0.025); 200]);
        assert!(effective_sample_size(&all) < 30.0);
        let similarity = effective_sample_size(&vec![line(0.2); 100]);
        assert!((similarity - 100.0).abs() < 1e-6, "{similarity}");
    }

    #[test]
    fn the_threshold_separates_separable_scores() {
        let scores = vec![
            (0.1, false, 1.0),
            (0.2, false, 1.0),
            (0.6, true, 1.0),
            (0.9, true, 1.0),
        ];
        assert_eq!(best_threshold(scores), Some(0.4));
        assert_eq!(best_threshold(vec![(0.5, true, 1.0)]), None);
        assert_eq!(best_threshold(Vec::new()), None);
    }
}
