//! Converts logits to calibrated probabilities per agent.

use crate::calibration::logistic;
use crate::model::{Calibration, Logistic};
use crate::softmax;

/// Exponent for the cap on the best agent's confidence: the cap is its fraction of all shares raised
/// to this power. So `n` tied agents that do different things get at most 1/`n` each. The
/// calibration alone would not ensure that, because it was fitted on few ties.
const SHARPENING_EXPONENT: i32 = 4;

/// Log-odds of 0.999999. Clamping to it loses no information and keeps later results finite.
const LOG_ODDS_MAX: f32 = 13.815_51;

/// Returns log Σ exp(logit) and each route's softmax share. `ranked` is sorted best first.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn shares(ranked: &[(u32, f32)]) -> (f32, Vec<f32>) {
    let mut shares: Vec<f32> = ranked.iter().map(|(_, logit)| *logit).collect();
    let max_logit = shares.first().copied().unwrap_or(0.0);
    let total = softmax::weigh(&mut shares, max_logit);
    for share in &mut shares {
        *share /= total;
    }
    (max_logit + libm::logf(total), shares)
}

/// Calibrated confidences for groups of equivalent agents, of which at most one is right.
pub(crate) struct Confidence {
    /// Calibrated probability that the best one is right.
    pub best: f32,
    /// The factor that turns any other agent's share into its confidence.
    pub others: f32,
}

impl Confidence {
    /// Calibrates the agents' shares, given largest first. Returns `None` if there are none.
    pub(crate) fn of(shares: &[f32], scope: f32, calibration: &Calibration) -> Option<Self> {
        let first = *shares.first()?;
        let right = calibration.right.log_odds(&[scope, log_odds(first)]);
        let rivals: f32 = shares
            .iter()
            // Smaller shares vanish when added to the first one's 1.0.
            .take_while(|share| **share >= first / 128.0)
            .map(|share| (share / first).powi(SHARPENING_EXPONENT))
            .sum();
        // An agent can only be right for an in-scope request, so that probability is a cap too.
        // Shares alone would be overconfident for a caller that may use few agents.
        let best = logistic(right).min(1.0 / rivals).min(logistic(scope));
        // The others split the remaining probability, but never get more per share than the best:
        // for an out-of-scope request most of it belongs to no agent. With a single agent the
        // second term is NaN, which `min` ignores.
        let others = (best / first).min((1.0 - best) / (1.0 - first));
        Some(Self { best, others })
    }
}

impl Logistic {
    /// Returns the log-odds for `features`, clamped to ±[`LOG_ODDS_MAX`].
    pub(crate) fn log_odds(&self, features: &[f32]) -> f32 {
        let terms = self.weights.iter().zip(features);
        let sum = terms.fold(self.intercept, |sum, (weight, value)| sum + weight * value);
        bounded(sum, LOG_ODDS_MAX)
    }
}

/// Returns the log-odds of a probability, clamped to ±[`LOG_ODDS_MAX`].
pub(crate) fn log_odds(probability: f32) -> f32 {
    // Rounding can push a sum of shares slightly above 1.0.
    let odds = probability / (1.0 - probability.min(1.0));
    bounded(libm::logf(odds), LOG_ODDS_MAX)
}

/// Clamps to ±`limit`. NaN becomes `-limit`.
#[inline(always)]
pub(crate) fn bounded(value: f32, limit: f32) -> f32 {
    let value = if -limit < value { value } else { -limit };
    if limit < value { limit } else { value }
}
