//! The matrix kernel for AVX-512 with VNNI.
//!
//! `vpdpwssd` adds two products of 16-bit integers to each 32-bit sum. Unlike the byte instructions,
//! it never saturates, so the sums are exact.

use std::arch::asm;
use std::arch::x86_64::{
    __m512i, _MM_HINT_T1, _mm_prefetch, _mm256_loadu_si256, _mm512_cvtepi8_epi16,
    _mm512_set1_epi32, _mm512_setzero_si512, _mm512_storeu_si512,
};

use super::{PAIR_BYTES, Panels, packed, tile_rows};

/// Rows of a tile. Their sums take 24 of the 32 registers.
const TILE_ROWS_MAX: usize = 12;

/// Multiplies the rows with two panels at once, so that each activation is loaded once for both.
#[target_feature(enable = "avx512f,avx512bw,avx512vnni")]
pub(super) fn multiply(panels: Panels<'_>) {
    let [first, second] = panels.weights;
    // A layer with an odd number of panels ends with a single one.
    let second = if second.is_empty() { first } else { second };
    let weights = [first, second];
    let pairs = first.len() / PAIR_BYTES;
    let [first_sums, second_sums] = panels.sums;
    let rows = tile_rows(first_sums.len(), TILE_ROWS_MAX);
    let activations = panels.activations.chunks((pairs * rows).max(1));
    let sums = first_sums
        .chunks_mut(rows)
        .zip(second_sums.chunks_mut(rows));
    for (activations, (first_sums, second_sums)) in activations.zip(sums) {
        let rows = first_sums.len();
        let panels = Panels {
            activations,
            weights,
            sums: [first_sums, second_sums],
        };
        match rows {
            12 => tile::<12>(panels),
            11 => tile::<11>(panels),
            10 => tile::<10>(panels),
            9 => tile::<9>(panels),
            8 => tile::<8>(panels),
            7 => tile::<7>(panels),
            6 => tile::<6>(panels),
            5 => tile::<5>(panels),
            4 => tile::<4>(panels),
            3 => tile::<3>(panels),
            2 => tile::<2>(panels),
            _ => tile::<1>(panels),
        }
    }
}

/// Two panels times `ROWS` rows, whose sums stay in registers. Inlined, the loop has too few
/// registers for its addresses.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vnni")]
fn tile<const ROWS: usize>(panels: Panels<'_>) {
    let activations = panels.activations;
    let [first, second] = panels.weights;
    let pairs = first.len() / PAIR_BYTES;
    if second.len() != first.len() || activations.len() != ROWS * pairs {
        return;
    }
    let mut totals = [[_mm512_setzero_si512(); 2]; ROWS];
    // Prefetch the next two panels: the weights exceed the nearest caches.
    let next = second.as_ptr_range().end;
    for pair in 0..pairs {
        // A hint: nothing is read, so it may point beyond the last panel.
        _mm_prefetch::<_MM_HINT_T1>(next.wrapping_add(2 * pair * PAIR_BYTES).cast());
        // SAFETY: pair < len / 32 of either panel, so the 32 bytes from pair × 32 lie within both;
        // the loads need no alignment.
        let (first, second) = unsafe {
            (
                _mm256_loadu_si256(first.as_ptr().add(pair * PAIR_BYTES).cast()),
                _mm256_loadu_si256(second.as_ptr().add(pair * PAIR_BYTES).cast()),
            )
        };
        let first = _mm512_cvtepi8_epi16(first);
        let second = _mm512_cvtepi8_epi16(second);
        for (row, [left, right]) in totals.iter_mut().enumerate() {
            // SAFETY: row < ROWS and pair < pairs, so row × pairs + pair < activations.len().
            let both = unsafe { *activations.get_unchecked(row * pairs + pair) };
            let both = _mm512_set1_epi32(packed(both));
            *left = add_products(*left, both, first);
            *right = add_products(*right, both, second);
        }
    }
    let [first_sums, second_sums] = panels.sums;
    for ((first, second), [left, right]) in first_sums.iter_mut().zip(second_sums).zip(totals) {
        // SAFETY: each store covers one row of 16 i32, and needs no alignment.
        unsafe {
            _mm512_storeu_si512(first.as_mut_ptr().cast(), left);
            _mm512_storeu_si512(second.as_mut_ptr().cast(), right);
        }
    }
}

/// `vpdpwssd`. LLVM splits the intrinsic into a multiplication and an addition, which is slower here.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vnni")]
fn add_products(mut sums: __m512i, activations: __m512i, weights: __m512i) -> __m512i {
    // SAFETY: the instruction belongs to the enabled features, and only changes `sums`.
    unsafe {
        asm!(
            "vpdpwssd {sums}, {activations}, {weights}",
            sums = inout(zmm_reg) sums,
            activations = in(zmm_reg) activations,
            weights = in(zmm_reg) weights,
            options(pure, nomem, nostack, preserves_flags),
        );
    }
    sums
}
