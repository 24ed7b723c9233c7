//! A unit vector of the static encoder, quantized to 8 bits.

/// Numbers in a vector of the static encoder.
pub const DIMENSIONS: usize = 64;
/// The largest magnitude of a quantized component.
const STEP_MAX: f32 = 127.0;

/// A quantized unit vector. Only cosines are computed, so the original length is dropped.
#[derive(Clone, Debug, PartialEq)]
pub struct QuantizedVector {
    pub(super) steps: [i8; DIMENSIONS],
    /// The factor that scales `steps` to unit length.
    pub(super) scale: f32,
}

/// Encodes a text; `None` if it has no known word. The encoder must not change while the mesh runs,
/// so this is the untuned static encoder.
pub type Encode = dyn Fn(&str) -> Option<QuantizedVector> + Send + Sync;

impl QuantizedVector {
    /// Quantizes a vector. Returns `None` if it has the wrong length, is not finite, or is zero.
    pub fn of(vector: &[f32]) -> Option<Self> {
        let vector: &[f32; DIMENSIONS] = vector.try_into().ok()?;
        let largest = vector.iter().fold(0.0_f32, |max, x| max.max(x.abs()));
        let is_finite = vector.iter().all(|x| x.is_finite());
        // Dividing by anything smaller could overflow.
        if !is_finite || largest < f32::MIN_POSITIVE {
            return None;
        }
        // Rounds half away from zero with a truncating cast: `round` is a call on most processors.
        let steps = vector.map(|x| (x / largest * STEP_MAX + 0.5_f32.copysign(x)) as i8);
        let square: i32 = steps.iter().map(|step| i32::from(*step).pow(2)).sum();
        Some(Self {
            steps,
            scale: 1.0 / (square as f32).sqrt(),
        })
    }

    /// Returns the sign bits: one per dimension, set if negative.
    pub(super) fn signs(&self) -> u64 {
        let each = self.steps.iter();
        each.fold(0, |signs, step| signs << 1 | u64::from(*step < 0))
    }

    /// Returns the cosine, -1.0 to 1.0, within 0.01 of that of the unquantized vectors.
    #[inline(always)]
    pub fn cosine(&self, other: &Self) -> f32 {
        let products = self.steps.iter().zip(&other.steps);
        let sum: i32 = products.map(|(a, b)| i32::from(*a) * i32::from(*b)).sum();
        (sum as f32 * self.scale * other.scale).clamp(-1.0, 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cosine(a: &[f32], b: &[f32]) -> f32 {
        let dot = |a: &[f32], b: &[f32]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f32>();
        dot(a, b) / (dot(a, a) * dot(b, b)).sqrt()
    }

    proptest! {
        #[test]
        fn quantization_approximately_preserves_the_cosine(
            a in prop::collection::vec(-1.0_f32..1.0, DIMENSIONS),
            b in prop::collection::vec(-1.0_f32..1.0, DIMENSIONS),
        ) {
            let x = QuantizedVector::of(&a).unwrap();
            let y = QuantizedVector::of(&b).unwrap();
            prop_assert!((x.cosine(&y) - cosine(&a, &b)).abs() < 0.01);
            prop_assert!((x.cosine(&x) - 1.0).abs() < 1e-5);
        }
    }

    #[test]
    fn an_invalid_vector_is_rejected() {
        let mut odd = [0.5; DIMENSIONS];
        odd[3] = f32::NAN;
        for vector in [&[0.0; DIMENSIONS][..], &[1.0; 3], &[], &odd] {
            assert_eq!(QuantizedVector::of(vector), None);
        }
        assert!(QuantizedVector::of(&[1e-30; DIMENSIONS]).is_some());
        assert!(QuantizedVector::of(&[f32::MAX; DIMENSIONS]).is_some());
    }
}
