//! Top-k selection over many scores.
//!
//! Branching on a score is unpredictable, and one misprediction costs as much as a hundred
//! comparisons. So a threshold is found by counting, without branches, and only the scores that
//! reach it are sorted.

/// Scores that are compared at once.
const STRIDE: usize = 32;
type Stride = [f32; STRIDE];

/// Maximum number of bisection steps for the threshold. Equal scores can never be separated.
const HALVINGS_MAX: u32 = 12;

/// Returns the indexes and scores of the top `limit`, best first, ties by index. No score may be NaN.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn best(scores: &[f32], limit: usize) -> Vec<(u32, f32)> {
    // Pad with NaN, which never reaches a threshold.
    let mut padded = Vec::with_capacity(scores.len() + STRIDE);
    padded.extend_from_slice(scores);
    padded.extend_from_slice(&[f32::NAN; STRIDE]);
    let (strides, _) = padded.as_chunks::<STRIDE>();
    let (floor, count) = floor(strides, scores.len(), limit);
    let mut keys = Vec::with_capacity(count);
    for (first, stride) in (0..).step_by(STRIDE).zip(strides) {
        let mut mask = reaching(stride, floor);
        while let Some(score) = stride.get(mask.trailing_zeros() as usize) {
            keys.push(key(first + mask.trailing_zeros(), *score));
            mask &= mask - 1;
        }
    }
    in_order(keys, limit)
}

/// Sorts (index, score) pairs best first, ties by index.
pub(crate) fn sorted(all: impl Iterator<Item = (u32, f32)>) -> Vec<(u32, f32)> {
    let keys = all.map(|(index, score)| key(index, score));
    in_order(keys.collect(), usize::MAX)
}

/// The larger of two numbers; `f32::max` is a call in the guest.
pub(crate) fn larger(one: f32, other: f32) -> f32 {
    if one < other { other } else { one }
}

/// Finds a threshold that at least `limit` scores reach, and usually few more. Returns it and that
/// count.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn floor(strides: &[Stride], mut count: usize, limit: usize) -> (f32, usize) {
    let (min, max) = range(strides);
    let step = (max - min) / (1 << HALVINGS_MAX) as f32;
    // With integer steps, the engine selects between the two without a branch.
    let mut steps = 0_i32;
    for bit in (0..HALVINGS_MAX).rev() {
        if count <= limit {
            break;
        }
        let trial = steps | 1 << bit;
        let mut reached = 0;
        for stride in strides {
            reached += reaching(stride, min + trial as f32 * step).count_ones() as usize;
        }
        (steps, count) = if reached >= limit {
            (trial, reached)
        } else {
            (steps, count)
        };
    }
    // If the range is infinite, `0 * step` would be NaN.
    let floor = if steps == 0 {
        min
    } else {
        min + steps as f32 * step
    };
    (floor, count)
}

#[cfg(target_family = "wasm")]
use fours::{range, reaching};

/// Returns the minimum and maximum, ignoring NaN.
#[cfg(not(target_family = "wasm"))]
fn range(strides: &[Stride]) -> (f32, f32) {
    let all = || strides.as_flattened().iter().copied();
    (
        all().fold(f32::INFINITY, f32::min),
        all().fold(f32::NEG_INFINITY, f32::max),
    )
}

/// Returns a mask in which bit `i` is set if score `i` is at least `floor`.
#[cfg(not(target_family = "wasm"))]
fn reaching(stride: &Stride, floor: f32) -> u32 {
    let each = stride.iter().rev();
    each.fold(0, |mask, score| mask << 1 | u32::from(*score >= floor))
}

/// SIMD versions of the two functions above, which the compiler does not vectorise.
#[cfg(target_family = "wasm")]
mod fours {
    use super::{Stride, larger};
    use core::arch::wasm32::{
        f32x4, f32x4_extract_lane, f32x4_ge, f32x4_pmax, f32x4_pmin, f32x4_splat, i8x16_bitmask,
        i8x16_narrow_i16x8, i16x8_narrow_i32x4, v128,
    };

    #[target_feature(enable = "simd128")]
    #[inline]
    pub(super) fn range(strides: &[Stride]) -> (f32, f32) {
        let mut min = f32x4_splat(f32::INFINITY);
        let mut max = f32x4_splat(f32::NEG_INFINITY);
        for stride in strides {
            for four in fours(stride) {
                min = f32x4_pmin(min, four);
                max = f32x4_pmax(max, four);
            }
        }
        let [a, b, c, d] = lanes(min);
        let [e, f, g, h] = lanes(max);
        let less = |a: f32, b: f32| if b < a { b } else { a };
        (
            less(less(a, b), less(c, d)),
            larger(larger(e, f), larger(g, h)),
        )
    }

    #[target_feature(enable = "simd128")]
    #[inline]
    pub(super) fn reaching(stride: &Stride, floor: f32) -> u32 {
        let floor = f32x4_splat(floor);
        let eight = |a, b| i16x8_narrow_i32x4(f32x4_ge(a, floor), f32x4_ge(b, floor));
        let sixteen = |a, b| u32::from(i8x16_bitmask(i8x16_narrow_i16x8(a, b)));
        let [a, b, c, d, e, f, g, h] = fours(stride);
        sixteen(eight(a, b), eight(c, d)) | sixteen(eight(e, f), eight(g, h)) << 16
    }

    #[target_feature(enable = "simd128")]
    #[inline]
    fn fours(stride: &Stride) -> [v128; 8] {
        let mut fours = [f32x4_splat(0.0); 8];
        for (four, [a, b, c, d]) in fours.iter_mut().zip(stride.as_chunks().0) {
            *four = f32x4(*a, *b, *c, *d);
        }
        fours
    }

    #[target_feature(enable = "simd128")]
    #[inline]
    fn lanes(four: v128) -> [f32; 4] {
        [
            f32x4_extract_lane::<0>(four),
            f32x4_extract_lane::<1>(four),
            f32x4_extract_lane::<2>(four),
            f32x4_extract_lane::<3>(four),
        ]
    }
}

/// Sorts the keys and unpacks the first `limit`.
fn in_order(mut keys: Vec<u64>, limit: usize) -> Vec<(u32, f32)> {
    keys.sort_unstable();
    keys.truncate(limit);
    keys.into_iter().map(unpack).collect()
}

/// Packs a score and its index into an integer that sorts best first. Sorting floats would check
/// each for NaN.
fn key(index: u32, score: f32) -> u64 {
    u64::from(!ordered(score)) << 32 | u64::from(index)
}

/// Unpacks a key into its index and score.
fn unpack(key: u64) -> (u32, f32) {
    (key as u32, score(!((key >> 32) as u32)))
}

/// The sign bit of an `f32`.
const SIGN: u32 = 1 << 31;

/// The bits of a float as a number that orders floats as `f32::total_cmp` does.
fn ordered(score: f32) -> u32 {
    let bits = score.to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The inverse of [`ordered`].
fn score(ordered: u32) -> f32 {
    let is_positive = ordered & SIGN != 0;
    f32::from_bits(if is_positive {
        ordered & !SIGN
    } else {
        !ordered
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn scores_sort_descending_with_ties_by_index() {
        let scores = [0.5, -1.0, 2.0, 0.5, 1e6, -0.0, 2.0, -1e6];
        let all = [4, 2, 6, 0, 3, 5, 1, 7].map(|at| (at as u32, scores[at]));
        for limit in 0..=scores.len() + 1 {
            let expected = &all[..limit.min(all.len())];
            assert_eq!(best(&scores, limit), expected, "{limit}");
        }
        assert_eq!(best(&[], 3), []);
    }

    proptest! {
        #[test]
        fn top_k_is_a_prefix_of_the_full_sort(
            scores in prop::collection::vec(prop_oneof![
                8 => -20.0_f32..20.0,
                4 => (-3_i8..3).prop_map(f32::from),
                1 => any::<f32>(),
                1 => prop::sample::select(vec![f32::INFINITY, f32::NEG_INFINITY, f32::MAX, -0.0]),
            ], 0..200),
            limit in 0_usize..70,
        ) {
            let mut all: Vec<(u32, f32)> = (0..).zip(scores.iter().copied()).collect();
            all.sort_by(|(_, a), (_, b)| b.total_cmp(a));
            all.truncate(limit);
            prop_assert_eq!(best(&scores, limit), all);
        }
    }

    #[test]
    fn a_score_round_trips_exactly() {
        for value in [
            0.0,
            -0.0,
            1.0,
            -1.0,
            f32::MIN_POSITIVE,
            f32::MIN,
            f32::INFINITY,
        ] {
            assert_eq!(score(ordered(value)).to_bits(), value.to_bits(), "{value}");
        }
    }
}
