//! Float and int8 sentence vectors, and the portable scan over them.

use crate::DIMENSIONS;
use crate::arithmetic::{largest_magnitude, to_unit};
use crate::error::Error;
use crate::kernel::Kernel;
use std::sync::Arc;

/// Largest magnitude of a stored value.
const VALUE_MAX: f32 = 127.0;

/// A sentence embedding: a unit vector of 384 values.
#[derive(Debug, Clone, PartialEq)]
pub struct Embedding {
    values: Box<[f32; DIMENSIONS]>,
    tokens: Arc<[Quantized]>,
}

impl Embedding {
    /// The values as little-endian `f32`, then the vectors of the tokens.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let values = self.values.iter().flat_map(|value| value.to_le_bytes());
        values
            .chain(self.tokens.iter().flat_map(Quantized::to_bytes))
            .collect()
    }

    /// Parses the output of [`Self::to_bytes`] losslessly.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Embedding> {
        let (values, tokens) = bytes.split_at_checked(4 * DIMENSIONS)?;
        let values: Vec<f32> = values
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(f32::from_le_bytes)
            .collect();
        let tokens = tokens.chunks(Quantized::BYTES).map(Quantized::from_bytes);
        let tokens = tokens.collect::<Result<_, _>>().ok()?;
        Some(Embedding::from_unit(values.try_into().ok()?).with_tokens(tokens))
    }

    /// Wraps a vector that already has unit length.
    pub(crate) fn from_unit(values: [f32; DIMENSIONS]) -> Embedding {
        Embedding {
            values: Box::new(values),
            tokens: Arc::default(),
        }
    }

    /// The same vector with the contextual vectors of its text's tokens.
    #[must_use]
    pub fn with_tokens(self, tokens: Arc<[Quantized]>) -> Embedding {
        Embedding { tokens, ..self }
    }

    /// The contextual vectors of the text's tokens. Empty unless the vector comes from
    /// [`Encoder::encode_question`](crate::Encoder::encode_question).
    #[must_use]
    pub fn tokens(&self) -> &[Quantized] {
        &self.tokens
    }

    /// Normalises a vector from another source to unit length.
    ///
    /// # Errors
    /// [`Error::Vector`] if all values are zero or any is not finite.
    pub fn normalised(values: &[f32; DIMENSIONS]) -> Result<Embedding, Error> {
        let largest = largest_magnitude(values);
        if largest == 0.0 || values.iter().any(|value| !value.is_finite()) {
            return Err(Error::Vector {
                problem: "is zero or not finite, so it has no direction",
            });
        }
        // Divide by the largest value first, so that the squares neither overflow nor underflow.
        let mut values = values.map(|value| value / largest);
        to_unit(&mut values);
        Ok(Embedding::from_unit(values))
    }

    /// The 384 numbers, whose squares add up to 1.
    #[must_use]
    pub fn values(&self) -> &[f32; DIMENSIONS] {
        &self.values
    }

    /// Cosine similarity: 1 for the same direction, 0 for unrelated, -1 for opposite.
    #[must_use]
    pub fn cosine(&self, other: &Embedding) -> f32 {
        let products = self.values.iter().zip(other.values.iter());
        products.map(|(left, right)| left * right).sum()
    }

    /// The compact form for an index.
    #[must_use]
    pub fn quantised(&self) -> Quantized {
        quantize(self)
    }
}

/// An int8 vector for storage. It takes a quarter of the memory, and cosines are within 0.01.
#[derive(Debug, Clone, PartialEq)]
pub struct Quantized {
    /// The quantized values, -127 to 127.
    pub values: [i8; DIMENSIONS],
    /// The positive scale that gives `values` unit length.
    pub scale: f32,
}

impl Quantized {
    /// Length of [`Quantized::to_bytes`].
    pub const BYTES: usize = DIMENSIONS + 4;

    /// Cosine similarity with another stored vector.
    #[must_use]
    pub fn cosine(&self, other: &Quantized) -> f32 {
        let steps = Kernel::best().run(
            #[inline(always)]
            || dot(&self.values, &other.values),
        );
        steps as f32 * self.scale * other.scale
    }

    pub(crate) fn to_floats(&self) -> [f32; DIMENSIONS] {
        self.values.map(|step| f32::from(step) * self.scale)
    }

    /// The stored form: the scale as a little-endian f32, then the values.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Quantized::BYTES] {
        let mut bytes = [0; Quantized::BYTES];
        let values = self.values.iter().map(|value| value.cast_unsigned());
        let all = self.scale.to_le_bytes().into_iter().chain(values);
        bytes.iter_mut().zip(all).for_each(|(to, from)| *to = from);
        bytes
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`Error::Vector`] when the length is not 388, a value is -128, or the scale is not the one
    /// that gives the values length 1.
    pub fn from_bytes(bytes: &[u8]) -> Result<Quantized, Error> {
        let wrong_length = Error::Vector {
            problem: "is not 388 bytes long",
        };
        let Some((scale, values)) = bytes.split_first_chunk::<4>() else {
            return Err(wrong_length);
        };
        let Ok(values) = <[u8; DIMENSIONS]>::try_from(values) else {
            return Err(wrong_length);
        };
        let values = values.map(u8::cast_signed);
        let scale = f32::from_le_bytes(*scale);
        if values.contains(&i8::MIN) || unit_scale(&values) != Some(scale) {
            return Err(Error::Vector {
                problem: "has a scale that does not match its values",
            });
        }
        Ok(Quantized { values, scale })
    }
}

/// The exact dot product of two stored vectors.
#[inline(always)]
fn dot(left: &[i8; DIMENSIONS], right: &[i8; DIMENSIONS]) -> i32 {
    let mut sum = 0i32;
    for (left, right) in left.iter().zip(right) {
        sum = sum.wrapping_add(i32::from(*left) * i32::from(*right));
    }
    sum
}

/// Returns the scale that gives `values` unit length; `None` for zeros. The sum is exact, so
/// the result is the same on every CPU.
fn unit_scale(values: &[i8; DIMENSIONS]) -> Option<f32> {
    let squares = dot(values, values);
    (squares > 0).then(|| 1.0 / (squares as f32).sqrt())
}

/// Quantizes an embedding to int8, mapping its largest magnitude to 127.
#[must_use]
pub fn quantize(embedding: &Embedding) -> Quantized {
    let values = steps(embedding, VALUE_MAX).map(|step| step as i8);
    let scale = unit_scale(&values).unwrap_or(1.0);
    Quantized { values, scale }
}

/// Scales the values so that the largest magnitude is `limit`.
pub(crate) fn steps(embedding: &Embedding, limit: f32) -> [f32; DIMENSIONS] {
    let mut values = *embedding.values();
    Kernel::best().run(
        #[inline(always)]
        || {
            let largest = largest_magnitude(&values);
            let inverse = if largest > 0.0 { limit / largest } else { 0.0 };
            for value in &mut values {
                *value = (*value * inverse).round().clamp(-limit, limit);
            }
        },
    );
    values
}

/// The inputs and output of a scan over vectors.
pub(crate) struct Scan<'a> {
    pub(crate) query: &'a [i16; DIMENSIONS],
    /// Size of the query's step.
    pub(crate) step: f32,
    pub(crate) rows: &'a [Quantized],
    /// One for each row.
    pub(crate) out: &'a mut [f32],
}

impl Scan<'_> {
    /// Scans only the rows whose value in `out` exceeds `threshold`.
    pub(crate) fn compute_above(self, threshold: f32) {
        let above = self.out.iter_mut().zip(self.rows);
        for (out, row) in above.filter(|(out, _)| **out > threshold) {
            let one = Scan {
                rows: std::slice::from_ref(row),
                out: std::slice::from_mut(out),
                ..self
            };
            one.compute();
        }
    }

    /// The portable implementation. Sums cannot overflow, so their order does not matter.
    pub(crate) fn compute(self) {
        for (out, row) in self.out.iter_mut().zip(self.rows) {
            let mut sum = 0i32;
            for (query, value) in self.query.iter().zip(&row.values) {
                sum = sum.wrapping_add(i32::from(*query) * i32::from(*value));
            }
            *out = sum as f32 * (self.step * row.scale);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(crate) fn embedding() -> impl Strategy<Value = Embedding> {
        prop::collection::vec(-1.0f32..1.0, DIMENSIONS)
            .prop_map(|values| Embedding::normalised(&values.try_into().unwrap()).unwrap())
    }

    proptest! {
        #[test]
        fn a_quantised_value_is_within_half_a_step(vector in embedding()) {
            let stored = quantize(&vector);
            let largest = vector.values().iter().fold(0.0f32, |max, v| max.max(v.abs()));
            let step = largest / 127.0;
            for (value, steps) in vector.values().iter().zip(stored.values) {
                prop_assert!((f32::from(steps) * step - value).abs() <= step * 0.5001);
            }
            prop_assert!((stored.scale / step - 1.0).abs() < 0.01);
        }

        #[test]
        fn a_stored_vector_reads_back_as_it_was(vector in embedding()) {
            let stored = quantize(&vector);
            prop_assert_eq!(Quantized::from_bytes(&stored.to_bytes()).unwrap(), stored);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..800)) {
            if let Err(error) = Quantized::from_bytes(&bytes) {
                prop_assert_eq!(error.code(), "vector-malformed");
            }
        }
    }

    #[test]
    fn zero_and_non_finite_vectors_are_rejected() {
        for value in [0.0, f32::NAN, f32::INFINITY] {
            let mut values = [0.0; DIMENSIONS];
            values[3] = value;
            let error = Embedding::normalised(&values).unwrap_err();
            assert_eq!(error.code(), "vector-malformed");
        }
        let tiny = Embedding::normalised(&[f32::MIN_POSITIVE; DIMENSIONS]).unwrap();
        let huge = Embedding::normalised(&[f32::MAX; DIMENSIONS]).unwrap();
        assert!((tiny.cosine(&huge) - 1.0).abs() < 1e-5);
    }

    #[test]
    fn a_stored_vector_that_was_tampered_with_is_refused() {
        let stored = Embedding::normalised(&[1.0; DIMENSIONS])
            .unwrap()
            .quantised();
        let bytes = stored.to_bytes();
        assert!(Quantized::from_bytes(&bytes[1..]).is_err());
        assert!(Quantized::from_bytes(&[0; Quantized::BYTES]).is_err());
        let mut changed = bytes;
        changed[100] = 128;
        assert!(Quantized::from_bytes(&changed).is_err());
        let mut changed = bytes;
        changed[100] = 5;
        assert!(Quantized::from_bytes(&changed).is_err());
    }
}
