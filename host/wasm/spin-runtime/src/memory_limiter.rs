//! Limits the memory that the instances of one request may hold.

use wasmtime::{ResourceLimiter, Result};

use crate::engine::TABLE_ELEMENTS_MAX;

/// The memory limit of one guest. Beyond it `memory.grow` fails without a trap. Most guests then
/// abort, and [`MemoryLimiter::refused`] shows the cause.
#[derive(Debug)]
pub(crate) struct MemoryLimiter {
    memory_bytes_max: usize,
    memory_bytes: usize,
    refused: bool,
}

impl MemoryLimiter {
    pub(crate) fn new(memory_bytes_max: u64) -> Self {
        Self {
            memory_bytes_max: usize::try_from(memory_bytes_max).unwrap_or(usize::MAX),
            memory_bytes: 0,
            refused: false,
        }
    }

    /// Whether the guest has hit the limit.
    pub(crate) fn refused(&self) -> bool {
        self.refused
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
            return Ok(false);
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
