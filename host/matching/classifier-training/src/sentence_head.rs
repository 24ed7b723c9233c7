//! Trains the linear head over sentence embeddings.

use kgents_classifier::simd::{self, Kernel};
use kgents_classifier::tables::Examples;

use crate::head::{Head, Step, Targets, subtract_targets};
use crate::ports::Judge;
use crate::random::Random;

/// Initial learning rate; it decays linearly to zero.
pub(crate) const RATE: f32 = 0.03;

/// Errors below this are skipped.
const SKIP: f32 = 1e-3;

/// Weight decay per full step.
const DECAY: f32 = 3e-3;

/// A training sample.
#[derive(Clone)]
pub(crate) struct Sentence {
    /// Index of the sample's vector.
    pub(crate) at: usize,
    pub(crate) targets: Targets,
    pub(crate) weight: f32,
}

/// A training run.
pub(crate) struct Epochs<'a> {
    pub(crate) head: &'a mut Head,
    pub(crate) vectors: &'a Examples,
    pub(crate) lines: &'a [Sentence],
    pub(crate) epochs: usize,
    pub(crate) rate: f32,
    pub(crate) seed: u64,
    /// Ends the run early if it is cancelled.
    pub(crate) judge: &'a dyn Judge,
}

impl Epochs<'_> {
    /// Trains on the lines, shuffling them for each epoch.
    pub(crate) fn learn(self) {
        simd::run(self);
    }
}

impl Kernel for Epochs<'_> {
    type Output = ();

    #[inline(always)]
    fn run(self) {
        let dimensions = self.head.dimensions;
        let mut order: Vec<usize> = (0..self.lines.len()).collect();
        let mut random = Random::seeded(self.seed);
        let mut vector = vec![0.0f32; dimensions];
        let mut shares = Vec::new();
        let steps = (self.epochs * order.len()).max(1) as f32;
        let mut taken = 0.0f32;
        for _ in 0..self.epochs {
            random.shuffle(&mut order);
            for line in order.iter().filter_map(|at| self.lines.get(*at)) {
                if self.judge.is_cancelled() {
                    return;
                }
                let rate = self.rate * (1.0 - taken / steps);
                taken += 1.0;
                let from = line.at * dimensions;
                let steps = self.vectors.steps.get(from..from + dimensions);
                let (Some(steps), Some(scale)) = (steps, self.vectors.scales.get(line.at)) else {
                    continue;
                };
                // A line without a sentence vector trains only the static tier.
                if steps.iter().all(|step| *step == 0) {
                    continue;
                }
                vector.fill(0.0);
                simd::add_steps(&mut vector, *scale, steps);
                self.head.shares(&vector, &mut shares);
                let step = Step {
                    rate,
                    skip: SKIP,
                    decay: DECAY,
                    weight: line.weight,
                };
                subtract_targets(&mut shares, &line.targets);
                self.head.learn(&vector, &shares, step, None);
            }
        }
    }
}
