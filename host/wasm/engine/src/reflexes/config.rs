//! Resource limits for reflexes.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// What a reaction may cost, and how many instances there may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReflexConfig {
    /// Processor time of one reaction, counted in ticks of 10 ms. Reactions take
    /// microseconds.
    pub deadline: Duration,
    /// Memory of one instance, in bytes; a multiple of 64 KiB.
    pub memory_bytes_max: usize,
    /// Instances at once, warm ones included. Costs address space only, the memory
    /// bound for each.
    pub instances_max: u32,
}

impl Default for ReflexConfig {
    fn default() -> Self {
        Self {
            // A thousand times what a reaction takes, and no harm to its neighbours.
            deadline: Duration::from_millis(20),
            // Sixteen times what an empty one holds: for a stimulus with thousands of
            // pheromones.
            memory_bytes_max: 1024 * 1024,
            // More than a process may have mappings for.
            instances_max: 32_768,
        }
    }
}

/// Where reflexes are kept, and how much they may take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComponentCacheConfig {
    /// Made with mode 0700 where it is absent. Nobody else may be able to write there:
    /// what is in it runs.
    pub folder: PathBuf,
    /// Memory that loaded reflexes may take, in bytes.
    pub memory_bytes_max: usize,
    /// Mappings that they may take; `None`: what the system allows, less some for the rest
    /// of the process.
    pub maps_max: Option<usize>,
}

impl ComponentCacheConfig {
    /// In this folder, with room for some ten thousand at once.
    pub fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            memory_bytes_max: 1280 * 1024 * 1024,
            maps_max: None,
        }
    }
}
