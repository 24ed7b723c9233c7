//! Selects the code for scans of one query over many stored vectors. Scans are limited by memory, so
//! AVX-512 has none of its own. All kernels give identical results.

#[cfg(target_arch = "x86_64")]
mod avx2;

use crate::kernel::Kernel;
use crate::sketch::Bounds;
use crate::vector::Scan;

impl Kernel {
    /// Scores a query against stored rows.
    pub(crate) fn scan(self, scan: Scan<'_>) {
        #[cfg(target_arch = "x86_64")]
        if self.has_avx2() {
            // SAFETY: the processor has AVX2.
            return unsafe { avx2::scan_avx2(scan) };
        }
        scan.compute();
    }

    /// Scans only the rows whose upper bound exceeds `threshold`.
    pub(crate) fn scan_above(self, threshold: f32, scan: Scan<'_>) {
        #[cfg(target_arch = "x86_64")]
        if self.has_avx2() {
            // SAFETY: the processor has AVX2.
            return unsafe { avx2::scan_above_avx2(threshold, scan) };
        }
        scan.compute_above(threshold);
    }

    /// Computes upper bounds on cosines from sketches.
    pub(crate) fn bounds(self, bounds: Bounds<'_>) {
        #[cfg(target_arch = "x86_64")]
        if self.has_avx2() {
            // SAFETY: the processor has AVX2.
            return unsafe { avx2::bounds_avx2(bounds) };
        }
        bounds.compute();
    }
}
