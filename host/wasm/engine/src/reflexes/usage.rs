//! Tracks the memory and memory mappings that reflexes use. Linux allows about 65,000
//! mappings per process (`vm.max_map_count`), which limits loaded reflexes before memory
//! does.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Mappings of a loaded reflex: its machine code, and what lies before and after it.
pub(super) const MAPS_PER_LOADED: usize = 3;
/// Mappings of an instance: its memory, and what is left of its slot.
pub(super) const MAPS_PER_INSTANCE: usize = 2;
/// Memory of a loaded reflex besides its machine code, in bytes: its types and tables.
const LOADED_BYTES: usize = 24 * 1024;
/// Memory of an instance, in bytes: the pages it touched, its store, and the kernel's
/// tables for them.
const INSTANCE_BYTES: usize = 28 * 1024;

/// What the reflexes of one engine take.
#[derive(Debug, Default)]
pub(super) struct Usage {
    loaded: AtomicUsize,
    code_bytes: AtomicUsize,
    instances: AtomicUsize,
}

impl Usage {
    pub(super) fn loaded(&self) -> usize {
        self.loaded.load(Relaxed)
    }

    pub(super) fn instances(&self) -> usize {
        self.instances.load(Relaxed)
    }

    /// Instances, with one for each that is loaded and will soon have one.
    fn instances_due(&self) -> usize {
        self.instances().max(self.loaded())
    }

    pub(super) fn maps(&self) -> usize {
        self.loaded() * MAPS_PER_LOADED + self.instances_due() * MAPS_PER_INSTANCE
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let code = self.code_bytes.load(Relaxed);
        code + self.loaded() * LOADED_BYTES + self.instances_due() * INSTANCE_BYTES
    }
}

/// While it lives, a reflex is loaded.
pub(super) struct LoadedShare {
    usage: Arc<Usage>,
    code_bytes: usize,
}

impl LoadedShare {
    pub(super) fn new(usage: &Arc<Usage>, code_bytes: usize) -> Self {
        usage.loaded.fetch_add(1, Relaxed);
        usage.code_bytes.fetch_add(code_bytes, Relaxed);
        Self {
            usage: Arc::clone(usage),
            code_bytes,
        }
    }
}

impl Drop for LoadedShare {
    fn drop(&mut self) {
        self.usage.loaded.fetch_sub(1, Relaxed);
        self.usage.code_bytes.fetch_sub(self.code_bytes, Relaxed);
    }
}

/// While it lives, there is an instance.
pub(super) struct InstanceShare(Arc<Usage>);

impl InstanceShare {
    pub(super) fn new(usage: &Arc<Usage>) -> Self {
        usage.instances.fetch_add(1, Relaxed);
        Self(Arc::clone(usage))
    }
}

impl Drop for InstanceShare {
    fn drop(&mut self) {
        self.0.instances.fetch_sub(1, Relaxed);
    }
}

/// What there can be too little of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExhaustedResource {
    /// Memory, as configured.
    Memory,
    /// Mappings, as the system allows (`vm.max_map_count`).
    Maps,
}

/// How full a shelf is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    /// Reflexes that can be called.
    pub deployed: usize,
    /// Those of them whose machine code is in memory.
    pub loaded: usize,
    /// Their instances.
    pub instances: usize,
    /// Memory that they take, in bytes: machine code as it is, the rest by what was
    /// measured.
    pub memory_bytes: usize,
    /// Most that they may take, in bytes.
    pub memory_bytes_max: usize,
    /// Mappings that they take.
    pub maps: usize,
    /// Most that they may take.
    pub maps_max: usize,
    /// How often one made room for another, since the start.
    pub evicted: u64,
    /// What was short when that happened last.
    pub short: Option<ExhaustedResource>,
}

/// Mappings that the system lets this process have; `None` where it does not say.
pub(super) fn maps_allowed() -> Option<usize> {
    let text = fs::read_to_string("/proc/sys/vm/max_map_count").ok()?;
    text.trim().parse().ok()
}

/// Mappings that this process has now; `None` where the system does not say. Takes
/// milliseconds when there are many.
pub fn open_maps() -> Option<usize> {
    let text = fs::read("/proc/self/maps").ok()?;
    Some(text.iter().filter(|byte| **byte == b'\n').count())
}
