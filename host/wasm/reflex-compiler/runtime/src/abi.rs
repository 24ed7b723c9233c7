//! The component model's canonical ABI for the one function of `wit/reflex`, written without a
//! bindings generator.

use core::ptr;

use crate::arena::Arena;
use crate::context::Call;
use crate::fault::{Failure, Fault};
use crate::records::{Answer, Entry, Reaction, Stimulus};

/// The arguments of `react`, as they lie in memory.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Arguments<'a> {
    stimulus: Stimulus<'a>,
    memory: &'a [Entry<'a>],
}

/// WIT's `result<reaction, fault>`.
#[derive(Clone, Copy, Debug)]
#[repr(C, u8)]
pub enum AbiResult<'a> {
    /// The rule had an answer.
    Ok(Reaction<'a>),
    /// An expression had no value.
    Err(Failure<'a>),
}

struct Memory {
    arena: Arena,
    /// A call has ended: what it left may be forgotten when the next begins.
    over: core::cell::Cell<bool>,
}

// SAFETY: an instance has one thread, and a host enters it once at a time.
unsafe impl Sync for Memory {}

static MEMORY: Memory = Memory {
    arena: Arena::EMPTY,
    over: core::cell::Cell::new(true),
};

/// Answered when there is not even room for an answer.
static FULL: AbiResult<'static> = AbiResult::Err(Failure {
    place: "trigger",
    reason: Fault::Memory.reason(),
});

unsafe extern "C" {
    /// Where the linker put the end of all that is fixed.
    static __heap_base: u8;
}

/// Memory for what a host hands in: the canonical ABI's `realloc`.
pub fn realloc(old: *const u8, old_length: usize, align: usize, length: usize) -> *mut u8 {
    const PAGE: usize = 65_536;
    if MEMORY.over.replace(false) {
        let start = (&raw const __heap_base).expose_provenance();
        // SAFETY: the last call is over and its answer was read, since the host now
        // prepares the next; behind `__heap_base` nobody else keeps anything.
        unsafe {
            MEMORY
                .arena
                .start_again(start, core::arch::wasm32::memory_size(0) * PAGE);
        }
    }
    let Ok(start) = MEMORY.arena.take(length, align) else {
        // The ABI has no other word for no.
        core::arch::wasm32::unreachable()
    };
    let new = ptr::with_exposed_provenance_mut(start);
    // SAFETY: the host says that so many bytes are at `old`; the new ones are apart.
    unsafe { ptr::copy_nonoverlapping(old, new, old_length.min(length)) };
    new
}

/// Lets a rule answer.
///
/// # Safety
/// `arguments` must lie in memory from [`realloc`], as the canonical ABI has them.
pub unsafe fn enter(
    arguments: *const Arguments<'static>,
    rule: impl for<'a> Fn(&Call<'a>) -> Answer<'a>,
) -> *const AbiResult<'static> {
    let arena = &MEMORY.arena;
    // SAFETY: the caller's promise.
    let arguments = unsafe { &*arguments };
    let answer = rule(&Call {
        arena,
        stimulus: &arguments.stimulus,
        memory: arguments.memory,
    });
    MEMORY.over.set(true);
    let answered = match answer {
        Ok(reaction) => AbiResult::Ok(reaction),
        Err(failure) => AbiResult::Err(failure),
    };
    arena
        .keep([answered])
        .map_or(&raw const FULL, <[_]>::as_ptr)
}

/// Exports a rule: `export!(SenseContext, rule::react)`, with the type of what it sees.
#[macro_export]
macro_rules! export {
    ($context:ident, $react:path) => {
        #[unsafe(export_name = "kgents:reflex/react@0.1.0#react")]
        unsafe extern "C" fn react(
            arguments: *const $crate::abi::Arguments<'static>,
        ) -> *const $crate::abi::AbiResult<'static> {
            fn rule<'a>(call: &$crate::Call<'a>) -> $crate::Answer<'a> {
                $react(&$crate::At::at($crate::$context::of(call), "trigger")?)
            }
            unsafe { $crate::abi::enter(arguments, rule) }
        }

        #[unsafe(export_name = "cabi_realloc")]
        extern "C" fn realloc(
            old: *const u8,
            old_length: usize,
            align: usize,
            length: usize,
        ) -> *mut u8 {
            $crate::abi::realloc(old, old_length, align, length)
        }
    };
}

/// Nothing here panics on purpose; what does ends the instance.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    core::arch::wasm32::unreachable()
}
