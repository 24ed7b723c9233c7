//! Softmax over logits.

use crate::quantized::ROUNDING;

/// Replaces each logit by exp(logit - `max_logit`), and returns the sum. `max_logit` is the
/// largest logit. A logit more than 87 below it becomes 0.0.
///
/// Plain arithmetic vectorises four wide and is the same on every machine. The library's `exp` is
/// ten times slower, and took over half of the time to rank 150 routes.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn weigh(logits: &mut [f32], max_logit: f32) -> f32 {
    for logit in logits.iter_mut() {
        *logit = exponential(*logit - max_logit);
    }
    let (fours, rest) = logits.as_chunks::<4>();
    let mut sums = [0.0; 4];
    for four in fours {
        for (sum, weight) in sums.iter_mut().zip(four) {
            *sum += weight;
        }
    }
    sums.iter().chain(rest).sum()
}

/// Approximates exp(`x`) for `x` ≤ 0. The relative error is below 1e-4, a tenth of the error from
/// quantization. Uses mostly integers, because the engine checks each float result for NaN.
#[inline(always)]
fn exponential(x: f32) -> f32 {
    /// Fractional bits of the fixed-point exponent.
    const POINT: u32 = 15;
    /// (2^f − 1) / f for f from 0 to 1, highest power first, in 65,536ths: a minimax fit.
    const SERIES: [i32; 4] = [886, 3_411, 15_821, 45_418];
    // Unlike `max`, this comparison compiles to a single instruction.
    let bounded = if x < -87.0 { -87.0 } else { x };
    let rounded = bounded * (core::f32::consts::LOG2_E * (1 << POINT) as f32) + ROUNDING;
    let power = rounded
        .to_bits()
        .wrapping_sub(ROUNDING.to_bits())
        .cast_signed();
    let whole = power >> POINT;
    let rest = power & ((1 << POINT) - 1);
    let [a, b, c, d] = SERIES;
    let next = |series: i32, term: i32| ((series * rest) >> POINT) + term;
    let fraction = (next(next(next(a, b), c), d) * rest) >> 8;
    // The whole power is -126 to 0, so the exponent is from 1 to 127: no infinity, no subnormal.
    let value = f32::from_bits((((whole + 127) << 23) + fraction).cast_unsigned());
    if x < -87.0 { 0.0 } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_approximation_matches_exp() {
        for step in 0..87_000_u32 {
            let x = -(step as f32) / 1_000.0;
            let found = exponential(x);
            let exact = f64::from(x).exp();
            let error = (f64::from(found) - exact).abs() / exact;
            assert!(error < 1e-4, "{x}: {found} for {exact}");
        }
    }

    #[test]
    fn the_largest_logit_weighs_one_and_distant_ones_zero() {
        let mut logits = [2.0, 2.0, -1e6, 2.0, 2.0];
        assert_eq!(weigh(&mut logits, 2.0), 4.0);
        assert_eq!(logits, [1.0, 1.0, 0.0, 1.0, 1.0]);
        assert_eq!(exponential(-87.5), 0.0);
        assert!(exponential(-87.0) > 0.0);
        assert!(exponential(f32::NEG_INFINITY) == 0.0);
    }

    #[test]
    fn a_larger_logit_never_weighs_less() {
        let grid = (0..200_000).map(|step| exponential(step as f32 / -2_000.0));
        assert!(grid.is_sorted_by(|a, b| a >= b));
    }
}
