//! AVX2 scans of one query over many stored vectors or sketches.

use std::arch::x86_64::{
    __m128i, __m256i, _MM_HINT_T0, _mm_loadu_si128, _mm_prefetch, _mm256_add_epi16,
    _mm256_add_epi32, _mm256_and_si256, _mm256_cvtepi8_epi16, _mm256_loadu_si256,
    _mm256_madd_epi16, _mm256_maddubs_epi16, _mm256_set1_epi8, _mm256_set1_epi16,
    _mm256_setzero_si256, _mm256_srli_epi16, _mm256_storeu_si256,
};

use crate::DIMENSIONS;
use crate::sketch::{Bounds, PAIRS};
use crate::vector::{Quantized, Scan};

/// Rows scanned per load of the query.
const SCAN_ROWS: usize = 4;

#[target_feature(enable = "avx2")]
pub(super) fn scan_avx2(scan: Scan<'_>) {
    let Scan {
        query,
        step,
        rows,
        out,
    } = scan;
    let (tiles, rest) = rows.as_chunks::<SCAN_ROWS>();
    let (outs, outs_rest) = out.as_chunks_mut::<SCAN_ROWS>();
    for (rows, out) in tiles.iter().zip(outs) {
        scan_tile_avx2(query, step, rows, out);
    }
    for (row, out) in rest.iter().zip(outs_rest) {
        scan_tile_avx2(
            query,
            step,
            std::array::from_ref(row),
            std::array::from_mut(out),
        );
    }
}

/// Rows to prefetch together in a sparse scan, so that their loads overlap.
const PREFETCH_ROWS: usize = 64;

#[target_feature(enable = "avx2")]
pub(super) fn scan_above_avx2(threshold: f32, scan: Scan<'_>) {
    let rows = scan.rows.chunks(PREFETCH_ROWS);
    for (rows, out) in rows.zip(scan.out.chunks_mut(PREFETCH_ROWS)) {
        for (row, _) in rows.iter().zip(&*out).filter(|(_, out)| **out > threshold) {
            let values = row.values.as_ptr();
            for line in 0..DIMENSIONS / 64 + 1 {
                // A hint: nothing is read, so it may point beyond the row.
                _mm_prefetch::<_MM_HINT_T0>(values.wrapping_add(line * 64));
            }
        }
        for (row, out) in rows.iter().zip(out).filter(|(_, out)| **out > threshold) {
            let row = std::array::from_ref(row);
            let out = std::array::from_mut(out);
            scan_tile_avx2(scan.query, scan.step, row, out);
        }
    }
}

#[target_feature(enable = "avx2")]
fn scan_tile_avx2<const ROWS: usize>(
    query: &[i16; DIMENSIONS],
    step: f32,
    rows: &[Quantized; ROWS],
    out: &mut [f32; ROWS],
) {
    let mut totals = [_mm256_setzero_si256(); ROWS];
    for at in (0..DIMENSIONS / 16).map(|part| part * 16) {
        // SAFETY: at + 16 ≤ DIMENSIONS, so the 16 values from `at` lie within the query; the load
        // needs no alignment.
        let query = unsafe { _mm256_loadu_si256(query.as_ptr().add(at).cast::<__m256i>()) };
        for (total, row) in totals.iter_mut().zip(rows) {
            // SAFETY: as above, of the row's values.
            let values = unsafe { _mm_loadu_si128(row.values.as_ptr().add(at).cast::<__m128i>()) };
            let products = _mm256_madd_epi16(query, _mm256_cvtepi8_epi16(values));
            *total = _mm256_add_epi32(*total, products);
        }
    }
    for ((out, total), row) in out.iter_mut().zip(totals).zip(rows) {
        *out = sum_avx2(total) as f32 * (step * row.scale);
    }
}

/// Prefetch distance for sketches, in bytes. The hardware prefetcher stops at page boundaries,
/// which made the scan a third slower.
const AHEAD: usize = 2048;

#[target_feature(enable = "avx2")]
pub(super) fn bounds_avx2(bounds: Bounds<'_>) {
    let low_bits = _mm256_set1_epi8(15);
    let ones = _mm256_set1_epi16(1);
    let steps = bounds.query.steps.as_ptr();
    for (out, sketch) in bounds.out.iter_mut().zip(bounds.sketches) {
        let levels = sketch.levels.as_ptr();
        for line in 0..PAIRS / 64 {
            // A hint: nothing is read, so it may point beyond the last sketch.
            _mm_prefetch::<_MM_HINT_T0>(levels.wrapping_add(AHEAD + line * 64).cast());
        }
        let mut first = _mm256_setzero_si256();
        let mut second = _mm256_setzero_si256();
        for at in (0..PAIRS / 32).map(|part| part * 32) {
            // SAFETY: at + 32 ≤ PAIRS, which is the length of `levels` and half that of the
            // query's steps; the loads need no alignment.
            let (both, low, high) = unsafe {
                (
                    _mm256_loadu_si256(levels.add(at).cast()),
                    _mm256_loadu_si256(steps.add(at).cast()),
                    _mm256_loadu_si256(steps.add(PAIRS + at).cast()),
                )
            };
            let lows = _mm256_and_si256(both, low_bits);
            let highs = _mm256_and_si256(_mm256_srli_epi16::<4>(both), low_bits);
            // Each lane adds up 12 products of at most 15 × 127, which 16 bits hold.
            first = _mm256_add_epi16(first, _mm256_maddubs_epi16(lows, low));
            second = _mm256_add_epi16(second, _mm256_maddubs_epi16(highs, high));
        }
        let first = _mm256_madd_epi16(first, ones);
        let second = _mm256_madd_epi16(second, ones);
        let product = sum_avx2(_mm256_add_epi32(first, second));
        *out = bounds.query.bound(product, sketch);
    }
}

/// The sum of all lanes.
#[target_feature(enable = "avx2")]
fn sum_avx2(lanes: __m256i) -> i32 {
    let mut each = [0i32; 8];
    // SAFETY: `each` is 8 i32, which the store covers; it needs no alignment.
    unsafe { _mm256_storeu_si256(each.as_mut_ptr().cast::<__m256i>(), lanes) };
    each.iter().fold(0i32, |sum, lane| sum.wrapping_add(*lane))
}

// The scan handles 16 dimensions at a time and has no remainder loop.
const _: () = assert!(DIMENSIONS.is_multiple_of(16));
