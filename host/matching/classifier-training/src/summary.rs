//! Computes a report's metrics from the cross-validation results.

use kgents_classifier::{ConfusedRoute, RouteReport, TierReport};

use crate::calibration::{FittedCalibration, Tier, probabilities};
use crate::cross_validation::{Kind, Observation};
use crate::encoded_set::EncodedSet;
use crate::measures::{self, Outcome};

/// Computes one tier's metrics. Background lines are resampled to a fifth of the total, the
/// out-of-scope rate that the calibration assumes.
pub(crate) fn tier(
    tier: Tier,
    fitted: &FittedCalibration,
    seen: &[Observation],
    is_right: impl Fn(&Observation) -> bool,
) -> TierReport {
    let own = seen.iter().filter(|seen| seen.kind == Kind::InScope);
    let in_scope = own.clone().count();
    let background = seen.iter().filter(|seen| seen.kind == Kind::Background);
    let out_of_scope = background.clone().count();
    let outcomes: Vec<Outcome> = own
        .chain(background.cycle().take(in_scope / 4))
        .map(|seen| {
            let (in_scope, confidence) = probabilities(&fitted.calibration, tier, seen);
            let right = seen.right.map(|route| route as u32);
            Outcome {
                right,
                // Another skill of the correct agent also counts as correct.
                best: right.filter(|_| is_right(seen)).or(Some(seen.best as u32)),
                in_scope: in_scope as f32,
                confidence: confidence as f32,
            }
        })
        .collect();
    TierReport {
        in_scope,
        out_of_scope,
        accuracy: measures::accuracy(&outcomes),
        macro_f1: measures::macro_f1(&outcomes),
        oos_auroc: measures::oos_auroc(&outcomes),
        oos_f1: measures::oos_f1(&outcomes, fitted.in_scope_min),
        fpr95: measures::fpr95(&outcomes),
        ece: measures::ece(&outcomes),
        in_scope_min: fitted.in_scope_min,
    }
}

/// Summarizes the held-out predictions for each route.
pub(crate) fn by_route(encoded_set: &EncodedSet, seen: &[Observation]) -> Vec<RouteReport> {
    let routes = &encoded_set.training_set.routes;
    let mut all: Vec<(usize, usize, Vec<usize>)> = vec![Default::default(); routes.len()];
    for seen in seen.iter().filter(|seen| seen.kind == Kind::InScope) {
        let right = seen.right.unwrap_or(usize::MAX);
        if let Some((held_out, correct, taken)) = all.get_mut(right) {
            *held_out += 1;
            if encoded_set.is_same_agent(right, seen.best) {
                *correct += 1;
            } else {
                taken.push(seen.best);
            }
        }
    }
    let report = |(route, (held_out, right, mut taken)): (&crate::Route, (_, _, Vec<usize>))| {
        taken.sort_unstable();
        let runs = taken.chunk_by(|one, other| one == other);
        // On a tie, the route with the lowest index wins.
        let most = runs.rev().max_by_key(|run| run.len());
        let taken_by = most.and_then(|run| {
            let taker = routes.get(*run.first()?)?;
            Some(ConfusedRoute {
                agent: taker.agent.clone(),
                cluster: taker.cluster.clone(),
                skill: taker.skill.clone(),
                lines: run.len(),
            })
        });
        RouteReport {
            agent: route.agent.clone(),
            cluster: route.cluster.clone(),
            skill: route.skill.clone(),
            held_out,
            right,
            taken_by,
        }
    };
    routes.iter().zip(all).map(report).collect()
}
