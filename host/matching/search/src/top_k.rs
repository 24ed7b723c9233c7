//! Selects the top k of a stream of scores.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// Keeps the `limit` highest scores. Earlier ones win ties.
#[derive(Debug)]
pub(crate) struct TopK {
    limit: usize,
    /// Exclusive minimum score, even while there are fewer than `limit`.
    floor: f32,
    /// A heap with the lowest score on top.
    kept: BinaryHeap<Scored>,
}

#[derive(Clone, Copy, Debug)]
struct Scored {
    score: f32,
    number: usize,
}

impl TopK {
    /// Creates a selection that accepts only scores above `floor`.
    pub(crate) fn new(limit: usize, floor: f32) -> Self {
        Self {
            limit,
            floor,
            kept: BinaryHeap::new(),
        }
    }

    /// Returns the score that a new entry must exceed.
    pub(crate) fn threshold(&self) -> f32 {
        match self.kept.peek() {
            Some(worst) if self.kept.len() >= self.limit => worst.score,
            _ => self.floor,
        }
    }

    /// Inserts a score if it exceeds the threshold. `number` must increase with each call.
    pub(crate) fn offer(&mut self, score: f32, number: usize) {
        if score > self.threshold() {
            if self.kept.len() >= self.limit {
                self.kept.pop();
            }
            self.kept.push(Scored { score, number });
        }
    }

    /// Returns the numbers of the kept entries, unordered.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = usize> + '_ {
        self.kept.iter().map(|scored| scored.number)
    }
}

impl Ord for Scored {
    /// Reversed, so that a lower score is greater. On a tie, the later entry is greater.
    fn cmp(&self, other: &Self) -> Ordering {
        let by_score = other.score.total_cmp(&self.score);
        by_score.then(self.number.cmp(&other.number))
    }
}

impl PartialOrd for Scored {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scored {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scored {}

/// Values compared at once: two cache lines.
const STRIDE: usize = 32;

/// Returns the index of the first value above the threshold, starting at `from`.
pub(crate) fn first_above(values: &[f32], from: usize, threshold: f32) -> Option<usize> {
    let mut at = from;
    for chunk in values.get(from..)?.chunks(STRIDE) {
        // No early exit within a stride, so that this compiles to a few SIMD comparisons.
        let any = chunk
            .iter()
            .fold(false, |any, value| any | (*value > threshold));
        if any {
            let within = chunk.iter().position(|value| *value > threshold)?;
            return Some(at + within);
        }
        at += chunk.len();
    }
    None
}

/// Returns the first position and the value of the maximum above `floor`.
pub(crate) fn greatest(values: &[f32], floor: f32) -> Option<(usize, f32)> {
    let mut best = None;
    let mut most = floor;
    for (at, value) in values.iter().enumerate() {
        if *value > most {
            most = *value;
            best = Some((at, most));
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_keeps_what_sorting_would(
            scores in prop::collection::vec(-3i8..6, 0..60),
            limit in 1usize..20,
        ) {
            let scores: Vec<f32> = scores.into_iter().map(f32::from).collect();
            let mut best = TopK::new(limit, 0.0);
            for (number, score) in scores.iter().enumerate() {
                best.offer(*score, number);
            }
            let mut kept: Vec<usize> = best.numbers().collect();
            kept.sort_unstable();
            let mut expected: Vec<usize> = (0..scores.len()).filter(|n| scores[*n] > 0.0).collect();
            expected.sort_by(|a, b| scores[*b].total_cmp(&scores[*a]));
            expected.truncate(limit);
            expected.sort_unstable();
            prop_assert_eq!(kept, expected);
        }

        #[test]
        fn the_first_above_is_found_wherever_it_is(
            values in prop::collection::vec(0u8..4, 0..200),
            from in 0usize..220,
        ) {
            let values: Vec<f32> = values.into_iter().map(f32::from).collect();
            let expected = (from..values.len()).find(|at| values[*at] > 2.0);
            prop_assert_eq!(first_above(&values, from, 2.0), expected);
        }
    }

    #[test]
    fn of_equals_the_first_is_the_greatest() {
        assert_eq!(greatest(&[1.0, 3.0, 3.0], 0.0), Some((1, 3.0)));
        assert_eq!(greatest(&[0.0, 0.0], 0.0), None);
    }
}
