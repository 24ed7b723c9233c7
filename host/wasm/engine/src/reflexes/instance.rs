//! One reflex instance, with its CPU time and memory limits.

use std::time::Duration;

use wasmtime::Store;

use super::engine::ReflexEngine;
use super::usage::InstanceGuard;
use super::world::{Guest, World};
use super::{Entry, Fault, Reaction, Stimulus};
use crate::store::{StoreData, new_store, start_call};

/// Limit on the host's copy of a result. A list can point to one string many times, and each
/// occurrence is copied.
const RESULT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// One instance in its own store.
pub(super) struct Instance {
    store: Store<StoreData>,
    guest: Guest,
    /// CPU time limit of one run.
    deadline: Duration,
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
        store.set_hostcall_fuel(RESULT_BYTES_MAX);
        let guest = world.instantiate(&mut store)?;
        let initial_bytes = store.data().memory_bytes();
        Ok(Self {
            store,
            guest,
            deadline,
            initial_bytes,
            _usage: InstanceGuard::new(engine.usage()),
        })
    }

    /// Runs the reflex. After an error the instance must be discarded.
    pub(super) fn react(
        &mut self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> wasmtime::Result<Result<Reaction, Fault>> {
        start_call(&mut self.store, self.deadline);
        self.guest
            .react(&mut self.store, stimulus, memory, RESULT_BYTES_MAX)
    }

    /// Whether its memory has grown since instantiation.
    pub(super) fn has_grown(&self) -> bool {
        self.store.data().memory_bytes() > self.initial_bytes
    }
}
