//! Resource limits for reflexes.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The address space of an instance, and the most memory that a run on a long text can get.
pub(super) const SLOT_BYTES: usize = 32 * 1024 * 1024;

/// Memory for each byte of a call's content: the content, a few copies, and a list of redactions.
const MEMORY_PER_CONTENT_BYTE: usize = 7;

/// Processor time for each byte of a call's content. A DFA takes about 3 ns, an NFA up to 100, and
/// the detectors up to 600 on a text that is all near matches. A slower processor must manage those too.
const NANOSECONDS_PER_CONTENT_BYTE: u64 = 2_000;

/// Time, memory and instance limits for reflexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReflexConfig {
    /// Processor time of one reaction, counted in ticks of 10 ms. Reactions take
    /// microseconds.
    pub deadline: Duration,
    /// Memory of one instance, in bytes; a multiple of 64 KiB.
    pub memory_bytes_max: usize,
    /// Limit on instances, including idle ones. Each slot reserves 32 MiB of address space, but no
    /// memory.
    pub instances_max: u32,
}

impl ReflexConfig {
    /// Returns the limits of a run on `content_bytes` of a call's text and arguments.
    #[must_use]
    pub fn for_content(self, content_bytes: usize) -> Self {
        let memory = content_bytes.saturating_mul(MEMORY_PER_CONTENT_BYTE);
        let time = (content_bytes as u64).saturating_mul(NANOSECONDS_PER_CONTENT_BYTE);
        Self {
            deadline: self.deadline + Duration::from_nanos(time),
            memory_bytes_max: self.memory_bytes_max.saturating_add(memory).min(SLOT_BYTES),
            ..self
        }
    }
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
