//! The weights for agents without examples, fitted on small meshes of such agents.

use crate::lines::Line;
use crate::logistic;
use crate::tier::{digits, observe, report, weights};
use kgents_router::calibration::Tier;
use serde_json::{Value, json};

/// Coverage to reach at the default threshold. The goal is 0.70 on other cards; the rest is
/// margin.
const COVERAGE_MIN: f64 = 0.76;

/// The intercept is raised in steps of this many log-odds, at most `STEPS_MAX` times.
const STEP: f32 = 0.025;
const STEPS_MAX: usize = 80;

/// Fits the tier's `thin` weights by regression, then raises their intercept until coverage at
/// the default threshold reaches [`COVERAGE_MIN`].
pub fn fit(mut tier: Tier, lines: &[Line]) -> Tier {
    let mut best = Vec::new();
    let mut rest = Vec::new();
    for line in lines {
        observe(line, &tier.ranking, line.weight, &mut best, &mut rest);
    }
    tier.thin = weights(&logistic::fit(&best));
    println!("thin cards, by regression: {}", figures(&tier, lines));
    for _ in 0..STEPS_MAX {
        if report(&tier, lines).coverage >= COVERAGE_MIN {
            break;
        }
        tier.thin.intercept += STEP;
    }
    println!("thin cards, fitted: {}", figures(&tier, lines));
    tier
}

/// The tier's metrics on these lines, for `calibration.json`.
pub fn figures(tier: &Tier, lines: &[Line]) -> Value {
    let metrics = report(tier, lines);
    json!({
        "lines": metrics.lines,
        "top1": digits(metrics.top1),
        "ece": digits(metrics.ece),
        "precision_at_0.8": digits(metrics.precision),
        "coverage_at_0.8": digits(metrics.coverage),
    })
}
