//! Finds the classifier's routes that do the same work, by comparing their examples.
//!
//! Two routes are equivalent if an example of one is, on average, about as similar to an example
//! of the other as to another of its own. That ratio is the cosine of their centroids, corrected
//! for the noise in a centroid of few examples (Spearman's correction for attenuation).

/// Similarity from which two routes do the same work. Of CLINC150's intents, nine in ten reach it
/// with another sample of four of their own examples, and one in five with their nearest neighbour.
const EQUIVALENT_MIN: f32 = 0.85;

/// Some encoders give even unrelated texts a high cosine. With this many routes, the least typical
/// one shows how high, and that is subtracted. The built-in agents alone have more routes.
const BASELINE_ROUTES_MIN: usize = 8;

/// The assumed similarity of two texts of a route that has only one, as a share of its own.
const LONE_COHERENCE: f32 = 0.75;

/// Lower bound on the same share for any route, so that unrelated examples are not magnified.
const COHERENCE_MIN: f32 = 0.5;

/// The centroid of each route's examples.
#[derive(Debug)]
pub(crate) struct Centroids {
    dimensions: usize,
    rows: Vec<f32>,
    /// For each route, the mean product of two of its examples, less the baseline.
    coherences: Vec<f32>,
    /// The product of two unrelated texts.
    baseline: f32,
}

impl Centroids {
    /// `steps` and `scales` are the quantized examples. `offsets` has the index of each route's
    /// first example, and then their number.
    pub(crate) fn of(steps: &[i8], scales: &[f32], offsets: &[usize], dimensions: usize) -> Self {
        let ranges = offsets.iter().zip(offsets.iter().skip(1));
        let counts: Vec<usize> = ranges.map(|(begin, end)| end - begin).collect();
        let mut rows = vec![0.0; counts.len() * dimensions];
        let mut mean = vec![0.0; dimensions];
        let mut vectors = steps.chunks_exact(dimensions).zip(scales);
        for (row, count) in rows.chunks_exact_mut(dimensions).zip(&counts) {
            for (steps, scale) in vectors.by_ref().take(*count) {
                let weight = scale / *count as f32;
                for (sum, step) in row.iter_mut().zip(steps) {
                    *sum += weight * f32::from(*step);
                }
            }
            for (sum, value) in mean.iter_mut().zip(&*row) {
                *sum += value / counts.len() as f32;
            }
        }
        let centroids = || rows.chunks_exact(dimensions);
        let typical = centroids()
            .map(|row| dot(row, &mean))
            .filter(|product| *product != 0.0);
        let baseline = if counts.len() >= BASELINE_ROUTES_MIN {
            typical.reduce(f32::min).unwrap_or(0.0).max(0.0)
        } else {
            0.0
        };
        let coherence = |(row, count)| coherence(dot(row, row), count, baseline);
        Self {
            dimensions,
            coherences: centroids().zip(counts).map(coherence).collect(),
            rows,
            baseline,
        }
    }

    /// Rescales a cosine so that unrelated texts have 0.0, and equal ones still 1.0.
    pub(crate) fn above_baseline(&self, cosine: f32) -> f32 {
        (cosine - self.baseline) / (1.0 - self.baseline).max(f32::EPSILON)
    }

    /// Whether both routes do the same work.
    pub(crate) fn are_equivalent(&self, one: u32, other: u32) -> bool {
        let of = |route: u32| {
            let row = self
                .rows
                .chunks_exact(self.dimensions)
                .nth(route as usize)?;
            Some((row, *self.coherences.get(route as usize)?)).filter(|(_, own)| *own > 0.0)
        };
        of(one)
            .zip(of(other))
            .is_some_and(|((one, own), (other, others))| {
                dot(one, other) - self.baseline >= EQUIVALENT_MIN * libm::sqrtf(own * others)
            })
    }
}

/// Returns the mean product of two of `count` unit vectors, less the baseline. `square` is their
/// centroid's product with itself, which includes each vector's with itself.
fn coherence(square: f32, count: usize, baseline: f32) -> f32 {
    let above = square - baseline;
    match count {
        0 | 1 => LONE_COHERENCE * above,
        _ => (above - (1.0 - square) / (count - 1) as f32).max(COHERENCE_MIN * above),
    }
}

fn dot(one: &[f32], other: &[f32]) -> f32 {
    one.iter().zip(other).map(|(one, other)| one * other).sum()
}
