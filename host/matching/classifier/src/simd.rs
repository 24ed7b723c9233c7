//! Vector arithmetic with the same summation order on every processor.
//!
//! The only file with `unsafe`. Sums run in eight lanes that are combined in a fixed order, and
//! Rust neither fuses nor reorders floating-point operations, so the AVX2 and portable builds
//! give identical results.

/// Number of partial sums.
const LANES: usize = 8;

/// A computation that is compiled once per instruction set. It is a trait because a closure
/// cannot be marked `#[inline(always)]`. Its callees need that attribute too.
pub trait Kernel {
    /// The result of the computation.
    type Output;
    /// Runs the computation. Implementations must be `#[inline(always)]`.
    fn run(self) -> Self::Output;
}

/// Runs the computation with the widest instruction set that this CPU supports.
pub fn run<K: Kernel>(kernel: K) -> K::Output {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        // SAFETY: AVX2 support was detected above.
        return unsafe { with_avx2(kernel) };
    }
    kernel.run()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn with_avx2<K: Kernel>(kernel: K) -> K::Output {
    kernel.run()
}

/// Dot product, over the length of the shorter slice.
#[inline(always)]
pub fn dot(a: &[f32], b: &[f32]) -> f32 {
    let (a, a_rest) = a.as_chunks::<LANES>();
    let (b, b_rest) = b.as_chunks::<LANES>();
    let mut lanes = [0.0f32; LANES];
    for (a, b) in a.iter().zip(b) {
        for (lane, (x, y)) in lanes.iter_mut().zip(a.iter().zip(b)) {
            *lane += x * y;
        }
    }
    let rest = a_rest.iter().zip(b_rest);
    rest.fold(folded(lanes), |sum, (x, y)| sum + x * y)
}

#[inline(always)]
fn folded([a, b, c, d, e, f, g, h]: [f32; LANES]) -> f32 {
    ((a + e) + (c + g)) + ((b + f) + (d + h))
}

/// to += factor · from
#[inline(always)]
pub fn add(to: &mut [f32], factor: f32, from: &[f32]) {
    for (to, from) in to.iter_mut().zip(from) {
        *to += factor * from;
    }
}

/// to = keep · to + factor · from
#[inline(always)]
pub fn fade(to: &mut [f32], keep: f32, factor: f32, from: &[f32]) {
    for (to, from) in to.iter_mut().zip(from) {
        *to = *to * keep + factor * from;
    }
}

/// to += factor · steps
#[inline(always)]
pub fn add_steps(to: &mut [f32], factor: f32, steps: &[i8]) {
    for (to, step) in to.iter_mut().zip(steps) {
        *to += factor * f32::from(*step);
    }
}

/// to *= factor
#[inline(always)]
pub fn scale(to: &mut [f32], factor: f32) {
    to.iter_mut().for_each(|to| *to *= factor);
}

/// Normalizes a vector to length 1. Zeroes it if its length is zero or not finite.
pub fn unit(vector: &mut [f32]) {
    let length = dot(vector, vector).sqrt();
    if length > 1e-12 && length.is_finite() {
        scale(vector, 1.0 / length);
    } else {
        vector.fill(0.0);
    }
}

/// Logits this far below the maximum have probabilities under 1e-7, which are negligible.
const NEGLIGIBLE: f32 = -17.0;

/// Turns logits into shares that sum to 1.
#[inline(always)]
pub fn softmax(logits: &mut [f32]) {
    let best = logits.iter().copied().fold(f32::MIN, f32::max);
    let mut sum = 0.0f32;
    for logit in logits.iter_mut() {
        let below = *logit - best;
        *logit = if below < NEGLIGIBLE {
            0.0
        } else {
            libm::expf(below)
        };
        sum += *logit;
    }
    scale(logits, 1.0 / sum);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    struct Dots<'a>(&'a [f32], &'a [f32]);
    impl Kernel for Dots<'_> {
        type Output = f32;
        #[inline(always)]
        fn run(self) -> f32 {
            dot(self.0, self.1)
        }
    }

    proptest! {
        #[test]
        fn a_sum_has_the_same_bits_with_any_instructions(
            pairs in prop::collection::vec((-1e3f32..1e3, -1e3f32..1e3), 0..100),
        ) {
            let (a, b): (Vec<f32>, Vec<f32>) = pairs.into_iter().unzip();
            prop_assert_eq!(run(Dots(&a, &b)).to_bits(), dot(&a, &b).to_bits());
            let exact: f64 = a.iter().zip(&b).map(|(a, b)| f64::from(*a) * f64::from(*b)).sum();
            prop_assert!((f64::from(dot(&a, &b)) - exact).abs() < 1e2);
        }

        #[test]
        fn shares_sum_to_one(mut logits in prop::collection::vec(-50f32..50.0, 1..40)) {
            softmax(&mut logits);
            prop_assert!((logits.iter().sum::<f32>() - 1.0).abs() < 1e-4);
        }
    }

    #[test]
    fn a_zero_or_non_finite_vector_normalizes_to_zeros() {
        for mut vector in [vec![0.0; 3], vec![f32::NAN, 1.0], vec![f32::MAX; 4], vec![]] {
            unit(&mut vector);
            assert!(vector.iter().all(|x| *x == 0.0));
        }
        let mut vector = vec![3.0, 4.0];
        unit(&mut vector);
        assert_eq!(vector, [0.6, 0.8]);
    }
}
