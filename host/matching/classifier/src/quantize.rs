//! Quantizes vectors to 8 bits with one scale each, bit-identically on every processor.

use crate::simd;
use crate::tables::Examples;

/// Adding and subtracting this rounds a number below 2^22 to the nearest integer, ties to
/// even. It is fast and identical on every CPU.
const ROUND: f32 = 12_582_912.0;

/// Appends a vector's quantized values (−127 to 127) to `steps` and returns its positive scale.
pub fn quantize(vector: &[f32], steps: &mut Vec<i8>) -> f32 {
    let largest = vector.iter().fold(0.0f32, |most, x| most.max(x.abs()));
    let scale = largest / 127.0 + 1e-12;
    let round = |x: &f32| ((x / scale).clamp(-127.0, 127.0) + ROUND) - ROUND;
    steps.extend(vector.iter().map(|x| round(x) as i8));
    scale
}

impl Examples {
    /// Quantizes and appends a vector.
    pub fn push(&mut self, vector: &[f32]) {
        let scale = quantize(vector, &mut self.steps);
        self.scales.push(scale);
    }

    /// Whether the vector at index `at` exists and is not all zeros.
    pub fn is_any(&self, at: usize, dimensions: usize) -> bool {
        let steps = self.steps.get(at * dimensions..(at + 1) * dimensions);
        steps.is_some_and(|steps| steps.iter().any(|step| *step != 0))
    }

    /// Appends a vector copied from `from`.
    pub fn copy(&mut self, from: &Examples, at: usize, dimensions: usize) -> bool {
        let steps = from.steps.get(at * dimensions..(at + 1) * dimensions);
        let (Some(steps), Some(scale)) = (steps, from.scales.get(at)) else {
            return false;
        };
        self.steps.extend(steps);
        self.scales.push(*scale);
        true
    }

    /// Returns the dequantized vector at index `at`.
    pub fn vector(&self, at: usize, dimensions: usize) -> Option<Vec<f32>> {
        let steps = self.steps.get(at * dimensions..(at + 1) * dimensions)?;
        let mut vector = vec![0.0; dimensions];
        simd::add_steps(&mut vector, *self.scales.get(at)?, steps);
        Some(vector)
    }

    /// Returns the vectors at the given indices.
    pub fn chosen(&self, places: &[usize], dimensions: usize) -> Examples {
        let mut to = Examples::default();
        for at in places {
            to.copy(self, *at, dimensions);
        }
        to
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn quantization_error_is_at_most_half_a_step(
            mut vector in prop::collection::vec(-1f32..1.0, 64),
        ) {
            simd::unit(&mut vector);
            let mut examples = Examples::default();
            examples.push(&vector);
            let back = examples.vector(0, 64).unwrap();
            let half = examples.scales[0] * 0.501;
            prop_assert!(vector.iter().zip(&back).all(|(a, b)| (a - b).abs() <= half));
            prop_assert!(simd::dot(&vector, &back) > 0.99);
        }
    }

    #[test]
    fn a_zero_vector_round_trips_with_a_positive_scale() {
        let mut examples = Examples::default();
        examples.push(&[0.0; 8]);
        assert!(examples.scales[0] > 0.0);
        assert_eq!(examples.vector(0, 8).unwrap(), [0.0; 8]);
        assert_eq!(examples.vector(1, 8), None);
    }
}
