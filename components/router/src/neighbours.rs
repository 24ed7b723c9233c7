//! Nearest-neighbour search over the training examples.

use crate::confidence::bounded;
use crate::model::Examples;
use crate::quantized::{self, Quantized};
use crate::top_k::{best, sorted};
use std::ops::Range;

/// Maximum number of neighbours that are averaged.
pub(crate) const NEIGHBOURS_MAX: usize = 10;

/// The indexes and cosines of at most [`NEIGHBOURS_MAX`] examples, best first.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Nearest(Vec<(u32, f32)>);

impl Nearest {
    /// Finds the nearest examples within `ranges`.
    pub(crate) fn among(
        examples: &Examples,
        ranges: &[Range<usize>],
        question: &Quantized,
    ) -> Self {
        let mut cosines = Vec::new();
        for range in ranges {
            let (steps, scales) = examples.within(range.clone(), question);
            let mut sums = vec![0; scales.len()];
            quantized::bytes(steps, question.steps(), &mut sums);
            quantized::scaled(&sums, scales, question.scale(), &mut cosines);
        }
        let mut nearest = best(&cosines, NEIGHBOURS_MAX);
        for (at, _) in &mut nearest {
            *at = example_index(ranges, *at as usize) as u32;
        }
        Self(nearest)
    }

    /// Scores the same examples with another encoder's vectors.
    pub(crate) fn rescore(&self, examples: &Examples, question: &Quantized) -> Self {
        let cosine = |&(example_index, _): &(u32, f32)| {
            let (steps, scales) =
                examples.within(example_index as usize..example_index as usize + 1, question);
            let mut sum = 0;
            quantized::bytes(steps, question.steps(), std::slice::from_mut(&mut sum));
            let scale = scales.first().copied().unwrap_or(0.0);
            (example_index, sum as f32 * scale * question.scale())
        };
        Self(sorted(self.0.iter().map(cosine)))
    }

    /// Returns the mean of up to `count` best cosines; 0.0 if there are no examples.
    pub(crate) fn mean(&self, count: usize) -> f32 {
        let best = self.0.get(..count).unwrap_or(&self.0);
        let cosines = best.iter().map(|(_, cosine)| bounded(*cosine, 1.0));
        cosines.fold(0.0, |sum, cosine| sum + cosine) / best.len().max(1) as f32
    }
}

/// Maps an offset into the concatenated `ranges` back to an example index.
fn example_index(ranges: &[Range<usize>], mut offset: usize) -> usize {
    for range in ranges {
        match offset.checked_sub(range.len()) {
            Some(rest) => offset = rest,
            None => return range.start + offset,
        }
    }
    0
}

impl Examples {
    /// Prefetches these examples into the CPU cache. A loop that only loads has many cache misses in
    /// flight at once, whereas the multiplying loop has few.
    #[inline(always)]
    pub(crate) fn prefetch(&self, range: &Range<usize>, question: &Quantized) {
        /// Size of a cache line in bytes.
        const LINE: usize = 64;
        let (steps, scales) = self.within(range.clone(), question);
        let mut bits = 0;
        for scale in scales.iter().step_by(LINE / size_of::<f32>()) {
            bits ^= scale.to_bits();
        }
        for lines in steps.as_chunks::<{ 4 * LINE }>().0 {
            bits ^= lines.iter().step_by(LINE).fold(0, |bits, step| bits ^ step) as u32;
        }
        std::hint::black_box(bits);
    }

    /// Returns the steps and scales of a range of examples, which have the question's dimensions.
    fn within(&self, range: Range<usize>, question: &Quantized) -> (&[i8], &[f32]) {
        let dimensions = question.steps().len();
        let steps = range.start.saturating_mul(dimensions)..range.end.saturating_mul(dimensions);
        (
            self.steps.get(steps).unwrap_or_default(),
            self.scales.get(range).unwrap_or_default(),
        )
    }
}

#[cfg(test)]
#[allow(
    clippy::single_range_in_vec_init,
    clippy::reversed_empty_ranges,
    reason = "lists of one range, and empty ranges, are test inputs"
)]
mod tests {
    use super::*;

    fn examples(vectors: &[[i8; 3]]) -> Examples {
        Examples {
            steps: vectors.iter().flatten().copied().collect(),
            scales: vec![1.0 / 127.0; vectors.len()],
        }
    }

    #[test]
    fn cosines_match_the_unquantized_vectors() {
        let table = examples(&[[127, 0, 0], [0, 127, 0], [-127, 0, 0], [76, 101, 0]]);
        let question = Quantized::of(&[0.6, 0.8, 0.0]).unwrap();
        let nearest = Nearest::among(&table, &[0..4], &question);
        let expected = [(3, 1.0), (1, 0.8), (0, 0.6), (2, -0.6)];
        for (found, (example_index, cosine)) in nearest.0.iter().zip(expected) {
            assert!(
                found.0 == example_index && (found.1 - cosine).abs() < 0.01,
                "{nearest:?}"
            );
        }
    }

    #[test]
    fn rescoring_uses_only_the_same_examples() {
        let near = [127, 0, 0];
        let far = [0, 127, 0];
        let mut one = vec![far; 20];
        one[2..7].fill(near);
        one[12..].fill(near);
        let mut other = vec![near; 20];
        other[2..7].fill(far);
        other[12..16].fill(far);
        let question = Quantized::of(&[1.0, 0.0, 0.0]).unwrap();
        let nearest = Nearest::among(&examples(&one), &[1..8, 10..17], &question);
        let rescore = nearest.rescore(&examples(&other), &question);
        assert_eq!((rescore.0.len(), rescore.0[0].0), (NEIGHBOURS_MAX, 16));
        assert!((rescore.mean(2) - 0.5).abs() < 1e-3, "{rescore:?}");
    }

    #[test]
    fn only_the_given_ranges_are_searched() {
        let table = examples(&[[127, 0, 0], [0, 127, 0], [0, 0, 127]]);
        let question = Quantized::of(&[1.0, 0.0, 0.0]).unwrap();
        assert_eq!(Nearest::among(&table, &[1..3], &question).mean(1), 0.0);
        let none = Nearest::among(&table, &[], &question);
        assert_eq!((none.mean(1), none.mean(2)), (0.0, 0.0));
        let beyond = Nearest::among(&table, &[2..9, 5..1], &question);
        assert!(beyond.0.is_empty(), "an invalid range is empty");
    }

    #[test]
    fn the_mean_covers_only_the_best_cosines() {
        let table = examples(&[[0, 0, 127], [127, 0, 0], [0, 127, 0], [127, 0, 0]]);
        let question = Quantized::of(&[1.0, 0.0, 0.0]).unwrap();
        let mean = |count| Nearest::among(&table, &[0..4], &question).mean(count);
        assert!((mean(2) - 1.0).abs() < 1e-3 && (mean(4) - 0.5).abs() < 1e-3);
        assert!(
            (mean(9) - 0.5).abs() < 1e-3,
            "with fewer examples, the mean is over all of them"
        );
    }

    #[test]
    fn the_largest_vectors_do_not_overflow() {
        let dimensions = crate::model::DIMENSIONS_MAX as usize;
        let table = Examples {
            steps: vec![-127; dimensions],
            scales: vec![f32::MAX],
        };
        let question = Quantized::of(&vec![f32::MAX; dimensions]).unwrap();
        let nearest = Nearest::among(&table, &[0..1], &question);
        assert_eq!(nearest.mean(1), -1.0);
    }

    #[test]
    fn a_question_of_zeros_resembles_nothing() {
        let question = Quantized::of(&[0.0, -0.0, 0.0]).unwrap();
        let nearest = Nearest::among(&examples(&[[127, 0, 0]]), &[0..1], &question);
        assert_eq!(nearest.mean(1), 0.0);
    }
}
