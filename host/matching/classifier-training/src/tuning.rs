//! Fine-tunes the static embeddings together with their linear head.
//!
//! For each line: drop a fifth of its rows, sum and normalize the rest, apply the head, and
//! take a gradient step on the head and the rows.

use std::sync::Arc;

use kgents_classifier::Table;
use kgents_classifier::Tuned;
use kgents_classifier::bag::{Bag, PAIR_ROWS};
use kgents_classifier::simd::{self, Kernel, dot};
use kgents_classifier::tables::{LOGIT_SCALE, WORDS_DIMENSIONS};

use crate::head::{Head, Step, Targets, subtract_targets};
use crate::random::Random;

/// Initial learning rate of the rows and the head; it decays linearly to zero.
pub(crate) const RATE: f32 = 0.01;

/// Dropout rate out of 65,536: one fifth.
const DROPOUT: u32 = 13_107;

/// Errors below this are skipped.
const SKIP: f32 = 1e-5;

/// AdaGrad's epsilon, which keeps the first learning rates finite.
const EPSILON: f32 = 1e-8;

/// An index beyond all stored rows.
const UNUSED: u32 = u32::MAX;

/// A training sample.
#[derive(Clone)]
pub(crate) struct Sample<'a> {
    pub(crate) bag: &'a Bag,
    pub(crate) targets: Targets,
    pub(crate) weight: f32,
}

/// The number of epochs and the learning rates.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) epochs: usize,
    /// The rate of the rows.
    pub(crate) rows: f32,
    /// The rate of the head.
    pub(crate) head: f32,
    pub(crate) seed: u64,
}

/// The encoder and its head in training. Its rows are those of the table, followed by the bigram
/// rows. It stores only those that a line has used, since all of them would take 10 MB.
#[derive(Debug, Clone)]
pub(crate) struct Tuning {
    table: Arc<Table>,
    /// Each row's index in `rows` and `sums`; [`UNUSED`] if no line has used it.
    indices: Vec<u32>,
    rows: Vec<[f32; WORDS_DIMENSIONS]>,
    /// Squared gradients of each row.
    sums: Vec<f32>,
    pub(crate) head: Head,
}

impl Tuning {
    /// Starts from the built-in embeddings and a zeroed head.
    pub(crate) fn new(table: &Arc<Table>, routes: usize) -> Tuning {
        Tuning {
            table: Arc::clone(table),
            indices: vec![UNUSED; table.rows() + PAIR_ROWS],
            rows: Vec::new(),
            sums: Vec::new(),
            head: Head::new(routes, WORDS_DIMENSIONS),
        }
    }

    /// Stores the rows that these lines are the first to use.
    fn add_rows(&mut self, lines: &[Sample<'_>]) {
        for (row, _) in lines.iter().flat_map(|line| line.bag.rows()) {
            if let Some(index @ &mut UNUSED) = self.indices.get_mut(row as usize) {
                *index = self.rows.len() as u32;
                self.rows.push(untuned(&self.table, row));
                self.sums.push(0.0);
            }
        }
    }

    /// Trains on the lines, shuffling them for each epoch. Ends early once `is_cancelled`.
    pub(crate) fn learn(
        &mut self,
        lines: &[Sample<'_>],
        schedule: Schedule,
        is_cancelled: &dyn Fn() -> bool,
    ) {
        self.add_rows(lines);
        simd::run(Epochs {
            tuning: self,
            lines,
            schedule,
            is_cancelled,
        });
    }

    /// Returns the quantized embeddings for inference.
    pub(crate) fn tuned(&self) -> Tuned {
        let mut tuned = Tuned {
            steps: Vec::with_capacity(self.indices.len() * WORDS_DIMENSIONS),
            scales: Vec::with_capacity(self.indices.len()),
        };
        for (index, row) in self.indices.iter().zip(0u32..) {
            let stored = self.rows.get(*index as usize).copied();
            let values = stored.unwrap_or_else(|| untuned(&self.table, row));
            let scale = kgents_classifier::quantize::quantize(&values, &mut tuned.steps);
            tuned.scales.push(scale);
        }
        tuned
    }
}

/// Returns a row before training. That of a bigram is zero.
fn untuned(table: &Table, row: u32) -> [f32; WORDS_DIMENSIONS] {
    let mut values = [0.0; WORDS_DIMENSIONS];
    if let Some((steps, scale)) = table.row(row) {
        simd::add_steps(&mut values, scale, steps);
    }
    values
}

/// A training run.
struct Epochs<'a> {
    tuning: &'a mut Tuning,
    lines: &'a [Sample<'a>],
    schedule: Schedule,
    is_cancelled: &'a dyn Fn() -> bool,
}

/// Buffers reused for every line.
#[derive(Default)]
struct Scratch {
    /// The indices of the rows that survived dropout, with their weights.
    kept: Vec<(usize, f32)>,
    shares: Vec<f32>,
}

impl Kernel for Epochs<'_> {
    type Output = ();

    #[inline(always)]
    fn run(self) {
        let mut order: Vec<usize> = (0..self.lines.len()).collect();
        let mut random = Random::seeded(self.schedule.seed);
        let mut scratch = Scratch::default();
        let steps = (self.schedule.epochs * order.len()).max(1) as f32;
        let mut taken = 0.0f32;
        for _ in 0..self.schedule.epochs {
            random.shuffle(&mut order);
            for line in order.iter().filter_map(|at| self.lines.get(*at)) {
                if (self.is_cancelled)() {
                    return;
                }
                let left = 1.0 - taken / steps;
                taken += 1.0;
                scratch.kept.clear();
                for (row, weight) in line.bag.rows() {
                    if random.next() % 65_536 >= DROPOUT {
                        let index = self.tuning.indices.get(row as usize).unwrap_or(&UNUSED);
                        scratch.kept.push((*index as usize, weight));
                    }
                }
                if !scratch.kept.is_empty() {
                    self.tuning.step(line, self.schedule, left, &mut scratch);
                }
            }
        }
    }
}

impl Tuning {
    #[inline(always)]
    fn step(&mut self, line: &Sample<'_>, schedule: Schedule, left: f32, scratch: &mut Scratch) {
        let mut vector = [0.0f32; WORDS_DIMENSIONS];
        for (row, weight) in &scratch.kept {
            if let Some(row) = self.rows.get(*row) {
                simd::add(&mut vector, *weight, row);
            }
        }
        let shorten = 1.0 / (dot(&vector, &vector) + 1e-12).sqrt();
        simd::scale(&mut vector, shorten);
        self.head.shares(&vector, &mut scratch.shares);
        let mut back = [0.0f32; WORDS_DIMENSIONS];
        let step = Step {
            rate: schedule.head * left,
            skip: SKIP,
            decay: 0.0,
            weight: line.weight,
        };
        subtract_targets(&mut scratch.shares, &line.targets);
        self.head
            .learn(&vector, &scratch.shares, step, Some(&mut back));
        if schedule.rows > 0.0 {
            simd::scale(&mut back, LOGIT_SCALE);
            // Remove the radial part of the gradient, which normalization cancels.
            let along = dot(&back, &vector);
            simd::add(&mut back, -along, &vector);
            simd::scale(&mut back, shorten);
            self.move_rows(&back, schedule.rows * left, &scratch.kept);
        }
    }

    #[inline(always)]
    fn move_rows(&mut self, back: &[f32; WORDS_DIMENSIONS], rate: f32, kept: &[(usize, f32)]) {
        let square = dot(back, back) / WORDS_DIMENSIONS as f32;
        for (at, weight) in kept {
            let (Some(row), Some(sum)) = (self.rows.get_mut(*at), self.sums.get_mut(*at)) else {
                continue;
            };
            *sum += weight * weight * square;
            simd::add(row, -(rate / (*sum + EPSILON).sqrt()) * weight, back);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bags() -> Vec<(Bag, usize)> {
        let table = Table::shipped().unwrap();
        [
            ("book me a flight to paris", 0),
            ("what is my account balance", 1),
            ("i need a plane ticket", 0),
            ("how much money do i have in the bank", 1),
        ]
        .map(|(text, route)| (Bag::of(text, table.pieces()), route))
        .to_vec()
    }

    fn train(lines: &[(Bag, usize)], seed: u64) -> Tuning {
        let mut tuning = Tuning::new(&Table::shipped().unwrap(), 2);
        let lines: Vec<Sample<'_>> = lines
            .iter()
            .map(|(bag, route)| Sample {
                bag,
                targets: [(*route, 1.0)].into(),
                weight: 1.0,
            })
            .collect();
        let schedule = Schedule {
            epochs: 8,
            rows: RATE,
            head: RATE,
            seed,
        };
        tuning.learn(&lines, schedule, &|| false);
        tuning
    }

    #[test]
    fn tuning_draws_the_lines_of_a_route_together() {
        let lines = bags();
        let table = Table::shipped().unwrap();
        let tuned = train(&lines, 1).tuned();
        let cosine = |encode: &dyn Fn(&Bag) -> Vec<f32>| {
            simd::dot(&encode(&lines[0].0), &encode(&lines[2].0))
        };
        assert!(cosine(&|bag| tuned.vector(bag)) > cosine(&|bag| table.vector(bag)));
        let mut shares = Vec::new();
        let head = train(&lines, 1).head;
        for (bag, route) in &lines {
            head.shares(&tuned.vector(bag), &mut shares);
            assert!(shares[*route] > 0.5, "{shares:?}");
        }
    }

    #[test]
    fn the_same_lines_tune_to_the_same_bits() {
        let lines = bags();
        let one = train(&lines, 1);
        let other = train(&lines, 1);
        assert_eq!(one.tuned(), other.tuned());
        assert_eq!(one.head, other.head);
        assert_ne!(one.tuned(), train(&lines, 2).tuned());
    }

    #[test]
    fn a_text_without_words_has_the_vector_of_zeros() {
        let table = Table::shipped().unwrap();
        let empty = Bag::of("", table.pieces());
        assert_eq!(table.vector(&empty), [0.0; WORDS_DIMENSIONS]);
        let tuned = Tuning::new(&table, 1).tuned();
        assert_eq!(tuned.vector(&empty), [0.0; WORDS_DIMENSIONS]);
    }
}
