//! The matrix kernel for NEON, which every 64-bit ARM processor has.

use std::arch::aarch64::{
    vdup_n_s32, vdupq_n_s32, vget_low_s8, vget_low_s16, vld2q_s8, vmlal_high_lane_s16,
    vmlal_lane_s16, vmovl_high_s8, vmovl_s8, vreinterpret_s16_s32, vst1q_s32,
};

use super::{PAIR_BYTES, Pair, packed, tile_rows};
use crate::model::PANEL;

/// Rows of a tile. Their sums take 20 of the 32 registers.
const TILE_ROWS_MAX: usize = 5;

#[target_feature(enable = "neon")]
pub(super) fn panel(activations: &[Pair], panel: &[u8], sums: &mut [[i32; PANEL]]) {
    let pairs = panel.len() / PAIR_BYTES;
    let rows = tile_rows(sums.len(), TILE_ROWS_MAX);
    let tiles = activations.chunks((pairs * rows).max(1));
    for (activations, sums) in tiles.zip(sums.chunks_mut(rows)) {
        match sums.len() {
            5 => tile::<5>(activations, panel, sums),
            4 => tile::<4>(activations, panel, sums),
            3 => tile::<3>(activations, panel, sums),
            2 => tile::<2>(activations, panel, sums),
            _ => tile::<1>(activations, panel, sums),
        }
    }
}

/// One panel times `ROWS` rows, whose sums stay in registers.
#[target_feature(enable = "neon")]
fn tile<const ROWS: usize>(activations: &[Pair], panel: &[u8], sums: &mut [[i32; PANEL]]) {
    let (panel, _) = panel.as_chunks::<PAIR_BYTES>();
    let pairs = panel.len().min(activations.len() / ROWS);
    let mut totals = [[vdupq_n_s32(0); 4]; ROWS];
    for (pair, weights) in panel.iter().take(pairs).enumerate() {
        // SAFETY: the load covers the 32 bytes of `weights`, and needs no alignment. It separates
        // the weights of the pair's first input from those of the second.
        let weights = unsafe { vld2q_s8(weights.as_ptr().cast()) };
        let firsts = [vmovl_s8(vget_low_s8(weights.0)), vmovl_high_s8(weights.0)];
        let seconds = [vmovl_s8(vget_low_s8(weights.1)), vmovl_high_s8(weights.1)];
        for (row, totals) in totals.iter_mut().enumerate() {
            // SAFETY: row < ROWS and pair < pairs ≤ activations.len() / ROWS, so
            // row × pairs + pair < activations.len().
            let both = unsafe { *activations.get_unchecked(row * pairs + pair) };
            let both = vreinterpret_s16_s32(vdup_n_s32(packed(both)));
            let (halves, _) = totals.as_chunks_mut::<2>();
            for (([low, high], firsts), seconds) in halves.iter_mut().zip(firsts).zip(seconds) {
                *low = vmlal_lane_s16::<0>(*low, vget_low_s16(firsts), both);
                *high = vmlal_high_lane_s16::<0>(*high, firsts, both);
                *low = vmlal_lane_s16::<1>(*low, vget_low_s16(seconds), both);
                *high = vmlal_high_lane_s16::<1>(*high, seconds, both);
            }
        }
    }
    for (sums, totals) in sums.iter_mut().zip(totals) {
        for (sums, total) in sums.as_chunks_mut::<4>().0.iter_mut().zip(totals) {
            // SAFETY: the store covers these 4 i32.
            unsafe { vst1q_s32(sums.as_mut_ptr(), total) };
        }
    }
}
