//! Zeroes what a request leaves in the instance's memory, because the instance may serve another
//! caller next. Heap blocks are zeroed when they are freed, and the stack when the request ends.
//!
//! INVARIANT: no static of this component or its libraries holds data of a request.

#![expect(
    unsafe_code,
    reason = "freed blocks and dead stack frames have no owner"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::arch::wasm32::{u64x2, v128, v128_any_true, v128_or};
use std::hint::black_box;
use std::ptr::with_exposed_provenance_mut;

#[cfg(debug_assertions)]
compile_error!("build with `--profile guest`: unoptimised, `stack` would erase its own variables");

#[global_allocator]
static HEAP: Zeroing<System> = Zeroing(System);

/// An allocator that zeroes each block before it frees it. A resized block always moves, because
/// the inner allocator would free the former one as it is.
struct Zeroing<A>(A);

// SAFETY: every block comes from the inner allocator, and returns to it with the same layout.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Zeroing<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        unsafe { self.0.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives up a block of this layout. `black_box` keeps the compiler from
        // removing the writes to a block that is about to be freed.
        unsafe {
            block.write_bytes(0, layout.size());
            self.0.dealloc(black_box(block), layout);
        }
    }
}

/// Zeroes the stack below the caller's frame. It writes only where the stack was used, so the rest
/// takes no physical memory.
///
/// INVARIANT: the stack starts at address 0 and grows down; see `components/stack_size.rs`.
#[inline(never)]
#[target_feature(enable = "simd128")]
pub fn stack() {
    /// The words that are tested together.
    const STEP: usize = 16;
    let zero = u64x2(0, 0);
    // The whole frame of this function.
    let mut frame = zero;
    let frame = &raw mut frame;
    let words = frame.expose_provenance() / size_of::<v128>();
    let word = |index| with_exposed_provenance_mut::<v128>(index * size_of::<v128>());
    // SAFETY: the addresses are aligned, and in the stack's frames that have returned. Volatile
    // access is permitted outside of allocations, including at address 0.
    unsafe {
        frame.write_volatile(zero);
        let is_used = |step: &usize| {
            let words = (0..STEP).map(|index| word(step * STEP + index).read_volatile());
            v128_any_true(words.fold(zero, |all, word| v128_or(all, word)))
        };
        let steps = words / STEP;
        let unused = (0..steps).find(is_used).unwrap_or(steps) * STEP;
        for index in unused..words {
            word(index).write_volatile(zero);
        }
    }
}
