//! Converts logits to calibrated probabilities per agent.

use crate::calibration::logistic;
use crate::model::{Calibration, Logistic};
use crate::softmax;

/// How much surer than its share an agent may be at most: shares are taken to this
/// power, and the best agent's among them is the bound. Agents that say the same are
/// each as likely as their number lets them be, whatever the calibration makes of
/// their shares: constants fitted on agents that differ know nothing of copies.
const SHARPER: i32 = 4;

/// Log-odds of 0.999999. Beyond it a share says nothing more, and what is made of
/// it stays a number.
const LOG_ODDS_MAX: f32 = 13.815_51;

/// log Σ exp(logit), and each one's share of that sum; the first is the largest.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn shares(ranked: &[(u32, f32)]) -> (f32, Vec<f32>) {
    let mut shares: Vec<f32> = ranked.iter().map(|(_, logit)| *logit).collect();
    let most = shares.first().copied().unwrap_or(0.0);
    let total = softmax::weigh(&mut shares, most);
    for share in &mut shares {
        *share /= total;
    }
    (most + libm::logf(total), shares)
}

/// What shares make of agents of whom one is right, if any.
pub(crate) struct Confidence {
    /// Calibrated probability that the best one is right.
    pub best: f32,
    /// What each other one's share is multiplied with, to be the same of it.
    pub others: f32,
}

impl Confidence {
    /// Of all agents' shares, the largest first; none of none.
    pub(crate) fn of(shares: &[f32], scope: f32, calibration: &Calibration) -> Option<Self> {
        let first = *shares.first()?;
        let right = calibration.right.log_odds(&[scope, log_odds(first)]);
        let rivals: f32 = shares
            .iter()
            // What is less adds nothing to the first's 1.0.
            .take_while(|share| **share >= first / 128.0)
            .map(|share| (share / first).powi(SHARPER))
            .sum();
        // Whoever is right for a question does it, so nobody is surer than that anybody does:
        // where a caller may be led to few agents, shares alone know nothing of that.
        let best = logistic(right).min(1.0 / rivals).min(logistic(scope));
        // The others share what the best leaves over. Where that is mostly because the
        // question is nobody's, none is likelier for its share than the best is for its.
        // Without others the second is no number, and the first counts.
        let others = (best / first).min((1.0 - best) / (1.0 - first));
        Some(Self { best, others })
    }
}

impl Logistic {
    /// Log-odds of features, at most those of 0.999999 either way.
    pub(crate) fn log_odds(&self, features: &[f32]) -> f32 {
        let terms = self.weights.iter().zip(features);
        let sum = terms.fold(self.intercept, |sum, (weight, value)| sum + weight * value);
        bounded(sum, LOG_ODDS_MAX)
    }
}

/// Log-odds of a probability, at most those of 0.999999 either way.
pub(crate) fn log_odds(probability: f32) -> f32 {
    // A sum of shares may be a little more than all.
    let odds = probability / (1.0 - probability.min(1.0));
    bounded(libm::logf(odds), LOG_ODDS_MAX)
}

/// Within the limit; what is not a number is as bad as can be.
#[inline(always)]
pub(crate) fn bounded(value: f32, limit: f32) -> f32 {
    let value = if -limit < value { value } else { -limit };
    if limit < value { limit } else { value }
}
