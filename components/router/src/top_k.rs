//! Top-k selection over many scores.
//!
//! Branching on a score is unpredictable, and one misprediction costs as much as a hundred
//! comparisons. So a threshold is found by counting, without branches, and only the scores that
//! reach it are sorted.

/// Scores that are compared at once.
const STRIDE: usize = 32;
type Stride = [f32; STRIDE];

/// How often the range of a floor is halved at most. Equal scores never part.
const HALVINGS_MAX: u32 = 12;

/// The places of the best `limit` scores, which are numbers, with them: best first, ties by
/// place.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn best(scores: &[f32], limit: usize) -> Vec<(u32, f32)> {
    // What is not a number reaches no floor.
    let mut padded = Vec::with_capacity(scores.len() + STRIDE);
    padded.extend_from_slice(scores);
    padded.extend_from_slice(&[f32::NAN; STRIDE]);
    let (strides, _) = padded.as_chunks::<STRIDE>();
    let (floor, count) = floor(strides, scores.len(), limit);
    let mut keys = Vec::with_capacity(count);
    for (first, stride) in (0..).step_by(STRIDE).zip(strides) {
        let mut places = reaching(stride, floor);
        while let Some(score) = stride.get(places.trailing_zeros() as usize) {
            keys.push(key(first + places.trailing_zeros(), *score));
            places &= places - 1;
        }
    }
    in_order(keys, limit)
}

/// Numbers with their scores: best first, ties by number.
pub(crate) fn sorted(all: impl Iterator<Item = (u32, f32)>) -> Vec<(u32, f32)> {
    let keys = all.map(|(number, score)| key(number, score));
    in_order(keys.collect(), usize::MAX)
}

/// The larger of two numbers; `f32::max` is a call in the guest.
pub(crate) fn larger(one: f32, other: f32) -> f32 {
    if one < other { other } else { one }
}

/// A score that at least `limit` of all `count` reach, and mostly few more; and how many do.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn floor(strides: &[Stride], mut count: usize, limit: usize) -> (f32, usize) {
    let (least, most) = range(strides);
    let step = (most - least) / (1 << HALVINGS_MAX) as f32;
    // In whole steps, which the engine chooses between without a jump.
    let mut steps = 0_i32;
    for bit in (0..HALVINGS_MAX).rev() {
        if count <= limit {
            break;
        }
        let tried = steps | 1 << bit;
        let mut there = 0;
        for stride in strides {
            there += reaching(stride, least + tried as f32 * step).count_ones() as usize;
        }
        (steps, count) = if there >= limit {
            (tried, there)
        } else {
            (steps, count)
        };
    }
    // A range that is no number has no steps.
    let floor = if steps == 0 {
        least
    } else {
        least + steps as f32 * step
    };
    (floor, count)
}

#[cfg(target_family = "wasm")]
use fours::{range, reaching};

/// The least and the largest of those that are numbers.
#[cfg(not(target_family = "wasm"))]
fn range(strides: &[Stride]) -> (f32, f32) {
    let all = || strides.as_flattened().iter().copied();
    (
        all().fold(f32::INFINITY, f32::min),
        all().fold(f32::NEG_INFINITY, f32::max),
    )
}

/// A bit for each score, the lowest for the first: set where it is the floor or more.
#[cfg(not(target_family = "wasm"))]
fn reaching(stride: &Stride, floor: f32) -> u32 {
    let each = stride.iter().rev();
    each.fold(0, |places, score| places << 1 | u32::from(*score >= floor))
}

/// The same four at a time, which the compiler does not find.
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
        let (mut least, mut most) = (f32x4_splat(f32::INFINITY), f32x4_splat(f32::NEG_INFINITY));
        for stride in strides {
            for four in fours(stride) {
                (least, most) = (f32x4_pmin(least, four), f32x4_pmax(most, four));
            }
        }
        let ([a, b, c, d], [e, f, g, h]) = (lanes(least), lanes(most));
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

/// The first `limit` of what keys stand for.
fn in_order(mut keys: Vec<u64>, limit: usize) -> Vec<(u32, f32)> {
    keys.sort_unstable();
    keys.truncate(limit);
    keys.into_iter().map(parts).collect()
}

/// A score and its number in one whole number, the least for the best: floats would each be
/// looked at for what is not a number.
fn key(number: u32, score: f32) -> u64 {
    u64::from(!ordered(score)) << 32 | u64::from(number)
}

/// The number and the score in a key.
fn parts(key: u64) -> (u32, f32) {
    (key as u32, score(!((key >> 32) as u32)))
}

/// The sign of a float, and the lowest bit that is not.
const SIGN: u32 = 1 << 31;

/// The bits of a float as a number that orders floats as `f32::total_cmp` does.
fn ordered(score: f32) -> u32 {
    let bits = score.to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The float that is ordered so.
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
    fn the_best_come_first_and_of_equal_ones_the_first() {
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
        fn the_best_are_the_first_of_all_in_order(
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
    fn a_score_comes_back_to_the_bit() {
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
