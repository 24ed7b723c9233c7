//! Spreads work over the processor's cores.

use std::num::NonZeroUsize;
use std::thread::{ScopedJoinHandle, available_parallelism};

/// The number of threads that can run at once.
pub(crate) fn cores() -> usize {
    available_parallelism().map_or(1, NonZeroUsize::get)
}

/// Waits for a thread, and passes its panic on.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
