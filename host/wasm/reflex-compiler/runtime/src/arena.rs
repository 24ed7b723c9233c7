//! A bump allocator that is reset before each call, so strings, lists and maps are plain `Copy`
//! references. Exhausting it is a [`Fault`], never a trap.

use core::cell::Cell;
use core::mem::{MaybeUninit, align_of, size_of};
use core::ptr;
use core::slice;

use crate::fault::{Fault, Outcome};

/// Memory for one call.
#[derive(Debug)]
pub struct Arena {
    /// Address of what is free.
    next: Cell<usize>,
    /// Address behind the last byte that there is for now.
    end: Cell<usize>,
}

impl Arena {
    /// An arena that has nothing yet.
    #[cfg(target_family = "wasm")]
    pub(crate) const EMPTY: Self = Self {
        next: Cell::new(0),
        end: Cell::new(0),
    };

    /// An arena of these bytes, which nobody else uses from now on.
    pub fn new(memory: &'static mut [u8]) -> Self {
        let start = memory.as_mut_ptr().expose_provenance();
        Self {
            next: Cell::new(start),
            end: Cell::new(start + memory.len()),
        }
    }

    /// Forgets everything; what is free now is between these addresses.
    ///
    /// # Safety
    /// The bytes between them are this arena's alone, and nothing that it ever gave is
    /// used again.
    #[cfg(target_family = "wasm")]
    pub(crate) unsafe fn start_again(&self, start: usize, end: usize) {
        self.next.set(start);
        self.end.set(end);
    }

    /// Address of that many free bytes, aligned to a power of two.
    pub(crate) fn take(&self, bytes: usize, align: usize) -> Outcome<usize> {
        let start = self
            .next
            .get()
            .checked_add(align - 1)
            .ok_or(Fault::Memory)?
            & !(align - 1);
        let next = start.checked_add(bytes).ok_or(Fault::Memory)?;
        if next > self.end.get() {
            self.end.set(more(next).ok_or(Fault::Memory)?);
        }
        self.next.set(next);
        Ok(start)
    }

    /// Keeps these for the rest of the call.
    ///
    /// # Errors
    /// When the memory is used up.
    pub fn keep<T: Copy, const N: usize>(&self, items: [T; N]) -> Outcome<&[T]> {
        let mut kept = self.list(N)?;
        for item in items {
            kept.add(item)?;
        }
        Ok(kept.done())
    }

    /// A list that is yet to be filled, with at most so many members.
    ///
    /// # Errors
    /// When the memory is used up.
    pub fn list<T: Copy>(&self, most: usize) -> Outcome<ListBuilder<'_, T>> {
        let bytes = most.checked_mul(size_of::<T>()).ok_or(Fault::Memory)?;
        let start = self.take(bytes, align_of::<T>())?;
        // SAFETY: `take` gives each byte once, aligned; whatever it holds is fine for
        // `MaybeUninit`, and it lives as long as this arena is borrowed.
        let slots =
            unsafe { slice::from_raw_parts_mut(ptr::with_exposed_provenance_mut(start), most) };
        Ok(ListBuilder {
            arena: self,
            slots,
            length: 0,
        })
    }

    /// A text that is yet to be written.
    pub const fn text(&self) -> TextBuilder<'_> {
        TextBuilder {
            arena: self,
            start: 0,
            length: 0,
        }
    }
}

/// More memory, up to this address at least; the new end of it.
#[cfg(target_family = "wasm")]
fn more(to: usize) -> Option<usize> {
    use core::arch::wasm32::{memory_grow, memory_size};
    const PAGE: usize = 65_536;
    /// A mebibyte: as much as the mesh's engine gives an instance. Asking it for more
    /// would end the instance; here it is a fault that names its place.
    const MOST: usize = 16 * PAGE;
    if to > MOST {
        return None;
    }
    let has = memory_size(0);
    let needs = to.div_ceil(PAGE).checked_sub(has)?;
    (memory_grow(0, needs) != usize::MAX).then(|| (has + needs) * PAGE)
}

#[cfg(not(target_family = "wasm"))]
const fn more(_to: usize) -> Option<usize> {
    None
}

/// A list that is being filled.
#[derive(Debug)]
pub struct ListBuilder<'a, T> {
    arena: &'a Arena,
    slots: &'a mut [MaybeUninit<T>],
    length: usize,
}

impl<'a, T: Copy> ListBuilder<'a, T> {
    /// Puts one more at its end.
    ///
    /// # Errors
    /// When it has as many members as it was made for.
    pub fn add(&mut self, item: T) -> Outcome<()> {
        let slot = self.slots.get_mut(self.length).ok_or(Fault::Memory)?;
        slot.write(item);
        self.length += 1;
        Ok(())
    }

    /// The list. What it did not need is free again, if nothing was taken since.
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

/// A text that is being written.
#[derive(Debug)]
pub struct TextBuilder<'a> {
    arena: &'a Arena,
    start: usize,
    length: usize,
}

impl<'a> TextBuilder<'a> {
    /// Writes this behind what is there.
    ///
    /// # Errors
    /// When the memory is used up.
    pub fn add(&mut self, text: &str) -> Outcome<()> {
        let behind = self.start + self.length;
        if self.length > 0 && behind == self.arena.next.get() {
            self.arena.take(text.len(), 1)?;
        } else {
            // Begins, or something was put behind it: all of it goes where there is room.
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

    /// The text.
    pub fn done(self) -> &'a str {
        if self.length == 0 {
            return "";
        }
        // SAFETY: these bytes were written by `add`, whole texts behind one another.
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
    // SAFETY: `add` calls this with bytes that somebody lends it, or that it wrote, and
    // bytes that were just taken for it; so the two do not overlap.
    unsafe {
        ptr::copy_nonoverlapping(
            ptr::with_exposed_provenance::<u8>(from),
            ptr::with_exposed_provenance_mut(to),
            length,
        );
    }
}
