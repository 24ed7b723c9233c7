//! Runs machine code where the executable holds it. Only the pages that run are then resident,
//! the kernel can drop them, and processes share them.
//!
//! wasmtime accepts such code only if the embedder makes all of an engine's code executable. Other
//! processors than x86-64 need their instruction caches flushed for that, so there the code is copied.

use std::collections::BTreeSet;
use std::ptr::NonNull;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::mm::{MprotectFlags, mprotect};
use wasmtime::component::Component;
use wasmtime::{Config, CustomCodeMemory};

const IS_SUPPORTED: bool = cfg!(all(target_os = "linux", target_arch = "x86_64"));

/// The page size of x86-64.
const PAGE_BYTES: usize = align_of::<PageAligned<u8>>();

/// The addresses of the code that has been loaded in place. wasmtime and the unwinder find code by
/// its address, and abort if it is registered twice.
static LOADED: Mutex<BTreeSet<usize>> = Mutex::new(BTreeSet::new());

/// Aligns embedded machine code for [`Precompiled::in_place`](crate::Precompiled::in_place).
#[derive(Debug)]
#[repr(C, align(4096))]
pub struct PageAligned<Bytes: ?Sized>(pub Bytes);

/// Lets an engine [`load`] code in place.
pub(crate) fn configure(config: &mut Config) {
    if IS_SUPPORTED {
        config.with_custom_code_memory(Some(Arc::new(Publisher)));
    }
}

/// Loads a component without copying its code. Returns `None` if the code must be copied.
///
/// # Safety
/// As [`Component::deserialize`].
#[expect(unsafe_code, reason = "the only way to load precompiled code")]
pub(crate) unsafe fn load(
    engine: &wasmtime::Engine,
    code: &'static [u8],
) -> Option<wasmtime::Result<Component>> {
    let address = code.as_ptr().addr();
    if !IS_SUPPORTED || !address.is_multiple_of(PAGE_BYTES) || !LOADED.lock().insert(address) {
        return None;
    }
    // SAFETY: the caller vouches for the code. It never changes, and outlives the component.
    Some(unsafe { Component::deserialize_raw(engine, NonNull::from(code)) })
}

struct Publisher;

impl CustomCodeMemory for Publisher {
    fn required_alignment(&self) -> usize {
        PAGE_BYTES
    }

    fn publish_executable(&self, text: *const u8, bytes: usize) -> wasmtime::Result<()> {
        let flags = MprotectFlags::READ | MprotectFlags::EXEC;
        // SAFETY: wasmtime passes a text section, which is padded to whole pages and is no longer
        // written. The pages stay readable.
        #[expect(unsafe_code, reason = "the only way to make code executable")]
        unsafe { mprotect(text.cast_mut().cast(), bytes, flags) }.map_err(|error| {
            wasmtime::Error::new(std::io::Error::from(error))
                .context("cannot make the machine code executable")
        })
    }

    /// wasmtime unmaps its own memory next, and embedded code is never written.
    fn unpublish_executable(&self, _: *const u8, _: usize) -> wasmtime::Result<()> {
        Ok(())
    }
}
