//! The guest's allocator: free lists for small blocks. A decision allocates a few hundred names
//! and short lists, for which the default allocator, which splits and coalesces blocks, takes a
//! seventh of the guest's time.

#![expect(unsafe_code, reason = "an allocator hands out raw memory")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr::null_mut;

/// Size of the smallest block, and the alignment of all, in bytes.
const BYTES_MIN: usize = 16;
/// Number of size classes. Each doubles the previous one, up to 4 KiB. Larger blocks come from the
/// system allocator, so a model's tables are not rounded up.
const SIZES: usize = 9;

/// One free list per size class. A free block starts with the address of the next one.
pub(crate) struct FreeListAllocator([Cell<*mut u8>; SIZES]);

// SAFETY: a guest without atomics has one thread.
#[cfg(all(target_family = "wasm", not(target_feature = "atomics")))]
unsafe impl Sync for FreeListAllocator {}

impl FreeListAllocator {
    pub(crate) const fn new() -> Self {
        Self([const { Cell::new(null_mut()) }; SIZES])
    }

    /// Returns the free list and block size for a layout; `None` if the system allocator serves it.
    #[inline(always)]
    fn list(&self, bytes: usize, align: usize) -> Option<(&Cell<*mut u8>, usize)> {
        let size = (usize::BITS - (bytes.saturating_sub(1) / BYTES_MIN).leading_zeros()) as usize;
        let list = self.0.get(size).filter(|_| align <= BYTES_MIN)?;
        Some((list, BYTES_MIN << size))
    }
}

// SAFETY: every block comes from the system allocator, at least as large and as aligned as
// requested. It has either one owner or is on the free list that its layout maps to.
unsafe impl GlobalAlloc for FreeListAllocator {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((list, bytes)) = self.list(layout.size(), layout.align()) else {
            // SAFETY: the caller upholds the same contract.
            return unsafe { System.alloc(layout) };
        };
        let block = list.get();
        if block.is_null() {
            // SAFETY: both are powers of two, and small.
            return unsafe { System.alloc(Layout::from_size_align_unchecked(bytes, BYTES_MIN)) };
        }
        // SAFETY: `dealloc` wrote an address there, and the block has been free since.
        list.set(unsafe { block.cast::<*mut u8>().read() });
        block
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match self.list(layout.size(), layout.align()) {
            // SAFETY: the block has no owner now, and its size and alignment can hold an address.
            Some((list, _)) => unsafe { block.cast::<*mut u8>().write(list.replace(block)) },
            // SAFETY: it came from the system with this layout.
            None => unsafe { System.dealloc(block, layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        let size = |bytes| self.list(bytes, layout.align()).map(|(_, bytes)| bytes);
        match (size(layout.size()), size(bytes)) {
            // SAFETY: the system allocator serves both the old layout and the new one.
            (None, None) => unsafe { System.realloc(block, layout, bytes) },
            (old, new) if old == new => block,
            // SAFETY: the caller guarantees that the new size is a valid layout. The blocks do not
            // overlap, and both hold the copied bytes.
            _ => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(bytes));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Sizes at the class boundaries, and arbitrary ones.
    fn bytes() -> impl Strategy<Value = usize> {
        let edge = (0..14_u32, 0..2_usize).prop_map(|(power, more)| (1 << power) + more);
        prop_oneof![edge, 1..10_000_usize]
    }

    proptest! {
        #[test]
        fn blocks_keep_their_contents_until_freed(
            steps in prop::collection::vec((0..8_usize, bytes(), 0..7_u32, any::<bool>()), 0..200),
        ) {
            let heap = FreeListAllocator::new();
            let mut blocks: [Option<(*mut u8, Layout)>; 8] = [None; 8];
            for (at, bytes, align, is_kept) in steps {
                let mark = at as u8;
                // SAFETY: each block is used within its layout, and given back with it.
                unsafe {
                    let is_marked = |block: *mut u8, bytes| {
                        std::slice::from_raw_parts(block, bytes).iter().all(|byte| *byte == mark)
                    };
                    let (block, align) = match blocks[at].take() {
                        Some((block, layout)) => {
                            prop_assert!(is_marked(block, layout.size()));
                            if !is_kept {
                                heap.dealloc(block, layout);
                                continue;
                            }
                            let moved = heap.realloc(block, layout, bytes);
                            prop_assert!(is_marked(moved, layout.size().min(bytes)));
                            (moved, layout.align())
                        }
                        None => {
                            let layout = Layout::from_size_align(bytes, 1 << align).unwrap();
                            (heap.alloc(layout), layout.align())
                        }
                    };
                    prop_assert!(block.addr().is_multiple_of(align));
                    block.write_bytes(mark, bytes);
                    blocks[at] = Some((block, Layout::from_size_align(bytes, align).unwrap()));
                }
            }
        }
    }

    #[test]
    fn a_freed_small_block_is_reused_first() {
        let heap = FreeListAllocator::new();
        let layout = |bytes| Layout::from_size_align(bytes, 1).unwrap();
        // SAFETY: nothing is written, and the block is given back with its layout.
        unsafe {
            let block = heap.alloc(layout(17));
            heap.dealloc(block, layout(17));
            assert_ne!(heap.alloc(layout(33)), block);
            assert_eq!(heap.alloc(layout(32)), block);
        }
    }
}
