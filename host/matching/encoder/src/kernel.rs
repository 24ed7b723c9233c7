//! The SIMD kernels of the forward pass, selected for the CPU at run time.
//!
//! `unsafe` is here, in the modules below and in `scans`, nowhere else. All paths give the same bits: products
//! are of integers, whose sums do not depend on their order, and float code is never fused or
//! reordered by the compiler, however wide its vectors are.

#[cfg(target_arch = "x86_64")]
use std::arch::x86_64::{
    __m128i, __m256i, _MM_HINT_T1, _mm_add_epi32, _mm_loadu_si128, _mm_madd_epi16, _mm_prefetch,
    _mm_set1_epi32, _mm_setzero_si128, _mm_srai_epi16, _mm_storeu_si128, _mm_unpackhi_epi8,
    _mm_unpacklo_epi8, _mm256_add_epi32, _mm256_cvtepi8_epi16, _mm256_madd_epi16,
    _mm256_set1_epi32, _mm256_setzero_si256, _mm256_storeu_si256,
};
use std::sync::LazyLock;

#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(target_arch = "aarch64")]
mod neon;

use crate::model::PANEL;

/// Bytes of a panel for one pair of inputs: two weights of each output.
const PAIR_BYTES: usize = 2 * PANEL;

/// Two neighbouring activations of a row.
pub(crate) type Pair = [i16; 2];

/// An instruction set that this CPU supports. The unsafe calls below rely on a `Kernel` being
/// constructed only after feature detection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kernel(Instructions);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Instructions {
    /// AVX-512 with VNNI, and AVX2.
    #[cfg(target_arch = "x86_64")]
    Avx512,
    #[cfg(target_arch = "x86_64")]
    Avx2,
    #[cfg(target_arch = "x86_64")]
    Sse2,
    #[cfg(target_arch = "aarch64")]
    Neon,
    Portable,
}

/// Rows of activations to multiply with two neighbouring panels of weights.
pub(crate) struct Panels<'a> {
    /// The rows, one after the other.
    pub(crate) activations: &'a [Pair],
    /// The second panel is empty if the first is a layer's last.
    pub(crate) weights: [&'a [u8]; 2],
    /// Receive each panel's 16 outputs for each row. Those of an empty panel are unspecified.
    pub(crate) sums: [&'a mut [[i32; PANEL]]; 2],
}

impl Kernel {
    /// Plain Rust, on every processor.
    pub const PORTABLE: Kernel = Kernel(Instructions::Portable);

    /// The kernels this processor can run, fastest first; never empty.
    #[must_use]
    pub fn available() -> Vec<Kernel> {
        let mut kernels = Vec::new();
        #[cfg(target_arch = "x86_64")]
        {
            let has_avx2 = is_x86_feature_detected!("avx2");
            if has_avx2
                && is_x86_feature_detected!("avx512f")
                && is_x86_feature_detected!("avx512bw")
                && is_x86_feature_detected!("avx512vl")
                && is_x86_feature_detected!("avx512vnni")
            {
                kernels.push(Kernel(Instructions::Avx512));
            }
            if has_avx2 {
                kernels.push(Kernel(Instructions::Avx2));
            }
            kernels.push(Kernel(Instructions::Sse2));
        }
        #[cfg(target_arch = "aarch64")]
        kernels.push(Kernel(Instructions::Neon));
        kernels.push(Kernel::PORTABLE);
        kernels
    }

    /// The fastest kernel of this processor.
    #[must_use]
    pub fn best() -> Kernel {
        static BEST: LazyLock<Option<Kernel>> =
            LazyLock::new(|| Kernel::available().into_iter().next());
        BEST.unwrap_or(Kernel::PORTABLE)
    }

    /// `avx512`, `avx2`, `sse2`, `neon` or `portable`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self.0 {
            #[cfg(target_arch = "x86_64")]
            Instructions::Avx512 => "avx512",
            #[cfg(target_arch = "x86_64")]
            Instructions::Avx2 => "avx2",
            #[cfg(target_arch = "x86_64")]
            Instructions::Sse2 => "sse2",
            #[cfg(target_arch = "aarch64")]
            Instructions::Neon => "neon",
            Instructions::Portable => "portable",
        }
    }

    /// Does `work` as compiled for this kernel's instructions. The closure and its callees must be
    /// `#[inline(always)]`, or they are compiled for the baseline instructions.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        match self.0 {
            #[cfg(target_arch = "x86_64")]
            // SAFETY: a `Kernel` of AVX-512 is only made where these features were detected.
            Instructions::Avx512 => unsafe { with_avx512(work) },
            #[cfg(target_arch = "x86_64")]
            // SAFETY: a `Kernel` of AVX2 is only made where AVX2 was detected.
            Instructions::Avx2 => unsafe { with_avx2(work) },
            _ => work(),
        }
    }

    /// Whether AVX2 was detected for this kernel.
    #[cfg(target_arch = "x86_64")]
    pub(crate) fn has_avx2(self) -> bool {
        matches!(self.0, Instructions::Avx512 | Instructions::Avx2)
    }

    /// Multiplies rows of activations with two panels of weights. Sums wrap, but cannot overflow
    /// within the limits that loading a model checks.
    pub(crate) fn multiply(self, panels: Panels<'_>) {
        let panel: unsafe fn(&[Pair], &[u8], &mut [[i32; PANEL]]) = match self.0 {
            #[cfg(target_arch = "x86_64")]
            // SAFETY: a `Kernel` of AVX-512 is only made where these features were detected.
            Instructions::Avx512 => return unsafe { avx512::multiply(panels) },
            #[cfg(target_arch = "x86_64")]
            Instructions::Avx2 => panel_avx2,
            #[cfg(target_arch = "x86_64")]
            Instructions::Sse2 => panel_sse2,
            #[cfg(target_arch = "aarch64")]
            Instructions::Neon => neon::panel,
            Instructions::Portable => panel_portable,
        };
        for (weights, sums) in panels.weights.into_iter().zip(panels.sums) {
            // SAFETY: a `Kernel` of AVX2 is only made where AVX2 was detected. SSE2 and NEON are
            // part of their architectures.
            unsafe { panel(panels.activations, weights, sums) };
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn with_avx512<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Returns the tile height that splits `rows` into the fewest, most even tiles.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
fn tile_rows(rows: usize, tile_max: usize) -> usize {
    rows.div_ceil(rows.div_ceil(tile_max).max(1)).max(1)
}

/// A pair as one 32-bit lane of a register.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
#[inline(always)]
fn packed(pair: Pair) -> i32 {
    // SAFETY: both types have 4 bytes, and every bit pattern is valid.
    unsafe { std::mem::transmute(pair) }
}

/// Rows per tile in the portable kernel. Weights are deinterleaved once per tile.
const PORTABLE_ROWS: usize = 4;

/// The portable kernel. Deinterleaves the weights of each input pair so that compilers emit
/// 16-lane widening multiply-adds.
///
/// LLVM 22 miscompiles some similar forms at -O3 (the two inputs repeated 16 times as the left
/// operand), so run the kernel tests in release mode after any change.
fn panel_portable(activations: &[Pair], panel: &[u8], sums: &mut [[i32; PANEL]]) {
    let (panel, _) = panel.as_chunks::<PAIR_BYTES>();
    let pairs = panel.len().max(1);
    let tiles = activations.chunks(pairs * PORTABLE_ROWS);
    for (rows, sums) in tiles.zip(sums.chunks_mut(PORTABLE_ROWS)) {
        let mut totals = [[0i32; PANEL]; PORTABLE_ROWS];
        for (at, weights) in panel.iter().enumerate() {
            let (firsts, seconds) = deinterleave(weights);
            for (totals, both) in totals.iter_mut().zip(rows.iter().skip(at).step_by(pairs)) {
                let [first, second] = *both;
                for (total, (left, right)) in totals.iter_mut().zip(firsts.iter().zip(&seconds)) {
                    let left = i32::from(first) * i32::from(*left);
                    let right = i32::from(second) * i32::from(*right);
                    *total = total.wrapping_add(left + right);
                }
            }
        }
        sums.iter_mut()
            .zip(totals)
            .for_each(|(to, from)| *to = from);
    }
}

/// Splits an input pair's weights into those of the first and of the second input.
#[inline(always)]
fn deinterleave(weights: &[u8; PAIR_BYTES]) -> ([i16; PANEL], [i16; PANEL]) {
    let mut firsts = [0i16; PANEL];
    let mut seconds = [0i16; PANEL];
    let (weights, _) = weights.as_chunks::<2>();
    for ((first, second), [left, right]) in firsts.iter_mut().zip(&mut seconds).zip(weights) {
        *first = i16::from(left.cast_signed());
        *second = i16::from(right.cast_signed());
    }
    (firsts, seconds)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn panel_avx2(activations: &[Pair], panel: &[u8], sums: &mut [[i32; PANEL]]) {
    let pairs = panel.len() / PAIR_BYTES;
    let rows = tile_rows(sums.len(), 6);
    let tiles = activations.chunks((pairs * rows).max(1));
    for (activations, sums) in tiles.zip(sums.chunks_mut(rows)) {
        match sums.len() {
            6 => tile_avx2::<6>(activations, panel, sums),
            5 => tile_avx2::<5>(activations, panel, sums),
            4 => tile_avx2::<4>(activations, panel, sums),
            3 => tile_avx2::<3>(activations, panel, sums),
            2 => tile_avx2::<2>(activations, panel, sums),
            _ => tile_avx2::<1>(activations, panel, sums),
        }
    }
}

/// One panel times `ROWS` rows, whose sums stay in registers.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn tile_avx2<const ROWS: usize>(activations: &[Pair], panel: &[u8], sums: &mut [[i32; PANEL]]) {
    let pairs = (panel.len() / PAIR_BYTES).min(activations.len() / ROWS);
    let mut totals = [[_mm256_setzero_si256(); 2]; ROWS];
    // Prefetch the next panel: the weights exceed the nearest caches, and the hardware prefetcher
    // stops at page boundaries.
    let next = panel.as_ptr().wrapping_add(panel.len());
    for pair in 0..pairs {
        // A hint: nothing is read, so it may point beyond the last panel.
        _mm_prefetch::<_MM_HINT_T1>(next.wrapping_add(pair * PAIR_BYTES).cast());
        // SAFETY: pair < panel.len() / 32, so the 32 bytes from pair × 32 lie within the panel;
        // the loads need no alignment.
        let (low, high) = unsafe {
            let at = panel.as_ptr().add(pair * PAIR_BYTES).cast::<__m128i>();
            (_mm_loadu_si128(at), _mm_loadu_si128(at.add(1)))
        };
        let low = _mm256_cvtepi8_epi16(low);
        let high = _mm256_cvtepi8_epi16(high);
        for (row, [left, right]) in totals.iter_mut().enumerate() {
            // SAFETY: row < ROWS and pair < pairs ≤ activations.len() / ROWS, so
            // row × pairs + pair < activations.len().
            let both = unsafe { *activations.get_unchecked(row * pairs + pair) };
            let both = _mm256_set1_epi32(packed(both));
            *left = _mm256_add_epi32(*left, _mm256_madd_epi16(both, low));
            *right = _mm256_add_epi32(*right, _mm256_madd_epi16(both, high));
        }
    }
    for (sums, [left, right]) in sums.iter_mut().zip(totals) {
        // SAFETY: `sums` is 16 i32, which the two stores of 8 cover; they need no alignment.
        unsafe {
            let at = sums.as_mut_ptr().cast::<__m256i>();
            _mm256_storeu_si256(at, left);
            _mm256_storeu_si256(at.add(1), right);
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse2")]
fn panel_sse2(activations: &[Pair], panel: &[u8], sums: &mut [[i32; PANEL]]) {
    let pairs = panel.len() / PAIR_BYTES;
    let rows = tile_rows(sums.len(), 4);
    let tiles = activations.chunks((pairs * rows).max(1));
    for (activations, sums) in tiles.zip(sums.chunks_mut(rows)) {
        for half in [0, 1] {
            match sums.len() {
                4 => half_tile_sse2::<4>(activations, panel, half, sums),
                3 => half_tile_sse2::<3>(activations, panel, half, sums),
                2 => half_tile_sse2::<2>(activations, panel, half, sums),
                _ => half_tile_sse2::<1>(activations, panel, half, sums),
            }
        }
    }
}

/// The first (0) or second (1) half of a panel times `ROWS` rows: a whole panel's sums would not
/// stay in 16 registers of 128 bits.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse2")]
fn half_tile_sse2<const ROWS: usize>(
    activations: &[Pair],
    panel: &[u8],
    half: usize,
    sums: &mut [[i32; PANEL]],
) {
    let half = half.min(1);
    let pairs = (panel.len() / PAIR_BYTES).min(activations.len() / ROWS);
    let mut totals = [[_mm_setzero_si128(); 2]; ROWS];
    for pair in 0..pairs {
        // SAFETY: pair < panel.len() / 32 and half ≤ 1, so the 16 bytes from
        // pair × 32 + half × 16 lie within the panel; the load needs no alignment.
        let bytes = unsafe {
            let at = panel.as_ptr().add(pair * PAIR_BYTES).cast::<__m128i>();
            _mm_loadu_si128(at.add(half))
        };
        // Each byte into the high half of 16 bits, then shifted down with its sign.
        let low = _mm_srai_epi16::<8>(_mm_unpacklo_epi8(bytes, bytes));
        let high = _mm_srai_epi16::<8>(_mm_unpackhi_epi8(bytes, bytes));
        for (row, [left, right]) in totals.iter_mut().enumerate() {
            // SAFETY: row < ROWS and pair < pairs ≤ activations.len() / ROWS, so
            // row × pairs + pair < activations.len().
            let both = unsafe { *activations.get_unchecked(row * pairs + pair) };
            let both = _mm_set1_epi32(packed(both));
            *left = _mm_add_epi32(*left, _mm_madd_epi16(both, low));
            *right = _mm_add_epi32(*right, _mm_madd_epi16(both, high));
        }
    }
    for (sums, [left, right]) in sums.iter_mut().zip(totals) {
        // SAFETY: `sums` is 16 i32 and half ≤ 1, so the two stores of 4 from half × 8 lie within
        // it; they need no alignment.
        unsafe {
            let at = sums.as_mut_ptr().cast::<__m128i>().add(half * 2);
            _mm_storeu_si128(at, left);
            _mm_storeu_si128(at.add(1), right);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A naive reference implementation.
    fn defined(activations: &[Pair], panel: &[u8], rows: usize) -> Vec<[i32; PANEL]> {
        let pairs = panel.len() / PAIR_BYTES;
        let weight = |pair: usize, column: usize, side: usize| {
            i32::from(panel[pair * PAIR_BYTES + column * 2 + side] as i8)
        };
        let sum = |row: usize, column: usize| {
            (0..pairs).fold(0i32, |sum, pair| {
                let both = activations[row * pairs + pair];
                let first = i32::from(both[0]) * weight(pair, column, 0);
                let second = i32::from(both[1]) * weight(pair, column, 1);
                sum.wrapping_add(first).wrapping_add(second)
            })
        };
        (0..rows)
            .map(|row| std::array::from_fn(|column| sum(row, column)))
            .collect()
    }

    /// Multiplies `rows` rows with two panels.
    fn multiply(
        kernel: Kernel,
        activations: &[Pair],
        weights: [&[u8]; 2],
        rows: usize,
    ) -> [Vec<[i32; PANEL]>; 2] {
        let mut sums = [vec![[-1; PANEL]; rows], vec![[-1; PANEL]; rows]];
        kernel.multiply(Panels {
            activations,
            weights,
            sums: sums.each_mut().map(Vec::as_mut_slice),
        });
        sums
    }

    proptest! {
        #[test]
        fn every_kernel_multiplies_as_defined(
            rows in 0usize..40,
            pairs in 1usize..50,
            seed in any::<u64>(),
        ) {
            let mut state = seed | 1;
            let mut next = || {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state
            };
            // Use the full range of both types, so that some sums wrap.
            let activations: Vec<Pair> = (0..rows * pairs).map(|_| [next() as i16, next() as i16]).collect();
            let weights: Vec<u8> = (0..2 * pairs * PAIR_BYTES).map(|_| next() as u8).collect();
            let (first, second) = weights.split_at(pairs * PAIR_BYTES);
            let wanted = [first, second].map(|panel| defined(&activations, panel, rows));
            for kernel in Kernel::available() {
                let sums = multiply(kernel, &activations, [first, second], rows);
                prop_assert_eq!(&sums, &wanted, "{}", kernel.name());
                let [alone, _] = multiply(kernel, &activations, [first, &[]], rows);
                prop_assert_eq!(&alone, &wanted[0], "{}", kernel.name());
            }
        }

        #[test]
        fn lengths_that_do_not_fit_stay_within_their_slices(
            activations in prop::collection::vec(any::<Pair>(), 0..40),
            first in prop::collection::vec(any::<u8>(), 0..200),
            second in prop::collection::vec(any::<u8>(), 0..200),
            rows in 0usize..9,
        ) {
            for kernel in Kernel::available() {
                multiply(kernel, &activations, [&first, &second], rows);
            }
        }
    }

    #[test]
    fn the_longest_sums_at_full_magnitude_are_exact() {
        let pairs = 1024;
        let activations = vec![[8191; 2]; pairs];
        let panel = vec![127u8; pairs * PAIR_BYTES];
        for kernel in Kernel::available() {
            for sums in multiply(kernel, &activations, [&panel, &panel], 1) {
                assert_eq!(sums, [[2048 * 127 * 8191; PANEL]], "{}", kernel.name());
            }
        }
    }

    #[cfg(target_arch = "x86_64")]
    #[test]
    fn rows_fall_into_few_and_equal_tiles() {
        for (rows, wanted) in [(1, 1), (6, 6), (7, 4), (8, 4), (16, 6), (0, 1)] {
            assert_eq!(tile_rows(rows, 6), wanted, "{rows} rows");
        }
    }

    #[test]
    fn the_best_kernel_is_an_available_one_and_portable_always_is() {
        let available = Kernel::available();
        assert_eq!(available.first(), Some(&Kernel::best()));
        assert_eq!(available.last(), Some(&Kernel::PORTABLE));
        let names: Vec<&str> = available.iter().map(|kernel| kernel.name()).collect();
        let known = ["avx512", "avx2", "sse2", "neon", "portable"];
        assert!(names.iter().all(|name| known.contains(name)), "{names:?}");
        assert_eq!(names.contains(&"neon"), cfg!(target_arch = "aarch64"));
    }
}
