//! Sketches: a 4-bit quantization of a stored vector, with its error. A sketch gives an upper
//! bound on the cosine with a query and is half the size, so a scan compares in full only the
//! vectors that can pass its threshold. The pruning is lossless for any vectors.

use crate::DIMENSIONS;
use crate::vector::Quantized;

/// Size of a sketch in bytes, at two values per byte.
pub(crate) const PAIRS: usize = DIMENSIONS / 2;

/// Quantization step for a unit vector: the optimum for 16 levels and normally distributed
/// values. Source: Max, "Quantizing for minimum distortion", 1960: 0.3352 standard deviations,
/// each 1/√384 here.
const LEVEL: f32 = 0.3352 / 19.595_918;

/// Largest magnitude of a query's step: a lane's 12 products of up to 15 × 127 fit an i16.
const STEP_MAX: f32 = 127.0;

/// Margin for the rounding errors of a bound and an exact cosine, each a few times 2^-24.
const ROUNDING: f32 = 1e-5;

/// A 4-bit approximation of a vector, with its quantization error.
#[derive(Debug, Clone, PartialEq)]
pub struct Sketch {
    /// Quantization levels: the vector's first half in the low nibbles, its second in the high ones.
    /// Level n stands for n - 7.5 times [`LEVEL`].
    pub(crate) levels: [u8; PAIRS],
    /// Distance from the vector.
    distance: f32,
}

impl Sketch {
    /// Sketches a stored vector.
    #[must_use]
    pub fn of(vector: &Quantized) -> Sketch {
        let mut squares = 0.0;
        let mut level = |value: &i8| {
            let exact = f32::from(*value) * vector.scale;
            let level = (exact / LEVEL + 8.0).clamp(0.0, 15.0) as u8;
            let rest = exact - (f32::from(level) - 7.5) * LEVEL;
            squares += rest * rest;
            level
        };
        let mut levels = [0; PAIRS];
        let (first, second) = vector.values.split_at(PAIRS);
        for (both, (low, high)) in levels.iter_mut().zip(first.iter().zip(second)) {
            *both = level(low) | level(high) << 4;
        }
        Sketch {
            levels,
            distance: squares.sqrt(),
        }
    }
}

/// A query quantized for comparison with sketches.
#[derive(Debug, Clone)]
pub(crate) struct CoarseQuery {
    /// At most [`STEP_MAX`] in magnitude.
    pub(crate) steps: Box<[i8; DIMENSIONS]>,
    /// 15 times the sum of all steps.
    sum: i32,
    /// The query's step size times half a level.
    scale: f32,
    /// Distance from the query.
    distance: f32,
}

impl CoarseQuery {
    /// Quantizes the unit query whose values are `steps` times `step`.
    pub(crate) fn of(steps: &[i16; DIMENSIONS], step: f32) -> CoarseQuery {
        let exact = steps.map(|value| f32::from(value) * step);
        let largest = exact.iter().fold(0.0f32, |max, value| max.max(value.abs()));
        let size = (largest / STEP_MAX).max(f32::MIN_POSITIVE);
        let steps = exact.map(|value| (value / size).round().clamp(-STEP_MAX, STEP_MAX) as i8);
        let rests = exact.iter().zip(&steps);
        let squares: f32 = rests
            .map(|(value, step)| (value - f32::from(*step) * size).powi(2))
            .sum();
        CoarseQuery {
            sum: steps.iter().map(|step| 15 * i32::from(*step)).sum(),
            steps: Box::new(steps),
            scale: size * LEVEL / 2.0,
            distance: squares.sqrt(),
        }
    }

    /// Returns an upper bound on the cosine: the approximate product (from the sum of steps times
    /// levels) plus the most that both quantization errors can add.
    #[inline(always)]
    pub(crate) fn bound(&self, product: i32, sketch: &Sketch) -> f32 {
        let coarse = (2 * product - self.sum) as f32 * self.scale;
        coarse + sketch.distance * (1.0 + self.distance) + (self.distance + ROUNDING)
    }
}

/// The inputs and output of a scan over sketches.
pub(crate) struct Bounds<'a> {
    pub(crate) query: &'a CoarseQuery,
    pub(crate) sketches: &'a [Sketch],
    /// One upper bound per sketch.
    pub(crate) out: &'a mut [f32],
}

/// Number of 16-bit accumulators, sized for SIMD.
const LANES: usize = 32;

// The lanes cover all pairs, and each sums at most the 12 products that STEP_MAX allows for.
const _: () = assert!(PAIRS.is_multiple_of(LANES) && 2 * PAIRS / LANES <= 12);

impl Bounds<'_> {
    /// The portable implementation.
    pub(crate) fn compute(self) {
        let (first, second) = self.query.steps.split_at(PAIRS);
        for (out, sketch) in self.out.iter_mut().zip(self.sketches) {
            let mut sums = [0i16; LANES];
            let (levels, _) = sketch.levels.as_chunks::<LANES>();
            let steps = first.chunks(LANES).zip(second.chunks(LANES));
            for (levels, (low, high)) in levels.iter().zip(steps) {
                for (((sum, both), low), high) in sums.iter_mut().zip(levels).zip(low).zip(high) {
                    *sum += i16::from(both & 15) * i16::from(*low);
                    *sum += i16::from(both >> 4) * i16::from(*high);
                }
            }
            let product = sums.iter().map(|sum| i32::from(*sum)).sum();
            *out = self.query.bound(product, sketch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::Kernel;
    use crate::query::Query;
    use crate::vector::{Embedding, quantize};
    use proptest::prelude::*;

    /// Generates arbitrary unit vectors, including unrealistic ones dominated by a few outliers.
    fn embedding() -> impl Strategy<Value = Embedding> {
        let value = prop_oneof![8 => -1.0f32..1.0, 1 => -60.0f32..60.0, 4 => Just(0.0)];
        prop::collection::vec(value, DIMENSIONS).prop_filter_map("no direction", |values| {
            Embedding::normalised(&values.try_into().unwrap()).ok()
        })
    }

    proptest! {
        #[test]
        fn a_cosine_is_never_above_its_bound(
            query in embedding(),
            vectors in prop::collection::vec(embedding(), 1..9),
        ) {
            let mut rows: Vec<Quantized> = vectors.iter().map(quantize).collect();
            rows.push(quantize(&query));
            let sketches: Vec<Sketch> = rows.iter().map(Sketch::of).collect();
            let mut exact = Vec::new();
            let mut bounds = Vec::new();
            for kernel in Kernel::available() {
                let query = Query::with(kernel, &query);
                query.scores(&rows, &mut exact);
                query.bounds(&sketches, &mut bounds);
                for (cosine, bound) in exact.iter().zip(&bounds) {
                    prop_assert!(cosine <= bound, "{cosine} above {bound}, {}", kernel.name());
                }
            }
        }

        #[test]
        fn scores_above_the_threshold_are_exact_and_others_stay_below(
            query in embedding(),
            vectors in prop::collection::vec(embedding(), 1..9),
            threshold in -0.3f32..0.5,
        ) {
            let mut rows: Vec<Quantized> = vectors.iter().map(quantize).collect();
            rows.push(quantize(&query));
            let sketches: Vec<Sketch> = rows.iter().map(Sketch::of).collect();
            let query = Query::new(&query);
            let mut exact = Vec::new();
            let mut found = Vec::new();
            query.scores(&rows, &mut exact);
            query.scores_above(threshold, &rows, &sketches, &mut found);
            for (exact, found) in exact.iter().zip(&found) {
                prop_assert!(exact == found || exact.max(*found) <= threshold);
            }
        }
    }

    #[test]
    fn an_unrelated_vector_has_a_low_bound() {
        let wave = |speed: f32| {
            let values = std::array::from_fn(|at| (at as f32 * speed).sin());
            Embedding::normalised(&values).unwrap()
        };
        let query = wave(0.7);
        let other = quantize(&wave(1.3));
        let mut bounds = Vec::new();
        Query::new(&query).bounds(&[Sketch::of(&other)], &mut bounds);
        assert!(bounds[0] < 0.25, "{bounds:?}");
    }
}
