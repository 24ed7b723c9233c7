//! Scores a query against stored vectors with an exact scan.

use crate::DIMENSIONS;
use crate::kernel::Kernel;
use crate::sketch::{Bounds, CoarseQuery, Sketch};
use crate::vector::{Embedding, Quantized, Scan, steps};

/// Largest magnitude of a query's value during a scan: 384 × 127 × 32767 fits an i32.
const QUERY_MAX: f32 = 32767.0;

/// A quantized query, reusable across the blocks of an index. Preparing it costs as much as a
/// hundred comparisons.
#[derive(Debug, Clone)]
pub struct Query {
    steps: Box<[i16; DIMENSIONS]>,
    /// The scale that gives `steps` unit length.
    step: f32,
    coarse: CoarseQuery,
    kernel: Kernel,
}

impl Query {
    /// Prepares a query for this CPU's fastest kernel.
    #[must_use]
    pub fn new(query: &Embedding) -> Query {
        Query::with(Kernel::best(), query)
    }

    /// Prepares a query for the given kernel. The kernel affects only speed.
    #[must_use]
    pub fn with(kernel: Kernel, query: &Embedding) -> Query {
        let steps = steps(query, QUERY_MAX).map(|step| step as i16);
        let squares: i64 = steps.iter().map(|step| i64::from(*step).pow(2)).sum();
        let step = if squares > 0 {
            1.0 / (squares as f32).sqrt()
        } else {
            0.0
        };
        Query {
            coarse: CoarseQuery::of(&steps, step),
            steps: Box::new(steps),
            step,
            kernel,
        }
    }

    /// Cosine with each of `rows`, in their order, appended to `out` after clearing it.
    ///
    /// Scans all rows with exact integer products (the query at 16 bits), so a score depends on
    /// nothing but its row and the query, and is the same on every processor.
    pub fn scores(&self, rows: &[Quantized], out: &mut Vec<f32>) {
        out.clear();
        out.resize(rows.len(), 0.0);
        self.kernel.scan(Scan {
            query: &self.steps,
            step: self.step,
            rows,
            out,
        });
    }

    /// Like [`Query::scores`], but exact only above the threshold; other rows get some value at
    /// or below it. `sketches` has one sketch per row.
    ///
    /// Most rows are pruned by their sketch, which halves the reads of this memory-bound scan.
    pub fn scores_above(
        &self,
        threshold: f32,
        rows: &[Quantized],
        sketches: &[Sketch],
        out: &mut Vec<f32>,
    ) {
        self.bounds(sketches, out);
        let scan = Scan {
            query: &self.steps,
            step: self.step,
            rows,
            out,
        };
        self.kernel.scan_above(threshold, scan);
    }

    /// Computes an upper bound on the cosine with each sketched vector.
    pub(crate) fn bounds(&self, sketches: &[Sketch], out: &mut Vec<f32>) {
        out.clear();
        out.resize(sketches.len(), 0.0);
        self.kernel.bounds(Bounds {
            query: &self.coarse,
            sketches,
            out,
        });
    }
}

/// [`Query::scores`] for a query that is compared once.
pub fn scores(query: &Embedding, rows: &[Quantized], out: &mut Vec<f32>) {
    Query::new(query).scores(rows, out);
}

/// Like [`scores`], on the given kernel. The kernel affects only speed.
pub fn scores_with(kernel: Kernel, query: &Embedding, rows: &[Quantized], out: &mut Vec<f32>) {
    Query::with(kernel, query).scores(rows, out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vector::quantize;
    use crate::vector::tests::embedding;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn scanned_scores_are_near_the_exact_cosines(
            query in embedding(),
            vectors in prop::collection::vec(embedding(), 0..6),
        ) {
            let rows: Vec<Quantized> = vectors.iter().map(quantize).collect();
            let mut out = vec![9.0];
            scores(&query, &rows, &mut out);
            prop_assert_eq!(out.len(), rows.len());
            for (found, vector) in out.iter().zip(&vectors) {
                prop_assert!((found - query.cosine(vector)).abs() < 0.01);
            }
        }

        #[test]
        fn every_kernel_scans_to_the_same_bits(
            query in embedding(),
            vectors in prop::collection::vec(embedding(), 1..11),
        ) {
            let rows: Vec<Quantized> = vectors.iter().map(quantize).collect();
            let bits = |kernel| {
                let mut out = Vec::new();
                scores_with(kernel, &query, &rows, &mut out);
                out.into_iter().map(f32::to_bits).collect::<Vec<_>>()
            };
            for kernel in Kernel::available() {
                prop_assert_eq!(bits(kernel), bits(Kernel::PORTABLE), "{}", kernel.name());
            }
        }
    }

    #[test]
    fn a_vector_is_its_own_nearest() {
        let mut values = [0.1f32; DIMENSIONS];
        values[7] = -0.3;
        let vector = Embedding::normalised(&values).unwrap();
        let mut out = Vec::new();
        scores(&vector, &[vector.quantised()], &mut out);
        assert!((out[0] - 1.0).abs() < 1e-3, "{out:?}");
    }

    #[test]
    fn sums_at_full_magnitude_do_not_overflow() {
        let vector = Embedding::normalised(&[1.0; DIMENSIONS]).unwrap();
        let opposite = Embedding::normalised(&[-1.0; DIMENSIONS]).unwrap();
        for kernel in Kernel::available() {
            let mut out = Vec::new();
            let rows = [vector.quantised(), opposite.quantised()];
            scores_with(kernel, &vector, &rows, &mut out);
            assert!(
                (out[0] - 1.0).abs() < 1e-5 && (out[1] + 1.0).abs() < 1e-5,
                "{out:?}"
            );
        }
    }
}
