//! One reflex instance, with its CPU time and memory limits.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use wasmtime::{Store, StoreContextMut, UpdateDeadline};

use super::engine::ReflexEngine;
use super::usage::InstanceGuard;
use super::world::{Guest, World};
use super::{Entry, Fault, Reaction, Stimulus};
use crate::config::TICK;
use crate::memory_limiter::MemoryLimiter;

/// Limit on the host's copy of a result. A list can point to one string many times, and each
/// occurrence is copied.
const RESULT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Data of each store.
pub(super) struct StoreData {
    limiter: MemoryLimiter,
    /// The calling thread's CPU time at the first tick of this call.
    cpu_time_started: Option<Duration>,
}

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
        let data = StoreData {
            limiter: MemoryLimiter::new(engine.config().memory_bytes_max),
            cpu_time_started: None,
        };
        let mut store = Store::new(engine.wasmtime(), data);
        store.limiter(|data| &mut data.limiter);
        store.set_hostcall_fuel(RESULT_BYTES_MAX);
        store.epoch_deadline_callback(move |context| Ok(check_deadline(context, deadline)));
        store.set_epoch_deadline(1);
        let guest = world.instantiate(&mut store)?;
        let initial_bytes = store.data().limiter.memory_bytes();
        Ok(Self {
            store,
            guest,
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
        self.store.data_mut().cpu_time_started = None;
        self.store.set_epoch_deadline(1);
        self.guest
            .react(&mut self.store, stimulus, memory, RESULT_BYTES_MAX)
    }

    /// Whether its memory has grown since instantiation.
    pub(super) fn has_grown(&self) -> bool {
        self.store.data().limiter.memory_bytes() > self.initial_bytes
    }
}

/// Decides at each epoch tick whether a call may continue. It measures the thread's CPU time,
/// because on a busy machine a correct reflex may be descheduled for long. Reading that clock
/// costs more than a typical run, so it is read only at ticks.
fn check_deadline(
    mut context: StoreContextMut<'_, StoreData>,
    deadline: Duration,
) -> UpdateDeadline {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    let now = Duration::new(
        now.tv_sec.unsigned_abs(),
        u32::try_from(now.tv_nsec).unwrap_or_default(),
    );
    let cpu_time_started = *context.data_mut().cpu_time_started.get_or_insert(now);
    if now.saturating_sub(cpu_time_started) >= deadline.saturating_sub(TICK) {
        return UpdateDeadline::Interrupt;
    }
    UpdateDeadline::Continue(1)
}
