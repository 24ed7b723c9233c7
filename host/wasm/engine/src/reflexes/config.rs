//! Resource limits for reflexes.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time, memory and instance limits for reflexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReflexConfig {
    /// Processor time of one reaction, counted in ticks of 10 ms. Reactions take
    /// microseconds.
    pub deadline: Duration,
    /// Memory of one instance, in bytes; a multiple of 64 KiB.
    pub memory_bytes_max: usize,
    /// Limit on instances, including idle ones. Each slot reserves `memory_bytes_max` of address
    /// space, but no memory.
    pub instances_max: u32,
}

impl Default for ReflexConfig {
    fn default() -> Self {
        Self {
            // About 1,000 times a typical run, yet short enough not to delay other reflexes.
            deadline: Duration::from_millis(20),
            // 16 times an empty instance: enough for a stimulus with thousands of pheromones.
            memory_bytes_max: 1024 * 1024,
            // The process runs out of memory mappings before it reaches this.
            instances_max: 32_768,
        }
    }
}

/// Location and limits of the reflex cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComponentCacheConfig {
    /// Created with mode 0700 if missing. It holds executable code, so other users must not be
    /// able to write to it.
    pub folder: PathBuf,
    /// Memory limit for all loaded reflexes.
    pub memory_bytes_max: usize,
    /// Limit on their memory mappings. `None` uses the system's limit, minus a reserve for the
    /// rest of the process.
    pub maps_max: Option<usize>,
}

impl ComponentCacheConfig {
    /// Uses `folder`, with enough memory for about 10,000 loaded reflexes.
    pub fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            memory_bytes_max: 1280 * 1024 * 1024,
            maps_max: None,
        }
    }
}
