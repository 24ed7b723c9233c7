//! Low-rank whitening of embeddings for the search.
//!
//! A request differs from its matching skill description in tone, length and phrasing, as well as
//! in topic. Whitening subtracts the mean request or description, and shrinks the directions
//! in which matching pairs differ most. Source: within-class covariance normalization (WCCN).

use std::sync::{Arc, LazyLock};

use crate::DIMENSIONS;
use crate::arithmetic::{dot, to_unit};
use crate::kernel::Kernel;
use crate::pinned::{MULTILINGUAL, Pinned};
use crate::vector::{Embedding, Quantized};

type Vector = [f32; DIMENSIONS];

/// Number of directions to shrink. On the MetaTool dataset, 64 give no more coverage than 32.
const RANK: usize = 32;

/// Added to every variance, in units of the mean variance, so that small samples do not overfit.
const RIDGE: f32 = 3.0;

/// Rounds of orthogonal iteration. Directions of similar variance may stay mixed; they are
/// shrunk alike.
const ITERATIONS: usize = 200;

type Shipped = LazyLock<Option<Arc<Whitening>>>;

// See `components/router/calibration/README.md` for the data and the command that fit them.
static OF_ENGLISH: Shipped =
    LazyLock::new(|| Whitening::from_bytes(include_bytes!("../whitening.bin")).map(Arc::new));
static OF_MULTILINGUAL: Shipped = LazyLock::new(|| {
    Whitening::from_bytes(include_bytes!("../whitening-multilingual.bin")).map(Arc::new)
});

/// A linear map for the vectors of one encoder. Gives the same bits on every processor.
#[derive(Debug, Clone, PartialEq)]
pub struct Whitening {
    request_mean: Vector,
    description_mean: Vector,
    /// Orthogonal directions. Each one's squared length is the fraction that is removed along it.
    directions: Vec<Vector>,
}

/// A request and the description of the skill that answers it.
#[derive(Debug, Clone, Copy)]
pub struct Pair<'a> {
    /// The request's vector.
    pub request: &'a Embedding,
    /// The description's vector.
    pub description: &'a Embedding,
}

impl Whitening {
    /// The whitening of a pinned model.
    #[must_use]
    pub fn shipped(model: &Pinned) -> Option<Arc<Self>> {
        if model.name == MULTILINGUAL.name {
            OF_MULTILINGUAL.clone()
        } else {
            OF_ENGLISH.clone()
        }
    }

    /// Whitens a request and its token vectors. Token vectors are not centered.
    #[must_use]
    pub fn request(&self, request: &Embedding) -> Embedding {
        let token = |token: &Quantized| self.apply(token.to_floats()).quantised();
        self.apply(difference(request.values(), &self.request_mean))
            .with_tokens(request.tokens().iter().map(token).collect())
    }

    /// Whitens the vectors of a skill: first its description, then its example requests. Each
    /// example is averaged with the description, so that its incidental words count less.
    #[must_use]
    pub fn skill(&self, vectors: &[Quantized]) -> Vec<Quantized> {
        let Some((description, examples)) = vectors.split_first() else {
            return Vec::new();
        };
        let description = self.apply(difference(&description.to_floats(), &self.description_mean));
        let example = |example: &Quantized| {
            let whitened = self.apply(difference(&example.to_floats(), &self.request_mean));
            let mut sum = *whitened.values();
            add(&mut sum, description.values(), 1.0);
            to_unit(&mut sum);
            Embedding::from_unit(sum).quantised()
        };
        let examples = examples.iter().map(example);
        std::iter::once(description.quantised())
            .chain(examples)
            .collect()
    }

    fn apply(&self, mut vector: Vector) -> Embedding {
        Kernel::best().run(
            #[inline(always)]
            || remove(&mut vector, &self.directions),
        );
        to_unit(&mut vector);
        Embedding::from_unit(vector)
    }

    /// Fits the means and the directions to matching pairs. Deterministic.
    #[must_use]
    pub fn fit(pairs: &[Pair<'_>]) -> Self {
        let share = 1.0 / pairs.len().max(1) as f32;
        let mut request_mean = [0.0; DIMENSIONS];
        let mut description_mean = [0.0; DIMENSIONS];
        for pair in pairs {
            add(&mut request_mean, pair.request.values(), share);
            add(&mut description_mean, pair.description.values(), share);
        }
        let mut covariance = vec![[0.0; DIMENSIONS]; DIMENSIONS];
        let mut variance_mean = 0.0;
        for pair in pairs {
            let residual = difference(
                &difference(pair.request.values(), &request_mean),
                &difference(pair.description.values(), &description_mean),
            );
            for (row, value) in covariance.iter_mut().zip(residual) {
                add(row, &residual, value * share);
            }
            variance_mean += dot(&residual, &residual) * share / DIMENSIONS as f32;
        }
        let axes = principal_axes(&covariance);
        let ridge = (RIDGE * variance_mean).max(f32::MIN_POSITIVE);
        let variance = |axis: &Vector| dot(axis, &product(&covariance, axis)).max(0.0) + ridge;
        let floor = axes.last().map_or(ridge, variance);
        let direction = |axis: &Vector| {
            let removed = (1.0 - (floor / variance(axis)).sqrt()).max(0.0);
            axis.map(|value| value * removed.sqrt())
        };
        Self {
            request_mean,
            description_mean,
            directions: axes.iter().take(RANK).map(direction).collect(),
        }
    }

    /// Serializes both means, then the directions, as little-endian `f32`.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let means = [&self.request_mean, &self.description_mean];
        let values = means.into_iter().chain(&self.directions).flatten();
        values.flat_map(|value| value.to_le_bytes()).collect()
    }

    /// Parses the output of [`Self::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (numbers, _) = bytes.as_chunks::<4>();
        let values: Vec<f32> = numbers.iter().copied().map(f32::from_le_bytes).collect();
        let ([request_mean, description_mean, directions @ ..], []) = values.as_chunks() else {
            return None;
        };
        Some(Self {
            request_mean: *request_mean,
            description_mean: *description_mean,
            directions: directions.to_vec(),
        })
    }
}

/// The `RANK + 1` eigenvectors with the largest eigenvalues, by orthogonal iteration.
fn principal_axes(covariance: &[Vector]) -> Vec<Vector> {
    let mut axes: Vec<Vector> = covariance.iter().take(RANK + 1).copied().collect();
    for _ in 0..ITERATIONS {
        let mut next = Vec::with_capacity(axes.len());
        for axis in &axes {
            let mut axis = product(covariance, axis);
            remove(&mut axis, &next);
            to_unit(&mut axis);
            next.push(axis);
        }
        axes = next;
    }
    axes
}

/// Subtracts the projection on each direction, scaled by the direction's squared length.
#[inline(always)]
fn remove(vector: &mut Vector, directions: &[Vector]) {
    for direction in directions {
        let along = dot(vector, direction);
        add(vector, direction, -along);
    }
}

fn product(matrix: &[Vector], vector: &Vector) -> Vector {
    let mut product = [0.0; DIMENSIONS];
    for (value, row) in product.iter_mut().zip(matrix) {
        *value = dot(row, vector);
    }
    product
}

#[inline(always)]
fn add(sum: &mut Vector, term: &Vector, factor: f32) {
    for (sum, term) in sum.iter_mut().zip(term) {
        *sum += term * factor;
    }
}

fn difference(vector: &Vector, other: &Vector) -> Vector {
    let mut difference = *vector;
    add(&mut difference, other, -1.0);
    difference
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A topic on its own axis, with a tone on axis 0 and a little noise on the first 64.
    fn text(topic: usize, tone: f32, seed: usize) -> Embedding {
        let mut values = [0.0; DIMENSIONS];
        for (at, value) in values.iter_mut().enumerate().take(64) {
            *value = ((seed * 64 + at).pow(2) % 1009) as f32 / 10_090.0 - 0.05;
        }
        values[0] = tone;
        values[100 + topic] = 1.0;
        Embedding::normalised(&values).unwrap()
    }

    fn fitted() -> Whitening {
        let texts: Vec<_> = (0..400)
            .map(|n| {
                let tone = [2.0, -2.0][n % 2];
                (text(n / 2, tone, n), text(n / 2, 0.0, 400 + n))
            })
            .collect();
        let pairs = texts.iter().map(|(request, description)| Pair {
            request,
            description,
        });
        Whitening::fit(&pairs.collect::<Vec<_>>())
    }

    #[test]
    fn the_topic_outweighs_the_tone_after_whitening() {
        let whitening = fitted();
        let request = text(210, 2.0, 1);
        let same_topic = text(210, 0.0, 2);
        let same_tone = text(211, 2.0, 3);
        assert!(request.cosine(&same_tone) > request.cosine(&same_topic));
        let cosine = |description: &Embedding| {
            let row = &whitening.skill(&[description.quantised()])[0];
            whitening.request(&request).quantised().cosine(row)
        };
        assert!(cosine(&same_topic) > cosine(&same_tone) + 0.3);
    }

    #[test]
    fn an_example_lies_between_its_request_and_the_description() {
        let whitening = fitted();
        let request = text(3, 0.0, 1);
        let rows = whitening.skill(&[text(4, 0.0, 2).quantised(), request.quantised()]);
        let request = whitening.request(&request).quantised();
        assert!(request.cosine(&rows[0]) < 0.2);
        assert!(request.cosine(&rows[1]) > 0.6 && rows[0].cosine(&rows[1]) > 0.6);
    }

    #[test]
    fn serialization_round_trips() {
        let whitening = fitted();
        let bytes = whitening.to_bytes();
        assert_eq!(Whitening::from_bytes(&bytes), Some(whitening));
        assert_eq!(Whitening::from_bytes(&bytes[4..]), None);
    }

    #[test]
    fn the_shipped_directions_shrink_and_never_erase() {
        let shipped = Whitening::shipped(&crate::ENGLISH).unwrap();
        assert_eq!(shipped.directions.len(), RANK);
        for direction in &shipped.directions {
            assert!((0.0..0.9).contains(&dot(direction, direction)));
        }
    }
}
