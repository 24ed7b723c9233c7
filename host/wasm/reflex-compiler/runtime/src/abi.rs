//! The component model's canonical ABI for the functions of `wit/reflex` and `wit/call-reflex`,
//! written without a bindings generator.

use core::ptr;

use crate::arena::Arena;
use crate::call_records::{CallAnswer, CallReaction, CallRecord};
use crate::context::Call;
use crate::fault::{Failure, Fault};
use crate::records::{Answer, Cause, Entry, Reaction, Stimulus};

/// The arguments of `react`, in their canonical ABI layout.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Arguments<'a> {
    stimulus: Stimulus<'a>,
    memory: &'a [Entry<'a>],
}

/// The arguments of `inspect`, in their canonical ABI layout.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct CallArguments<'a> {
    call: CallRecord<'a>,
    memory: &'a [Entry<'a>],
}

/// WIT's `result<reaction, fault>`.
#[derive(Clone, Copy, Debug)]
#[repr(C, u8)]
pub enum AbiResult<'a, T = Reaction<'a>> {
    /// The rule was evaluated.
    Ok(T),
    /// An expression could not be evaluated.
    Err(Failure<'a>),
}

struct Memory {
    arena: Arena,
    /// Whether the last call has ended, so that the arena can be reset for the next.
    call_ended: core::cell::Cell<bool>,
}

// SAFETY: an instance has one thread, and the host never re-enters it.
unsafe impl Sync for Memory {}

static MEMORY: Memory = Memory {
    arena: Arena::EMPTY,
    call_ended: core::cell::Cell::new(true),
};

/// The result if the arena has no room left for a result.
const FULL: Failure<'static> = Failure {
    place: "trigger",
    reason: Fault::Memory.reason(),
};

unsafe extern "C" {
    /// The end of static data and stack, defined by the linker.
    static __heap_base: u8;
}

/// Allocates memory for the host's arguments: the canonical ABI's `realloc`.
pub fn realloc(old: *const u8, old_length: usize, align: usize, length: usize) -> *mut u8 {
    const PAGE: usize = 65_536;
    if MEMORY.call_ended.replace(false) {
        let start = (&raw const __heap_base).expose_provenance();
        // SAFETY: the host is preparing a new call, so it has read the last result. Nothing
        // else uses memory above `__heap_base`.
        unsafe {
            MEMORY
                .arena
                .start_again(start, core::arch::wasm32::memory_size(0) * PAGE);
        }
    }
    let Ok(start) = MEMORY.arena.take(length, align) else {
        // The ABI has no way to report an allocation failure.
        core::arch::wasm32::unreachable()
    };
    let new = ptr::with_exposed_provenance_mut(start);
    // SAFETY: the host guarantees `old_length` bytes at `old`, and the new block does not overlap them.
    unsafe { ptr::copy_nonoverlapping(old, new, old_length.min(length)) };
    new
}

/// Runs `rule` on the host's arguments, and returns a pointer to the result.
///
/// # Safety
/// `arguments` must point to memory from [`realloc`], in the canonical ABI layout.
pub unsafe fn enter(
    arguments: *const Arguments<'static>,
    rule: impl for<'a> Fn(&Call<'a>) -> Answer<'a>,
) -> *const AbiResult<'static> {
    let arena = &MEMORY.arena;
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { &*arguments };
    arena.limit_for(match arguments.stimulus.cause {
        Cause::Request(request) => request.text.len(),
        _ => 0,
    });
    let answer = rule(&Call {
        arena,
        stimulus: &arguments.stimulus,
        memory: arguments.memory,
    });
    finish(answer, &AbiResult::Err(FULL))
}

/// Like [`enter`], for a rule with `calls`.
///
/// # Safety
/// `arguments` must point to memory from [`realloc`], in the canonical ABI layout.
pub unsafe fn enter_call(
    arguments: *const CallArguments<'static>,
    rule: impl for<'a> Fn(&'a Arena, &'a CallRecord<'a>, &'a [Entry<'a>]) -> CallAnswer<'a>,
) -> *const AbiResult<'static, CallReaction<'static>> {
    // SAFETY: guaranteed by the caller.
    let arguments = unsafe { &*arguments };
    MEMORY.arena.limit_for(arguments.call.content_bytes());
    let answer = rule(&MEMORY.arena, &arguments.call, arguments.memory);
    finish(answer, &AbiResult::Err(FULL))
}

/// Ends the call, and returns a pointer to its result, or to `full` if there is no room for it.
fn finish<T: Copy>(
    answer: Result<T, Failure<'static>>,
    full: &'static AbiResult<'static, T>,
) -> *const AbiResult<'static, T> {
    MEMORY.call_ended.set(true);
    let result = match answer {
        Ok(reaction) => AbiResult::Ok(reaction),
        Err(failure) => AbiResult::Err(failure),
    };
    MEMORY.arena.keep([result]).map_or(full, <[_]>::as_ptr)
}

/// Exports a rule with its context type: `export!(SenseContext, rule::react)`.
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

        $crate::export_realloc!();
    };
}

/// Exports a rule with `calls`, with the constructor of its context:
/// `export_call!(of, rule::react)`.
#[macro_export]
macro_rules! export_call {
    ($context:ident, $react:path) => {
        #[unsafe(export_name = "kgents:call-reflex/inspect@0.1.0#inspect")]
        unsafe extern "C" fn inspect(
            arguments: *const $crate::abi::CallArguments<'static>,
        ) -> *const $crate::abi::AbiResult<'static, $crate::CallReaction<'static>> {
            fn rule<'a>(
                arena: &'a $crate::Arena,
                call: &'a $crate::CallRecord<'a>,
                memory: &'a [$crate::Entry<'a>],
            ) -> $crate::CallAnswer<'a> {
                let context = $crate::CallContext::$context(arena, call, memory);
                $react(&$crate::At::at(context, "trigger")?)
            }
            unsafe { $crate::abi::enter_call(arguments, rule) }
        }

        $crate::export_realloc!();
    };
}

/// Exports the allocator for the host's arguments.
#[macro_export]
macro_rules! export_realloc {
    () => {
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

/// Traps. The runtime never panics on purpose.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    core::arch::wasm32::unreachable()
}
