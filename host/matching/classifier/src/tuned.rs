//! The static embeddings after fine-tuning, quantized to 8 bits.

use std::hint::black_box;

use crate::bag::Bag;
use crate::simd;
use crate::table::Table;
use crate::tables::WORDS_DIMENSIONS;

/// Fine-tuned embeddings: the rows of the vocabulary, then those of token pairs.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Tuned {
    /// Quantized rows of [`WORDS_DIMENSIONS`] values each.
    pub steps: Vec<i8>,
    /// The scale of each row.
    pub scales: Vec<f32>,
}

impl Tuned {
    /// Prefetches a text's tuned and built-in rows. A loop that only loads overlaps more cache
    /// misses than one that also sums.
    #[inline(always)]
    pub(crate) fn fetch(&self, table: &Table, bag: &Bag) {
        let tuned = bag.rows().filter_map(|(row, _)| {
            let first = self.steps.get(row as usize * WORDS_DIMENSIONS)?;
            Some((*first, *self.scales.get(row as usize)?))
        });
        let plain = bag.words().iter().filter_map(|token| table.row(*token));
        let all = tuned.chain(plain.map(|([first, ..], scale)| (*first, scale)));
        black_box(all.fold(0, |bits, (first, scale)| {
            bits ^ first as u32 ^ scale.to_bits()
        }));
    }

    /// Embeds a text as a unit vector, or as zeros if it has no known word.
    #[inline(always)]
    pub fn vector(&self, bag: &Bag) -> Vec<f32> {
        let mut vector = vec![0.0f32; WORDS_DIMENSIONS];
        for (row, weight) in bag.rows() {
            let from = row as usize * WORDS_DIMENSIONS;
            let steps = self.steps.get(from..from + WORDS_DIMENSIONS);
            if let (Some(steps), Some(scale)) = (steps, self.scales.get(row as usize)) {
                simd::add_steps(&mut vector, weight * scale, steps);
            }
        }
        simd::unit(&mut vector);
        vector
    }
}
