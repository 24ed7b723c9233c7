//! A bump allocator that is reset before each call, so strings, lists and maps are plain `Copy`
//! references. Exhausting it is a [`Fault`], never a trap.

use core::cell::Cell;
use core::mem::{MaybeUninit, align_of, size_of};
use core::ptr;
use core::slice;

use crate::fault::{Fault, Outcome};

/// The engine's limit on an instance's memory, for a call with the longest content.
const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Memory for one call.
#[derive(Debug)]
pub struct Arena {
    /// Address of the first free byte.
    next: Cell<usize>,
    /// Address just past the memory available so far.
    end: Cell<usize>,
    /// The size to which linear memory may grow. Growing past the engine's limit would trap, whereas
    /// a fault can name the expression.
    limit: Cell<usize>,
    /// The last argument and result of `lowerAscii`. Rules often repeat it on one long text.
    #[cfg(target_family = "wasm")]
    pub(crate) lowered: Cell<Option<(*const str, *const str)>>,
}

impl Arena {
    /// An arena without any memory yet.
    #[cfg(target_family = "wasm")]
    pub(crate) const EMPTY: Self = Self {
        next: Cell::new(0),
        end: Cell::new(0),
        limit: Cell::new(MEMORY_BYTES_MAX),
        lowered: Cell::new(None),
    };

    /// Creates an arena that owns `memory`.
    pub fn new(memory: &'static mut [u8]) -> Self {
        let start = memory.as_mut_ptr().expose_provenance();
        Self {
            next: Cell::new(start),
            end: Cell::new(start + memory.len()),
            limit: Cell::new(MEMORY_BYTES_MAX),
            #[cfg(target_family = "wasm")]
            lowered: Cell::new(None),
        }
    }

    /// Frees all allocations, and uses the addresses `start..end` from now on.
    ///
    /// # Safety
    /// The arena must be the only user of that range, and no earlier allocation may be used again.
    #[cfg(target_family = "wasm")]
    pub(crate) unsafe fn start_again(&self, start: usize, end: usize) {
        self.next.set(start);
        self.end.set(end);
        // The host's arguments come first, and the engine's limit allows for them.
        self.limit.set(MEMORY_BYTES_MAX);
        self.lowered.set(None);
    }

    /// Applies the engine's limit for a run on `content_bytes` of text and arguments.
    // INVARIANT: the numbers are those of the engine's `ReflexConfig::for_content`.
    #[cfg(target_family = "wasm")]
    pub(crate) fn limit_for(&self, content_bytes: usize) {
        let bytes = content_bytes.saturating_mul(7).saturating_add(1024 * 1024);
        self.limit.set(bytes.min(MEMORY_BYTES_MAX));
    }

    /// Allocates `bytes` and returns their address. `align` is a power of two.
    pub(crate) fn take(&self, bytes: usize, align: usize) -> Outcome<usize> {
        let start = self
            .next
            .get()
            .checked_add(align - 1)
            .ok_or(Fault::Memory)?
            & !(align - 1);
        let next = start.checked_add(bytes).ok_or(Fault::Memory)?;
        if next > self.end.get() {
            let end = grow(next, self.limit.get());
            self.end.set(end.ok_or(Fault::Memory)?);
        }
        self.next.set(next);
        Ok(start)
    }

    /// Copies `items` into the arena, where they live for the rest of the call.
    pub fn keep<T: Copy, const N: usize>(&self, items: [T; N]) -> Outcome<&[T]> {
        let mut list = self.list(N)?;
        for item in items {
            list.add(item)?;
        }
        Ok(list.done())
    }

    /// Starts a list with room for `capacity` items.
    pub fn list<T: Copy>(&self, capacity: usize) -> Outcome<ListBuilder<'_, T>> {
        let bytes = capacity.checked_mul(size_of::<T>()).ok_or(Fault::Memory)?;
        let start = self.take(bytes, align_of::<T>())?;
        // SAFETY: `take` returns aligned bytes that are not handed out twice. Any content is valid
        // for `MaybeUninit`, and the bytes live as long as the arena is borrowed.
        let slots =
            unsafe { slice::from_raw_parts_mut(ptr::with_exposed_provenance_mut(start), capacity) };
        Ok(ListBuilder {
            arena: self,
            slots,
            length: 0,
        })
    }

    /// Lends `count` zeros to `work`, and frees them afterwards unless `work` allocates.
    pub(crate) fn with_zeros<T>(
        &self,
        count: usize,
        work: impl FnOnce(&mut [usize]) -> T,
    ) -> Outcome<T> {
        let list = self.list::<usize>(count)?;
        let start = list.slots.as_mut_ptr().cast::<usize>();
        // SAFETY: the list owns `count` aligned slots, and `write_bytes` initializes all of them.
        let result = work(unsafe {
            start.write_bytes(0, count);
            slice::from_raw_parts_mut(start, count)
        });
        list.done();
        Ok(result)
    }

    /// Starts an empty string.
    pub const fn text(&self) -> TextBuilder<'_> {
        TextBuilder {
            arena: self,
            start: 0,
            length: 0,
        }
    }
}

/// Grows linear memory to at least the address `to` and at most `limit`, and returns the new end.
#[cfg(target_family = "wasm")]
fn grow(to: usize, limit: usize) -> Option<usize> {
    use core::arch::wasm32::{memory_grow, memory_size};
    const PAGE: usize = 65_536;
    if to > limit - limit % PAGE {
        return None;
    }
    let pages = memory_size(0);
    let missing_pages = to.div_ceil(PAGE).checked_sub(pages)?;
    (memory_grow(0, missing_pages) != usize::MAX).then(|| (pages + missing_pages) * PAGE)
}

#[cfg(not(target_family = "wasm"))]
const fn grow(_to: usize, _limit: usize) -> Option<usize> {
    None
}

/// A list under construction.
#[derive(Debug)]
pub struct ListBuilder<'a, T> {
    arena: &'a Arena,
    slots: &'a mut [MaybeUninit<T>],
    length: usize,
}

impl<'a, T: Copy> ListBuilder<'a, T> {
    /// Appends an item. Fails if the list is at its capacity.
    pub fn add(&mut self, item: T) -> Outcome<()> {
        let slot = self.slots.get_mut(self.length).ok_or(Fault::Memory)?;
        slot.write(item);
        self.length += 1;
        Ok(())
    }

    /// Finishes the list. Unused capacity is freed if the list is the latest allocation.
    pub fn done(self) -> &'a [T] {
        let start = self.slots.as_ptr();
        let end = self.slots.as_ptr_range().end.addr();
        if self.arena.next.get() == end {
            self.arena
                .next
                .set(start.addr() + self.length * size_of::<T>());
        }
        // SAFETY: the first `length` slots are written, and no longer written to.
        unsafe { slice::from_raw_parts(start.cast(), self.length) }
    }
}

/// A string under construction.
#[derive(Debug)]
pub struct TextBuilder<'a> {
    arena: &'a Arena,
    start: usize,
    length: usize,
}

impl<'a> TextBuilder<'a> {
    /// Appends `text`. Fails if the arena is exhausted.
    pub fn add(&mut self, text: &str) -> Outcome<()> {
        let end = self.start + self.length;
        if self.length > 0 && end == self.arena.next.get() {
            self.arena.take(text.len(), 1)?;
        } else {
            // The string is empty or no longer the latest allocation, so move it to the end.
            let start = self.arena.take(self.length + text.len(), 1)?;
            copy(self.start, start, self.length);
            self.start = start;
        }
        copy(
            text.as_ptr().expose_provenance(),
            self.start + self.length,
            text.len(),
        );
        self.length += text.len();
        Ok(())
    }

    /// Finishes the string.
    pub fn done(self) -> &'a str {
        if self.length == 0 {
            return "";
        }
        // SAFETY: `add` wrote these bytes as a concatenation of valid strings.
        unsafe {
            let start = ptr::with_exposed_provenance(self.start);
            str::from_utf8_unchecked(slice::from_raw_parts(start, self.length))
        }
    }
}

fn copy(from: usize, to: usize, length: usize) {
    if length == 0 {
        return;
    }
    // SAFETY: `add` copies from a borrowed string or its own earlier output into newly allocated
    // bytes, so the ranges do not overlap.
    unsafe {
        ptr::copy_nonoverlapping(
            ptr::with_exposed_provenance::<u8>(from),
            ptr::with_exposed_provenance_mut(to),
            length,
        );
    }
}
