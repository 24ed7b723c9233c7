//! Quantized vectors. Integer dot products are exact, so they are the same on every machine.
//! They are also much cheaper than floats, whose NaNs the engine canonicalises after each
//! operation.

/// Largest step in an example's vector, which is stored as bytes.
pub(crate) const BYTE_MAX: i16 = 127;

/// Largest step in a question's vector. The sum of [`DIMENSIONS_MAX`] products with an example stays
/// within 32 bits, and the rounding error is a tenth of the examples' own.
///
/// [`DIMENSIONS_MAX`]: crate::model::DIMENSIONS_MAX
const QUESTION_MAX: i16 = 2_047;

/// Adding this (1.5 × 2²³) rounds a float to an integer and leaves that in the low bits.
pub(crate) const ROUNDING: f32 = 12_582_912.0;

/// A question's vector.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Quantized {
    steps: Vec<i16>,
    scale: f32,
}

/// A head's rows.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Rows {
    steps: Vec<i16>,
    /// One per row.
    scales: Vec<f32>,
}

impl Quantized {
    /// Quantizes a vector. Returns `None` if a number is not finite.
    pub(crate) fn of(vector: &[f32]) -> Option<Self> {
        let mut steps = vec![0; vector.len()];
        let scale = round(vector, QUESTION_MAX, &mut steps)?;
        Some(Self { steps, scale })
    }

    pub(crate) fn steps(&self) -> &[i16] {
        &self.steps
    }

    /// The value of one step; 0.0 for the zero vector.
    pub(crate) fn scale(&self) -> f32 {
        self.scale
    }
}

impl Rows {
    /// Quantizes rows of `dimensions` finite numbers each.
    pub(crate) fn of(rows: &[f32], dimensions: usize) -> Self {
        // Limit the steps so that a dot product with a question fits 32 bits. Up to 512
        // dimensions, the limit is the same as a question's.
        let overflow_limit = i32::MAX as usize / (QUESTION_MAX as usize * dimensions.max(1));
        let step_max = i16::try_from(overflow_limit)
            .unwrap_or(QUESTION_MAX)
            .min(QUESTION_MAX);
        let mut steps = vec![0; rows.len()];
        let rows = rows.chunks_exact(dimensions.max(1));
        let rows = rows.zip(steps.chunks_exact_mut(dimensions.max(1)));
        let scales = rows.map(|(row, steps)| round(row, step_max, steps).unwrap_or(0.0));
        let scales = scales.collect();
        Self { steps, scales }
    }

    /// Returns the dot product of each row with the question.
    pub(crate) fn products(&self, question: &Quantized) -> Vec<f32> {
        let mut sums = vec![0; self.scales.len()];
        shorts(&self.steps, &question.steps, &mut sums);
        let mut products = Vec::new();
        scaled(&sums, &self.scales, question.scale, &mut products);
        products
    }
}

/// Converts integer dot products to floats, and appends them to `products`.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn scaled(sums: &[i32], scales: &[f32], scale: f32, products: &mut Vec<f32>) {
    let first = products.len();
    products.extend_from_slice(scales);
    let new = products.get_mut(first..).unwrap_or_default();
    for (product, sum) in new.iter_mut().zip(sums) {
        *product = *sum as f32 * *product * scale;
    }
}

/// Quantizes `vector` into `steps`, which must be zeroed. Returns the value of one step, or `None` if
/// a number is not finite.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn round(vector: &[f32], step_max: i16, steps: &mut [i16]) -> Option<f32> {
    // Absolute floats sort like their bits, with infinity and NaN last.
    let mut largest = 0;
    for x in vector {
        largest = largest.max(x.abs().to_bits().cast_signed());
    }
    let largest = f32::from_bits(largest.cast_unsigned());
    let steps_per_unit = f32::from(step_max) / largest;
    if !largest.is_finite() {
        return None;
    }
    if !steps_per_unit.is_finite() {
        // All zeros, or too small to scale.
        return Some(0.0);
    }
    for (step, x) in steps.iter_mut().zip(vector) {
        *step = self::step(*x, steps_per_unit);
    }
    Some(largest / f32::from(step_max))
}

/// Rounds `x * steps_per_unit` to the nearest integer, ties to even.
#[inline(always)]
fn step(x: f32, steps_per_unit: f32) -> i16 {
    (x * steps_per_unit + ROUNDING).to_bits() as i16
}

#[cfg(target_family = "wasm")]
pub(crate) use blocks::bytes;
#[cfg(target_family = "wasm")]
use blocks::shorts;

#[cfg(not(target_family = "wasm"))]
pub(crate) use plain as bytes;
#[cfg(not(target_family = "wasm"))]
use plain as shorts;

/// Writes the dot product of each vector with the question to `sums`.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn plain<T: Copy + Into<i32>>(vectors: &[T], question: &[i16], sums: &mut [i32]) {
    let vectors = vectors.chunks_exact(question.len().max(1));
    for (vector, sum) in vectors.zip(sums) {
        *sum = dot(vector, question);
    }
}

fn dot<T: Copy + Into<i32>>(vector: &[T], question: &[i16]) -> i32 {
    let products = vector.iter().zip(question);
    products.map(|(a, b)| (*a).into() * i32::from(*b)).sum()
}

/// SIMD dot products, eight elements at a time. The compiler does not generate these: it widens to
/// 32 bits first, which needs SSE 4.1 to multiply.
///
/// The functions are never inlined, because the engine keeps a loop's values in registers only in
/// a small function.
#[cfg(target_family = "wasm")]
mod blocks {
    use super::dot;
    use core::arch::wasm32::{
        i16x8, i16x8_extend_low_i8x16, i32x4_add, i32x4_dot_i16x8, i32x4_extract_lane,
        i32x4_shuffle, i32x4_splat, i64x2_splat, v128,
    };
    use core::hint::black_box;

    /// Elements per unrolled block: one whole static-encoder vector. Each loop iteration also costs a
    /// deadline check.
    const BLOCK: usize = 64;

    /// The sums of a block's products, in four lanes.
    macro_rules! lanes {
        ($vector:expr, $question:expr, $eight:ident) => {{
            // Hide both from the optimiser, which would otherwise try to keep the whole question in
            // registers and run out of them.
            let vector: &[_; BLOCK] = black_box($vector);
            let question: &[i16; BLOCK] = black_box($question);
            let eights = vector
                .as_chunks::<8>()
                .0
                .iter()
                .zip(question.as_chunks::<8>().0);
            let mut lanes = i32x4_splat(0);
            for (a, b) in eights {
                lanes = i32x4_add(lanes, i32x4_dot_i16x8($eight(a), shorts_of(b)));
            }
            lanes
        }};
    }

    macro_rules! sums {
        ($name:ident, $number:ty, $eight:ident) => {
            #[target_feature(enable = "simd128")]
            #[inline(never)]
            pub(crate) fn $name(vectors: &[$number], question: &[i16], sums: &mut [i32]) {
                let (blocks, rest) = question.as_chunks::<BLOCK>();
                if let ([question], []) = (blocks, rest) {
                    for (vector, sum) in vectors.as_chunks::<BLOCK>().0.iter().zip(sums) {
                        *sum = across(lanes!(vector, question, $eight));
                    }
                    return;
                }
                let vectors = vectors.chunks_exact(question.len().max(1));
                for (vector, sum) in vectors.zip(sums) {
                    let (vectors, vector_rest) = vector.as_chunks::<BLOCK>();
                    let mut total = i32x4_splat(0);
                    for (vector, question) in vectors.iter().zip(blocks) {
                        total = i32x4_add(total, lanes!(vector, question, $eight));
                    }
                    *sum = across(total) + dot(vector_rest, rest);
                }
            }
        };
    }

    sums!(bytes, i8, bytes_of);
    sums!(shorts, i16, shorts_of);

    #[target_feature(enable = "simd128")]
    #[inline]
    fn across(lanes: v128) -> i32 {
        let halves = i32x4_add(lanes, i32x4_shuffle::<2, 3, 0, 1>(lanes, lanes));
        let all = i32x4_add(halves, i32x4_shuffle::<1, 0, 3, 2>(halves, halves));
        i32x4_extract_lane::<0>(all)
    }

    #[target_feature(enable = "simd128")]
    #[inline]
    fn bytes_of(eight: &[i8; 8]) -> v128 {
        let eight = i64::from_le_bytes(eight.map(i8::cast_unsigned));
        i16x8_extend_low_i8x16(i64x2_splat(eight))
    }

    #[target_feature(enable = "simd128")]
    #[inline]
    fn shorts_of(eight: &[i16; 8]) -> v128 {
        let [a, b, c, d, e, f, g, h] = *eight;
        i16x8(a, b, c, d, e, f, g, h)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(length: usize) -> Vec<f32> {
        (0..length)
            .map(|i| ((i * 37 % 64) as f32 - 31.5) / 150.0)
            .collect()
    }

    #[test]
    fn rounding_costs_at_most_half_a_step() {
        let vector = vector(64);
        let steps = Quantized::of(&vector).unwrap();
        for (x, step) in vector.iter().zip(&steps.steps) {
            assert!((f32::from(*step) * steps.scale - x).abs() <= steps.scale * 0.51);
        }
        assert!(steps.scale < 1e-3);
    }

    #[test]
    fn products_match_the_float_products() {
        for dimensions in [1, 63, 64, 384, 1_024] {
            let row = vector(dimensions + 7);
            let question = vector(dimensions);
            let row = &row[7..];
            let exact: f32 = row.iter().zip(&question).map(|(a, b)| a * b).sum();
            let products = Rows::of(row, dimensions).products(&Quantized::of(&question).unwrap());
            // Each side's rounding error is at most 1/2000 of its largest element, which is 0.21.
            let bound = 1e-4 * dimensions as f32 * 0.21;
            assert!((products[0] - exact).abs() <= bound, "{dimensions}");
        }
    }

    #[test]
    fn the_largest_rows_do_not_overflow() {
        for dimensions in [1, 512, 513, crate::model::DIMENSIONS_MAX as usize] {
            let ones = vec![1.0; dimensions];
            let products = Rows::of(&ones, dimensions).products(&Quantized::of(&ones).unwrap());
            assert!((products[0] - dimensions as f32).abs() < 0.01 * dimensions as f32);
        }
    }

    #[test]
    fn zero_and_subnormal_vectors_quantize_to_zero() {
        let steps = Quantized::of(&[0.0, -0.0, 0.0]).unwrap();
        assert_eq!((steps.steps(), steps.scale()), (&[0_i16; 3][..], 0.0));
        assert_eq!(Rows::of(&[0.0; 6], 3).products(&steps), [0.0, 0.0]);
        let subnormal = Quantized::of(&[1e-40, 0.0, -1e-40]).unwrap();
        assert_eq!(subnormal.steps(), [0, 0, 0]);
    }
}
