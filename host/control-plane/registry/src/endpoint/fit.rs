//! Converts vectors of any dimension to the mesh's 384 dimensions. Pure.
//!
//! Shorter vectors are padded with zeros, which preserves cosines. Longer ones go through a
//! subsampled randomized Hadamard transform with a fixed seed: flip signs at random, transform,
//! and keep 384 random coordinates. This is a projection onto 384 orthogonal sign vectors. With
//! n the next power of two above the input dimension, a cosine c gets an error with standard
//! deviation (1 − c²) · √((1 − 384/n) / 384): at most .026 from 512 dimensions, .040 from
//! 1,024, .046 from 2,048, .049 from 4,096, and none for identical vectors. A model that can
//! shorten its own vectors does better: `dimensions: 384`.
//!
//! Source: Johnson and Lindenstrauss, 1984; Ailon and Chazelle, The fast Johnson–Lindenstrauss
//! transform, 2009; Tropp, Improved analysis of the subsampled randomized Hadamard transform,
//! 2011.

use kgents_encoder::{DIMENSIONS, Embedding};

/// The maximum input dimensions: four times those of any published model.
pub(super) const NUMBERS_MAX: usize = 16_384;

/// The seed of the projection. Another seed gives incompatible vectors, so changing it requires
/// changing the encoder's name.
const SEED: u64 = 0x6b67_656e_7473_0384;

/// Converts a vector to the mesh's dimensions. Returns `None` if it is empty, all zero, not
/// finite, or longer than [`NUMBERS_MAX`].
pub(super) fn fit(values: &[f32]) -> Option<Embedding> {
    if values.len() > NUMBERS_MAX {
        return None;
    }
    let mut fitted = [0.0; DIMENSIONS];
    if values.len() <= DIMENSIONS {
        let slots = fitted.iter_mut().zip(values);
        slots.for_each(|(slot, value)| *slot = *value);
    } else {
        fitted = projected(values)?;
    }
    Embedding::normalised(&fitted).ok()
}

fn projected(values: &[f32]) -> Option<[f32; DIMENSIONS]> {
    let largest = values
        .iter()
        .fold(0.0f32, |max, value| max.max(value.abs()));
    // `max` ignores NaN, so check for it separately.
    if largest == 0.0 || values.iter().any(|value| !value.is_finite()) {
        return None;
    }
    let mut rng = SplitMix64(SEED);
    // Divided by the largest, so that no sum overflows.
    let mut spread: Vec<f32> = values
        .iter()
        .map(|value| value / largest * rng.sign())
        .collect();
    spread.resize(values.len().next_power_of_two(), 0.0);
    hadamard(&mut spread);
    // Use a separate generator, so that the selection depends only on the padded length.
    sample(&mut spread, &mut SplitMix64(!SEED));
    spread.first_chunk().copied()
}

/// The Hadamard transform without its scale, in place. The length is a power of two.
fn hadamard(values: &mut [f32]) {
    let mut half = 1;
    while half < values.len() {
        for block in values.chunks_exact_mut(half * 2) {
            let (left, right) = block.split_at_mut(half);
            for (left, right) in left.iter_mut().zip(right) {
                (*left, *right) = (*left + *right, *left - *right);
            }
        }
        half *= 2;
    }
}

/// Moves a random sample of `DIMENSIONS` values to the front: a partial Fisher–Yates shuffle.
fn sample(values: &mut [f32], rng: &mut SplitMix64) {
    for slot in 0..DIMENSIONS.min(values.len()) {
        let rest = values.len() - slot;
        values.swap(slot, slot + rng.below(rest));
    }
}

/// A deterministic random number generator. Source: Steele, Lea and Flood, SplitMix64, 2014.
struct SplitMix64(u64);

impl SplitMix64 {
    fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn sign(&mut self) -> f32 {
        if self.draw() & 1 == 0 { 1.0 } else { -1.0 }
    }

    /// Returns a number below `end`, which must be positive. The bias is less than 2^-49.
    fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.draw() % end as u64).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cosine(left: &[f32], right: &[f32]) -> f64 {
        let dot = |a: &[f32], b: &[f32]| -> f64 {
            let products = a.iter().zip(b);
            products.map(|(a, b)| f64::from(*a) * f64::from(*b)).sum()
        };
        dot(left, right) / (dot(left, left) * dot(right, right)).sqrt()
    }

    /// Returns approximately normal noise with mean 0.
    fn noise(rng: &mut SplitMix64, length: usize) -> Vec<f32> {
        let mut one = || (rng.draw() >> 40) as f32 / (1 << 24) as f32 - 0.5;
        (0..length).map(|_| one() + one() + one() + one()).collect()
    }

    #[test]
    fn shorter_vectors_keep_their_cosines() {
        let mut rng = SplitMix64(1);
        for length in [1, 2, 100, 383, 384] {
            let a = noise(&mut rng, length);
            let b = noise(&mut rng, length);
            let found = fit(&a).unwrap().cosine(&fit(&b).unwrap());
            assert!((f64::from(found) - cosine(&a, &b)).abs() < 1e-5, "{length}");
        }
    }

    #[test]
    fn longer_vectors_keep_their_cosines_within_the_stated_error() {
        let mut rng = SplitMix64(2);
        for length in [385, 512, 768, 1_024, 1_536, 3_072, 4_096] {
            for share in [0.0f32, 0.5, 0.9, 1.0] {
                let mut squares = 0.0;
                let pairs = 200;
                let mut stated = 0.0;
                for _ in 0..pairs {
                    let a = noise(&mut rng, length);
                    let other = noise(&mut rng, length);
                    let mix = |(a, b): (&f32, &f32)| a * share + b * (1.0 - share);
                    let b: Vec<f32> = a.iter().zip(&other).map(mix).collect();
                    let exact = cosine(&a, &b);
                    let found = f64::from(fit(&a).unwrap().cosine(&fit(&b).unwrap()));
                    let kept = 1.0 - 384.0 / length.next_power_of_two() as f64;
                    let deviation = (1.0 - exact * exact) * (kept / 384.0).sqrt();
                    let off = (found - exact).abs();
                    assert!(off <= 5.0 * deviation + 1e-4, "{length} {share} {off}");
                    squares += off * off;
                    stated += deviation * deviation;
                }
                let ratio = ((squares + 1e-6) / (stated + 1e-6)).sqrt();
                assert!(ratio < 1.25, "{length} {share}: {ratio} of what is stated");
            }
        }
    }

    #[test]
    fn one_hot_vectors_stay_nearly_orthogonal() {
        let one = |at: usize| {
            let mut values = vec![0.0; 1_536];
            values[at] = 3.0;
            fit(&values).unwrap()
        };
        for (left, right) in [(0, 1), (5, 1_500), (700, 701)] {
            assert!(one(left).cosine(&one(right)).abs() < 0.25);
        }
    }

    #[test]
    fn the_projection_is_stable_across_versions() {
        let values: Vec<f32> = (0..768).map(|n| (n as f32 * 0.37).sin()).collect();
        let fitted = fit(&values).unwrap();
        let actual: Vec<i32> = fitted.values()[..6]
            .iter()
            .map(|value| (value * 10_000.0).round() as i32)
            .collect();
        assert_eq!(actual, PINNED);
    }

    /// Must not change: vectors cached on disk are compared with new ones.
    const PINNED: [i32; 6] = [-642, 353, -464, -224, 720, 179];

    #[test]
    fn zero_and_non_finite_vectors_are_rejected() {
        for length in [0, 3, 384, 385, 1_536] {
            assert_eq!(fit(&vec![0.0; length]), None, "{length}");
        }
        for invalid in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            for length in [3, 384, 385, 1_536] {
                let mut values = vec![1.0; length];
                values[length - 1] = invalid;
                assert_eq!(fit(&values), None, "{length}");
            }
        }
        assert_eq!(fit(&vec![1.0; NUMBERS_MAX + 1]), None);
        assert!(fit(&vec![f32::MAX; NUMBERS_MAX]).is_some());
        assert!(fit(&vec![f32::MIN_POSITIVE; 1_536]).is_some());
    }

    proptest! {
        #[test]
        fn any_finite_nonzero_vector_can_be_converted(
            values in prop::collection::vec(-1e30f32..1e30, 0..1_200),
        ) {
            let is_zero = values.iter().all(|value| *value == 0.0);
            prop_assert_eq!(fit(&values).is_none(), is_zero);
        }
    }
}
