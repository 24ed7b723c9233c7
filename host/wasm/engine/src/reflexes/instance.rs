//! One reflex instance, with its CPU time and memory limits.

use wasmtime::Store;

use super::ReflexConfig;
use super::engine::ReflexEngine;
use super::usage::InstanceGuard;
use super::world::{Guest, World};
use crate::store::{StoreData, new_store, start_call};

/// Limit on the host's copy of a result, as a multiple of the run's memory limit. A list can point
/// to one string many times, and each occurrence is copied.
const RESULT_PER_MEMORY_BYTE: usize = 4;

/// One instance in its own store.
pub(super) struct Instance {
    store: Store<StoreData>,
    guest: Guest,
    /// Memory size right after instantiation.
    initial_bytes: usize,
    _usage: InstanceGuard,
}

impl Instance {
    /// Instantiates a reflex with the engine's limits.
    pub(super) fn new(world: &World, engine: &ReflexEngine) -> wasmtime::Result<Self> {
        let deadline = engine.config().deadline;
        let mut store = new_store(
            engine.wasmtime(),
            engine.config().memory_bytes_max,
            deadline,
        );
        let guest = world.instantiate(&mut store)?;
        let initial_bytes = store.data().memory_bytes();
        Ok(Self {
            store,
            guest,
            initial_bytes,
            _usage: InstanceGuard::new(engine.usage()),
        })
    }

    /// Calls `run` with the guest and the limit on its result, under `limits`. After an error the
    /// instance must be discarded.
    pub(super) fn run<T>(
        &mut self,
        limits: &ReflexConfig,
        run: impl FnOnce(&mut Guest, &mut Store<StoreData>, usize) -> wasmtime::Result<T>,
    ) -> wasmtime::Result<T> {
        let result_bytes_max = limits.memory_bytes_max * RESULT_PER_MEMORY_BYTE;
        self.store.set_hostcall_fuel(result_bytes_max);
        self.store.data_mut().limit_memory(limits.memory_bytes_max);
        start_call(&mut self.store, limits.deadline);
        run(&mut self.guest, &mut self.store, result_bytes_max)
    }

    /// Whether its memory has grown since instantiation.
    pub(super) fn has_grown(&self) -> bool {
        self.store.data().memory_bytes() > self.initial_bytes
    }
}
