//! Fits the thresholds at which a paraphrase may reuse a cached route. The head must agree
//! and both texts must be close, which was by far the best criterion measured.

use kgents_classifier::simd::{self, Kernel, dot};
use kgents_classifier::tables::{Head, LOGIT_SCALE, WORDS_DIMENSIONS};

/// Maximum error rate of reused routes on held-out lines. On a separate test file the rate
/// was three times higher.
const WRONG_MAX: f64 = 0.0025;

/// Minimum cosine. Below it, texts share little but phrasing. Measured: at this value no
/// out-of-scope request passed as a paraphrase.
const COSINE_MIN: f32 = 0.7;

/// The default probability threshold, used when there is too little data to lower it.
const PROBABILITY_DEFAULT: f32 = 0.8;

/// Samples needed to go below the default threshold.
const ANSWERS_MIN: usize = 400;

/// Candidate probability thresholds, in percent.
const CANDIDATES: std::ops::RangeInclusive<u8> = 50..=95;

/// A threshold that no probability reaches.
pub(crate) const NEVER: f32 = 2.0;

/// A held-out line and its nearest neighbour.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pair {
    pub(crate) cosine: f32,
    /// The head's probability that the line belongs to its neighbour's route.
    pub(crate) probability: f32,
    /// Whether the line does belong to that route.
    pub(crate) is_right: bool,
}

/// Smallest probability and cosine at which a paraphrase is safe.
pub(crate) fn bounds(pairs: &[Pair]) -> (f32, f32) {
    let near: Vec<&Pair> = pairs
        .iter()
        .filter(|pair| pair.cosine >= COSINE_MIN)
        .collect();
    let is_safe = |threshold: f32| {
        let answered = near.iter().filter(|pair| pair.probability >= threshold);
        let (all, wrong) = answered.fold((0usize, 0usize), |(all, wrong), pair| {
            (all + 1, wrong + usize::from(!pair.is_right))
        });
        let is_known = all >= ANSWERS_MIN || threshold >= PROBABILITY_DEFAULT;
        is_known && wrong as f64 <= WRONG_MAX * (all.max(ANSWERS_MIN) as f64)
    };
    let mut candidates = CANDIDATES
        .step_by(5)
        .map(|hundredths| f32::from(hundredths) / 100.0);
    let threshold = candidates.find(|threshold| is_safe(*threshold));
    (threshold.unwrap_or(NEVER), COSINE_MIN)
}

/// Pairs every line with its nearest neighbour. A line is a vector and its route's row in `head`.
pub(crate) fn pairs(head: &Head, lines: &[(Vec<f32>, usize)]) -> Vec<Pair> {
    simd::run(Pairs { head, lines })
}

struct Pairs<'a> {
    head: &'a Head,
    lines: &'a [(Vec<f32>, usize)],
}

impl Kernel for Pairs<'_> {
    type Output = Vec<Pair>;

    #[inline(always)]
    fn run(self) -> Vec<Pair> {
        let mut pairs = Vec::with_capacity(self.lines.len());
        let mut shares = Vec::new();
        for (at, (line, right)) in self.lines.iter().enumerate() {
            let mut best: Option<(f32, usize)> = None;
            for (other, (vector, route)) in self.lines.iter().enumerate() {
                let cosine = dot(line, vector);
                if other != at && best.is_none_or(|(most, _)| cosine > most) {
                    best = Some((cosine, *route));
                }
            }
            let Some((cosine, route)) = best else {
                continue;
            };
            shares.clear();
            let rows = self.head.weights.as_chunks::<WORDS_DIMENSIONS>().0;
            let rows = rows.iter().zip(&self.head.biases);
            shares.resize(self.head.biases.len(), 0.0);
            for (share, (row, bias)) in shares.iter_mut().zip(rows) {
                *share = LOGIT_SCALE * dot(row, line) + bias;
            }
            simd::softmax(&mut shares);
            pairs.push(Pair {
                cosine,
                probability: shares.get(route).copied().unwrap_or(0.0),
                is_right: route == *right,
            });
        }
        pairs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(count: usize, probability: f32, is_right: bool) -> Vec<Pair> {
        let cosine = 0.9;
        vec![
            Pair {
                cosine,
                probability,
                is_right
            };
            count
        ]
    }

    #[test]
    fn the_smallest_safe_probability_is_taken() {
        let all = [pairs(2000, 0.7, true), pairs(20, 0.6, false)].concat();
        assert_eq!(bounds(&all), (0.65, COSINE_MIN));
    }

    #[test]
    fn few_samples_keep_the_default_threshold() {
        assert_eq!(bounds(&[]), (PROBABILITY_DEFAULT, COSINE_MIN));
        assert_eq!(bounds(&pairs(100, 0.6, true)).0, PROBABILITY_DEFAULT);
    }

    #[test]
    fn reuse_is_disabled_if_no_threshold_is_safe() {
        assert_eq!(bounds(&pairs(500, 0.99, false)).0, NEVER);
    }

    #[test]
    fn distant_pairs_are_ignored() {
        let mut far = pairs(500, 0.99, false);
        far.iter_mut().for_each(|pair| pair.cosine = 0.5);
        assert_eq!(bounds(&far).0, PROBABILITY_DEFAULT);
    }
}
