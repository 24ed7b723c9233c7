//! Limits the memory of one instance.

use wasmtime::{ResourceLimiter, Result, Trap};

/// Table size limit. The largest decider (policy) has about 10,000 functions in its table.
pub const TABLE_ELEMENTS_MAX: usize = 100_000;

/// The trap raised when an instance exceeds its memory limit. If `memory.grow` merely failed,
/// a guest that ignores the failure would spin until its deadline and hide the cause.
#[derive(Debug, thiserror::Error)]
#[error(
    "instance memory limit exceeded ({memory_bytes} bytes requested, limit {memory_bytes_max})"
)]
struct Exceeded {
    memory_bytes: usize,
    memory_bytes_max: usize,
}

/// The reason why a call into an instance failed.
pub(crate) enum CallFailure {
    /// The instance exceeded its memory limit.
    Memory,
    /// The epoch deadline interrupted the call.
    Deadline,
    /// Any other trap, with wasmtime's message.
    Trapped(String),
}

impl CallFailure {
    /// Classifies a wasmtime error.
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

/// Tracks an instance's memory use against its limit.
#[derive(Debug)]
pub struct MemoryLimiter {
    memory_bytes_max: usize,
    memory_bytes: usize,
    traps: bool,
    refused: bool,
}

impl MemoryLimiter {
    /// Beyond the limit, the instance traps.
    pub(crate) fn new(memory_bytes_max: usize) -> Self {
        Self {
            memory_bytes_max,
            memory_bytes: 0,
            traps: true,
            refused: false,
        }
    }

    /// Changes the limit. Memory that has grown already stays.
    pub(crate) const fn set_bytes_max(&mut self, memory_bytes_max: usize) {
        self.memory_bytes_max = memory_bytes_max;
    }

    /// Beyond the limit, `memory.grow` fails without a trap. Most guests then abort, and
    /// [`Self::refused`] shows the cause.
    pub fn without_trap(memory_bytes_max: u64) -> Self {
        Self {
            traps: false,
            ..Self::new(usize::try_from(memory_bytes_max).unwrap_or(usize::MAX))
        }
    }

    /// Whether the guest has hit the limit.
    pub fn refused(&self) -> bool {
        self.refused
    }

    /// Returns the current size of all linear memories.
    pub fn memory_bytes(&self) -> usize {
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
        // A component may have several memories. The limit applies to their sum.
        let sum = self
            .memory_bytes
            .saturating_sub(current)
            .saturating_add(desired);
        if sum > self.memory_bytes_max {
            self.refused = true;
            if !self.traps {
                return Ok(false);
            }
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
    fn the_limit_applies_to_the_sum_of_all_memories() {
        let mut limiter = MemoryLimiter::new(100);
        assert!(limiter.memory_growing(0, 60, None).unwrap());
        assert!(limiter.memory_growing(60, 70, None).unwrap());
        assert_eq!(limiter.memory_bytes(), 70);
        let error = limiter.memory_growing(0, 31, None).unwrap_err();
        assert!(error.is::<Exceeded>());
        assert_eq!(limiter.memory_bytes(), 70);
    }

    #[test]
    fn without_a_trap_the_guest_continues_after_a_refusal() {
        let mut limiter = MemoryLimiter::without_trap(100);
        assert!(limiter.memory_growing(0, 60, None).unwrap());
        assert!(limiter.memory_growing(60, 70, None).unwrap());
        assert!(!limiter.refused());
        assert!(!limiter.memory_growing(0, 31, None).unwrap());
        assert!(limiter.refused());
        assert!(limiter.memory_growing(0, 30, None).unwrap());
    }

    #[test]
    fn an_oversized_table_is_refused() {
        let mut limiter = MemoryLimiter::new(100);
        assert!(!limiter.table_growing(0, 100_001, None).unwrap());
    }
}
