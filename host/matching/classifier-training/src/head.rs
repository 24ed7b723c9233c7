//! Trains a linear head: softmax regression by stochastic gradient descent, one line at a
//! time, with an AdaGrad learning rate per route.
//!
//! Source: Duchi et al. 2011, "Adaptive Subgradient Methods"; the sum of squares is kept
//! per row instead of per number. The sums are kept with the head, so that an incremental
//! update changes established rows no more than the last epoch did.

use std::rc::Rc;

use kgents_classifier::simd::{self, dot, fade};
use kgents_classifier::tables::LOGIT_SCALE;

/// AdaGrad's epsilon, which keeps the first learning rates finite.
const EPSILON: f32 = 1e-8;

/// Weights, biases and their sums of squared gradients, one row per route.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Head {
    pub(crate) dimensions: usize,
    pub(crate) weights: Vec<f32>,
    pub(crate) biases: Vec<f32>,
    pub(crate) sums: Vec<f32>,
}

/// A line's target routes with weights that sum to 1.0. Usually there is one.
pub(crate) type Targets = Rc<[(usize, f32)]>;

/// Subtracts the targets from the predicted shares, leaving the error.
#[inline(always)]
pub(crate) fn subtract_targets(shares: &mut [f32], targets: &[(usize, f32)]) {
    for (route, part) in targets {
        if let Some(share) = shares.get_mut(*route) {
            *share -= part;
        }
    }
}

/// The parameters of a gradient step.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    /// The learning rate before AdaGrad's division.
    pub(crate) rate: f32,
    /// Errors below this are skipped, which covers most routes for most lines.
    pub(crate) skip: f32,
    /// Weight decay per full step.
    pub(crate) decay: f32,
    /// The line's weight.
    pub(crate) weight: f32,
}

impl Head {
    /// All zeros.
    pub(crate) fn new(routes: usize, dimensions: usize) -> Head {
        Head {
            dimensions,
            weights: vec![0.0; routes * dimensions],
            biases: vec![0.0; routes],
            sums: vec![0.0; routes],
        }
    }

    pub(crate) fn row(&self, route: usize) -> Option<&[f32]> {
        self.weights.chunks_exact(self.dimensions).nth(route)
    }

    /// Writes each route's softmax share for `vector` to `shares`.
    #[inline(always)]
    pub(crate) fn shares(&self, vector: &[f32], shares: &mut Vec<f32>) {
        shares.clear();
        shares.resize(self.biases.len(), 0.0);
        // A plain loop: a closure may not be inlined into the AVX2 code, which was four times slower.
        let rows = self.weights.chunks_exact(self.dimensions).zip(&self.biases);
        for (share, (row, bias)) in shares.iter_mut().zip(rows) {
            *share = LOGIT_SCALE * dot(row, vector) + bias;
        }
        simd::softmax(shares);
    }

    /// Takes one gradient step. `errors` are the predicted shares minus the targets. Adds the
    /// gradient with respect to `vector`, without the factor [`LOGIT_SCALE`], to `back` if given.
    #[inline(always)]
    pub(crate) fn learn(
        &mut self,
        vector: &[f32],
        errors: &[f32],
        step: Step,
        mut back: Option<&mut [f32]>,
    ) {
        let square = dot(vector, vector) / self.dimensions as f32;
        let rows = self.weights.chunks_exact_mut(self.dimensions);
        let rows = rows.zip(self.biases.iter_mut().zip(&mut self.sums));
        for (error, (row, (bias, sum))) in errors.iter().zip(rows) {
            let error = error * step.weight;
            if error.abs() < step.skip {
                continue;
            }
            if let Some(back) = back.as_deref_mut() {
                simd::add(back, error, row);
            }
            let gradient = error * LOGIT_SCALE;
            *sum += gradient * gradient * square;
            let rate = step.rate / (*sum + EPSILON).sqrt();
            fade(row, 1.0 - rate * step.decay, -(rate * gradient), vector);
            *bias -= rate * error;
        }
    }

    /// Returns the head for the router, with the mean row subtracted. This leaves the softmax
    /// unchanged and makes the energy score meaningful.
    pub(crate) fn centred(&self) -> kgents_classifier::tables::Head {
        let (mean, mean_bias) = self.mean();
        let mut weights = self.weights.clone();
        for row in weights.chunks_exact_mut(self.dimensions) {
            simd::add(row, -1.0, &mean);
        }
        kgents_classifier::tables::Head {
            dimensions: self.dimensions as u32,
            weights,
            biases: self.biases.iter().map(|bias| bias - mean_bias).collect(),
        }
    }

    /// The mean row and the mean bias.
    pub(crate) fn mean(&self) -> (Vec<f32>, f32) {
        let share = 1.0 / self.biases.len().max(1) as f32;
        let mut mean = vec![0.0; self.dimensions];
        for row in self.weights.chunks_exact(self.dimensions) {
            simd::add(&mut mean, share, row);
        }
        (mean, self.biases.iter().sum::<f32>() * share)
    }

    /// Builds a head for a new list of routes. An existing route keeps its row. A new one starts
    /// at the mean row, offset towards its lines by the mean row distance. Measured: as good as
    /// training from scratch.
    pub(crate) fn rearranged(&self, from: &[Result<usize, Vec<f32>>]) -> Head {
        let mut to = Head::new(0, self.dimensions);
        let (mean, mean_bias) = self.mean();
        let mut sums = self.sums.clone();
        let middle = sums.len() / 2;
        let median = match sums.get_mut(middle) {
            Some(_) => *sums.select_nth_unstable_by(middle, f32::total_cmp).1,
            None => 0.0,
        };
        let far = self.mean_distance(&mean);
        for from in from {
            let known = from.as_ref().ok().and_then(|route| {
                let bias = self.biases.get(*route)?;
                let sum = self.sums.get(*route)?;
                Some((self.row(*route)?.to_vec(), *bias, *sum))
            });
            let (row, bias, sum) = known.unwrap_or_else(|| {
                let mut row = mean.clone();
                if let Err(direction) = from {
                    simd::add(&mut row, far, direction);
                }
                (row, mean_bias, median)
            });
            to.weights.extend(row);
            to.biases.push(bias);
            to.sums.push(sum);
        }
        to
    }

    /// Returns the mean distance of the rows from `mean`, or 1.0 if that is zero.
    fn mean_distance(&self, mean: &[f32]) -> f32 {
        let mut sum = 0.0;
        for row in self.weights.chunks_exact(self.dimensions) {
            let mut row = row.to_vec();
            simd::add(&mut row, -1.0, mean);
            sum += dot(&row, &row).sqrt();
        }
        let mean = sum / self.biases.len().max(1) as f32;
        if mean > 0.0 { mean } else { 1.0 }
    }
}
