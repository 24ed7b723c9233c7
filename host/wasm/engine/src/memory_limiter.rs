//! Limits the memory of one instance.

use wasmtime::{ResourceLimiter, Result, Trap};

/// Table elements an instance may hold. The largest decider (policy) has some
/// ten thousand functions in its table.
const TABLE_ELEMENTS_MAX: usize = 100_000;

/// Raised as a trap when an instance asks for more than its bound. A trap and
/// not a failed growth: a guest that ignores the failure would spin until its
/// deadline, and the caller could not tell why.
#[derive(Debug, thiserror::Error)]
#[error(
    "instance memory limit exceeded ({memory_bytes} bytes requested, limit {memory_bytes_max})"
)]
struct Exceeded {
    memory_bytes: usize,
    memory_bytes_max: usize,
}

/// Why a call into an instance ended without an answer.
pub(crate) enum CallFailure {
    /// It asked for more memory than its bound.
    Memory,
    /// It was interrupted.
    Deadline,
    /// Anything else; the words are the engine's.
    Trapped(String),
}

impl CallFailure {
    /// What an error of the engine means.
    pub(crate) fn of(error: &wasmtime::Error) -> Self {
        if error.is::<Exceeded>() {
            return Self::Memory;
        }
        match error.downcast_ref::<Trap>() {
            Some(Trap::Interrupt) => Self::Deadline,
            Some(trap) => Self::Trapped(trap.to_string()),
            None => Self::Trapped(format!("{error:#}")),
        }
    }
}

/// Data of each store: what the instance may hold and what it holds.
pub(crate) struct MemoryLimiter {
    memory_bytes_max: usize,
    memory_bytes: usize,
}

impl MemoryLimiter {
    pub(crate) fn new(memory_bytes_max: usize) -> Self {
        Self {
            memory_bytes_max,
            memory_bytes: 0,
        }
    }

    /// Linear memory held now, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

impl ResourceLimiter for MemoryLimiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> Result<bool> {
        // A component may have several memories: the bound is on their sum.
        let sum = self
            .memory_bytes
            .saturating_sub(current)
            .saturating_add(desired);
        if sum > self.memory_bytes_max {
            return Err(wasmtime::Error::new(Exceeded {
                memory_bytes: sum,
                memory_bytes_max: self.memory_bytes_max,
            }));
        }
        self.memory_bytes = sum;
        Ok(true)
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> Result<bool> {
        Ok(desired <= TABLE_ELEMENTS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_on_the_sum_of_all_memories() {
        let mut bound = MemoryLimiter::new(100);
        assert!(bound.memory_growing(0, 60, None).unwrap());
        assert!(bound.memory_growing(60, 70, None).unwrap());
        assert_eq!(bound.memory_bytes(), 70);
        let error = bound.memory_growing(0, 31, None).unwrap_err();
        assert!(error.is::<Exceeded>());
        assert_eq!(bound.memory_bytes(), 70);
    }

    #[test]
    fn a_table_storm_is_refused() {
        let mut bound = MemoryLimiter::new(100);
        assert!(!bound.table_growing(0, 100_001, None).unwrap());
    }
}
