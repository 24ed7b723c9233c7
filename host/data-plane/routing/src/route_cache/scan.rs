//! Approximate nearest-neighbour search over quantized vectors.
//!
//! Sign bits are compared first, 64 per instruction: the Hamming distance estimates the angle.
//! Only rows close to the best distance are compared in full, so the search occasionally
//! returns the second nearest, or leaves a paraphrase to the classifier. Source: Charikar,
//! "Similarity estimation techniques from rounding algorithms", 2002.

use super::quantized::QuantizedVector;

/// Rows within this Hamming distance of the best are compared in full. At a cosine of 0.8, 13 ± 3
/// sign bits differ.
const SLACK: u8 = 7;
/// Rows per block. A block without a close row is skipped at once.
const STRIDE: usize = 32;

/// Vectors by row index.
#[derive(Default)]
pub(super) struct Rows {
    signs: Vec<u64>,
    /// All ones where a row is empty, else zero.
    empty: Vec<u8>,
    steps: Vec<QuantizedVector>,
}

impl Rows {
    /// Sets a row, growing the table with empty rows if needed.
    pub(super) fn set(&mut self, row: usize, to: &QuantizedVector) {
        put(&mut self.signs, row, to.signs(), 0);
        put(&mut self.empty, row, 0, u8::MAX);
        put(&mut self.steps, row, to.clone(), to.clone());
    }

    /// Empties a row, if it exists.
    pub(super) fn clear(&mut self, row: usize) {
        if let Some(empty) = self.empty.get_mut(row) {
            *empty = u8::MAX;
        }
    }

    /// Returns the index and cosine of the nearest row, the first on a tie; `None` if no cosine is
    /// positive. Integer arithmetic gives the same result on every processor.
    pub(super) fn nearest(&self, to: &QuantizedVector) -> Option<(usize, f32)> {
        #[cfg(target_arch = "x86_64")]
        {
            use std::arch::is_x86_feature_detected as has;
            if has!("avx512vpopcntdq") && has!("avx512bw") && has!("avx512vl") {
                // SAFETY: all three were detected on the line before.
                return unsafe { self.scan_avx512(to) };
            }
            if has!("avx2") {
                // SAFETY: AVX2 was detected on the line before.
                return unsafe { self.scan_avx2(to) };
            }
        }
        self.scan(to)
    }

    /// Counts the bits of eight rows in one instruction.
    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx512vpopcntdq,avx512bw,avx512vl")]
    fn scan_avx512(&self, to: &QuantizedVector) -> Option<(usize, f32)> {
        self.scan(to)
    }

    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2")]
    fn scan_avx2(&self, to: &QuantizedVector) -> Option<(usize, f32)> {
        self.scan(to)
    }

    #[inline(always)]
    fn scan(&self, to: &QuantizedVector) -> Option<(usize, f32)> {
        let signs = to.signs();
        let mut distances = vec![u8::MAX; self.empty.len().next_multiple_of(STRIDE)];
        for (distance, (other, empty)) in
            distances.iter_mut().zip(self.signs.iter().zip(&self.empty))
        {
            *distance = empty | (signs ^ other).count_ones() as u8;
        }
        // Overflows, and so returns `None`, if all rows are empty.
        let near = minimum(&distances).checked_add(SLACK)?;
        let mut best = None;
        let (strides, _) = distances.as_chunks::<STRIDE>();
        for (number, stride) in strides.iter().enumerate() {
            if minimum(stride) > near {
                continue;
            }
            let mut rows = 0_u32;
            for (row, distance) in stride.iter().enumerate() {
                rows |= u32::from(*distance <= near) << row;
            }
            while rows != 0 {
                let row = number * STRIDE + rows.trailing_zeros() as usize;
                rows &= rows - 1;
                let cosine = self.steps.get(row)?.cosine(to);
                if cosine > best.map_or(0.0, |(_, known)| known) {
                    best = Some((row, cosine));
                }
            }
        }
        best
    }
}

#[inline(always)]
fn minimum(distances: &[u8]) -> u8 {
    distances.iter().copied().fold(u8::MAX, u8::min)
}

/// Stores a value at `index`, padding with `filler` if needed.
fn put<T: Clone>(all: &mut Vec<T>, index: usize, value: T, filler: T) {
    match all.get_mut(index) {
        Some(known) => *known = value,
        None => {
            all.resize(index, filler);
            all.push(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::quantized::DIMENSIONS;
    use super::*;

    #[test]
    fn the_scan_nearly_always_matches_brute_force() {
        let table = kgents_classifier::Table::shipped().unwrap();
        let lines = include_str!("../../../../matching/classifier/table/background.txt").lines();
        let all: Vec<QuantizedVector> = lines
            .filter_map(|line| QuantizedVector::of(&table.encode(line)))
            .collect();
        let (queries, known) = all.split_at(all.len() / 4);
        let mut rows = Rows::default();
        for (row, steps) in known.iter().enumerate() {
            rows.set(row, steps);
        }
        let mut near = 0;
        let mut found = 0;
        for one in queries {
            let (row, cosine) = rows.nearest(one).unwrap();
            assert_eq!(rows.scan(one), Some((row, known[row].cosine(one))));
            #[cfg(target_arch = "x86_64")]
            if std::arch::is_x86_feature_detected!("avx2") {
                // SAFETY: AVX2 was detected on the line before.
                assert_eq!(unsafe { rows.scan_avx2(one) }, Some((row, cosine)));
            }
            let best = known.iter().map(|row| row.cosine(one)).fold(0.0, f32::max);
            near += usize::from(best >= 0.7);
            found += usize::from(best >= 0.7 && cosine == best);
        }
        assert!(near >= 50 && found * 100 >= near * 95, "{found} of {near}");
    }

    #[test]
    fn an_empty_row_is_not_found_and_hides_no_other() {
        let mut half = [1.0; DIMENSIONS];
        half[..DIMENSIONS / 2].fill(-0.1);
        let [one, half] = [[1.0; DIMENSIONS], half].map(|of| QuantizedVector::of(&of).unwrap());
        let mut rows = Rows::default();
        assert_eq!(rows.nearest(&one), None);
        rows.set(40, &one);
        rows.set(3, &half);
        for row in [40, 3] {
            assert_eq!(rows.nearest(&one).map(|(at, _)| at), Some(row));
            rows.clear(row);
        }
        rows.clear(99);
        assert_eq!(rows.nearest(&one), None);
    }
}
