//! Weighted logistic regression, regularized towards a prior.

use kgents_classifier::tables::Logistic;

/// Maximum number of terms: the features, followed by the intercept.
const TERMS_MAX: usize = 6;

/// Maximum Newton steps. Convergence takes far fewer.
const STEPS_MAX: usize = 50;

/// One weighted training sample.
#[derive(Debug, Clone)]
pub(crate) struct Case {
    /// One finite value per weight of the prior.
    pub(crate) features: Vec<f64>,
    /// Whether this is a positive example.
    pub(crate) is_one: bool,
    /// The sample's weight, 0.0 or more.
    pub(crate) weight: f64,
}

/// Strength of the regularization towards the prior.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Regularization {
    /// Penalty on the weights' distance from the prior, measured on standardized features and
    /// added to the mean loss.
    pub(crate) weights: f64,
    /// Penalty on the intercept. May be 0.0 if there are both positive and negative cases.
    pub(crate) intercept: f64,
}

/// Fits a logistic model to the cases. Returns the prior if there are none.
pub(crate) fn fit(cases: &[Case], prior: &Logistic, penalty: Regularization) -> Logistic {
    let total: f64 = cases.iter().map(|case| case.weight).sum();
    let features = prior.weights.len();
    if total <= 0.0 || features + 1 > TERMS_MAX {
        return prior.clone();
    }
    let (means, deviations) = spread(cases, features, total);
    let scaled = |case: &Case| {
        let mut row = [0.0; TERMS_MAX];
        let known = case.features.iter().zip(means.iter().zip(&deviations));
        for (to, (x, (mean, deviation))) in row.iter_mut().zip(known) {
            *to = (x - mean) / deviation;
        }
        if let Some(one) = row.get_mut(features) {
            *one = 1.0;
        }
        row
    };
    let rows: Vec<[f64; TERMS_MAX]> = cases.iter().map(scaled).collect();
    let towards = into_scaled(prior, &means, &deviations);
    let mut found = towards;
    for _ in 0..STEPS_MAX {
        let mut gradient = [0.0; TERMS_MAX];
        let mut hessian = [[0.0; TERMS_MAX]; TERMS_MAX];
        for (row, case) in rows.iter().zip(cases) {
            let p = sigmoid(row.iter().zip(&found).map(|(x, w)| x * w).sum());
            let weight = case.weight / total;
            let off = weight * (p - if case.is_one { 1.0 } else { 0.0 });
            let curve = weight * p * (1.0 - p);
            for ((gradient, hessian), x) in gradient.iter_mut().zip(&mut hessian).zip(row) {
                *gradient += off * x;
                let products = hessian.iter_mut().zip(row);
                products.for_each(|(hessian, y)| *hessian += curve * x * y);
            }
        }
        let terms = gradient.iter_mut().zip(hessian.iter_mut().enumerate());
        for ((gradient, (at, hessian)), (found, towards)) in terms.zip(found.iter().zip(&towards)) {
            let penalty = if at == features {
                penalty.intercept
            } else {
                penalty.weights
            };
            *gradient += penalty * (found - towards);
            if let Some(diagonal) = hessian.get_mut(at) {
                // Unused terms have a zero gradient. The floor avoids dividing by zero for them.
                *diagonal += penalty.max(1e-9);
            }
        }
        let step = solve(hessian, gradient);
        // Clamp the step, because Newton's method overshoots where the loss is flat.
        let longest = step.iter().fold(0.0f64, |most, x| most.max(x.abs()));
        let shorten = if longest > 2.0 { 2.0 / longest } else { 1.0 };
        let moved = found.iter_mut().zip(&step);
        moved.for_each(|(found, step)| *found -= shorten * step);
        if longest < 1e-9 {
            break;
        }
    }
    from_scaled(&found, &means, &deviations)
}

/// The probability for log-odds.
pub(crate) fn sigmoid(log_odds: f64) -> f64 {
    1.0 / (1.0 + libm::exp(-log_odds))
}

/// Returns the log-odds of a probability, clamped to at least 1e-6 from 0 and 1.
pub(crate) fn log_odds(probability: f64) -> f64 {
    let p = probability.clamp(1e-6, 1.0 - 1e-6);
    libm::log(p / (1.0 - p))
}

/// The model's probability for these features.
pub(crate) fn predict(model: &Logistic, features: &[f64]) -> f64 {
    let terms = model.weights.iter().zip(features);
    sigmoid(terms.fold(f64::from(model.intercept), |sum, (w, x)| {
        sum + f64::from(*w) * x
    }))
}

/// Mean and standard deviation of each feature.
fn spread(cases: &[Case], features: usize, total: f64) -> (Vec<f64>, Vec<f64>) {
    let mut means = vec![0.0; features];
    for case in cases {
        let sums = means.iter_mut().zip(&case.features);
        sums.for_each(|(mean, x)| *mean += case.weight / total * x);
    }
    let mut deviations = vec![0.0; features];
    for case in cases {
        let sums = deviations.iter_mut().zip(case.features.iter().zip(&means));
        sums.for_each(|(sum, (x, mean))| *sum += case.weight / total * (x - mean) * (x - mean));
    }
    deviations
        .iter_mut()
        .for_each(|square| *square = square.sqrt() + 1e-6);
    (means, deviations)
}

fn into_scaled(model: &Logistic, means: &[f64], deviations: &[f64]) -> [f64; TERMS_MAX] {
    let mut scaled = [0.0; TERMS_MAX];
    let mut intercept = f64::from(model.intercept);
    let known = model.weights.iter().zip(means.iter().zip(deviations));
    for (to, (weight, (mean, deviation))) in scaled.iter_mut().zip(known) {
        *to = f64::from(*weight) * deviation;
        intercept += f64::from(*weight) * mean;
    }
    if let Some(last) = scaled.get_mut(model.weights.len()) {
        *last = intercept;
    }
    scaled
}

fn from_scaled(scaled: &[f64; TERMS_MAX], means: &[f64], deviations: &[f64]) -> Logistic {
    let mut intercept = scaled.get(means.len()).copied().unwrap_or(0.0);
    let mut weights = Vec::new();
    for (weight, (mean, deviation)) in scaled.iter().zip(means.iter().zip(deviations)) {
        let weight = weight / deviation;
        intercept -= weight * mean;
        weights.push(weight as f32);
    }
    let intercept = intercept as f32;
    Logistic { intercept, weights }
}

/// Solves `matrix` · x = `right` by Gaussian elimination. The matrix is positive definite, so
/// no pivoting is needed.
fn solve(
    mut matrix: [[f64; TERMS_MAX]; TERMS_MAX],
    mut right: [f64; TERMS_MAX],
) -> [f64; TERMS_MAX] {
    for at in 0..TERMS_MAX {
        let (Some(row), Some(value)) = (matrix.get(at).copied(), right.get(at).copied()) else {
            break;
        };
        let pivot = row.get(at).copied().unwrap_or(1.0);
        for (other, (below, right)) in matrix.iter_mut().zip(&mut right).enumerate() {
            if other == at {
                continue;
            }
            let factor = below.get(at).copied().unwrap_or(0.0) / pivot;
            let terms = below.iter_mut().zip(&row);
            terms.for_each(|(below, row)| *below -= factor * row);
            *right -= factor * value;
        }
    }
    for (at, (x, row)) in right.iter_mut().zip(&matrix).enumerate() {
        *x /= row.get(at).copied().unwrap_or(1.0);
    }
    right
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const FREE: Regularization = Regularization {
        weights: 1e-9,
        intercept: 0.0,
    };

    fn prior(weights: &[f32]) -> Logistic {
        Logistic {
            intercept: 0.5,
            weights: weights.to_vec(),
        }
    }

    #[test]
    fn a_fit_recovers_the_observed_proportions() {
        let case = |x: f64, is_one, weight| Case {
            features: vec![x],
            is_one,
            weight,
        };
        let cases = [
            case(0.0, true, 1.0),
            case(0.0, false, 3.0),
            case(1.0, true, 9.0),
            case(1.0, false, 1.0),
        ];
        let found = fit(&cases, &prior(&[0.0]), FREE);
        assert!((predict(&found, &[0.0]) - 0.25).abs() < 1e-4);
        assert!((predict(&found, &[1.0]) - 0.9).abs() < 1e-4);
    }

    #[test]
    fn no_cases_or_strong_regularization_keep_the_prior() {
        let prior = prior(&[2.0, -1.0]);
        assert_eq!(fit(&[], &prior, FREE), prior);
        let cases = [Case {
            features: vec![3.0, 5.0],
            is_one: false,
            weight: 1.0,
        }];
        let penalty = Regularization {
            weights: 1e6,
            intercept: 1e6,
        };
        let found = fit(&cases, &prior, penalty);
        let features = [3.0, 5.0];
        let off = predict(&found, &features) - predict(&prior, &features);
        assert!(off.abs() < 1e-4, "{found:?}");
    }

    proptest! {
        #[test]
        fn any_cases_give_finite_numbers(
            cases in prop::collection::vec((-30f64..30.0, -1f64..1.0, any::<bool>()), 0..30),
        ) {
            let cases: Vec<Case> = cases
                .into_iter()
                .map(|(a, b, is_one)| Case { features: vec![a, b], is_one, weight: 1.0 })
                .collect();
            let penalty = Regularization { weights: 1e-3, intercept: 1e-3 };
            let found = fit(&cases, &prior(&[1.0, 1.0]), penalty);
            prop_assert!(found.intercept.is_finite());
            prop_assert!(found.weights.iter().all(|weight| weight.is_finite()));
        }
    }
}
