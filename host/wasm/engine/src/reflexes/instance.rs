//! One reflex instance, with its CPU time and memory limits.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use wasmtime::{Store, StoreContextMut, UpdateDeadline};

use super::engine::ReflexEngine;
use super::usage::InstanceShare;
use super::world::{Guest, World};
use super::{Entry, Fault, Reaction, Stimulus};
use crate::config::TICK;
use crate::memory_limiter::MemoryLimiter;

/// Most that an answer may take on the host, in bytes: a list can name one text many
/// times, and each is copied.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Data of each store.
pub(super) struct StoreData {
    bound: MemoryLimiter,
    /// Processor time of the calling thread when the first tick of this call came.
    began: Option<Duration>,
}

/// One instance in its own store.
pub(super) struct Instance {
    store: Store<StoreData>,
    guest: Guest,
    /// Memory held when it was made, in bytes.
    made_bytes: usize,
    _share: InstanceShare,
}

impl Instance {
    /// Makes one, within the engine's bounds.
    pub(super) fn make(world: &World, engine: &ReflexEngine) -> wasmtime::Result<Self> {
        let deadline = engine.config().deadline;
        let room = StoreData {
            bound: MemoryLimiter::new(engine.config().memory_bytes_max),
            began: None,
        };
        let mut store = Store::new(engine.wasmtime(), room);
        store.limiter(|room| &mut room.bound);
        store.set_hostcall_fuel(ANSWER_BYTES_MAX);
        store.epoch_deadline_callback(move |context| Ok(go_on(context, deadline)));
        store.set_epoch_deadline(1);
        let guest = world.instantiate(&mut store)?;
        let made_bytes = store.data().bound.memory_bytes();
        Ok(Self {
            store,
            guest,
            made_bytes,
            _share: InstanceShare::new(engine.usage()),
        })
    }

    /// Lets it react. After an error it must not be entered again.
    pub(super) fn react(
        &mut self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> wasmtime::Result<Result<Reaction, Fault>> {
        self.store.data_mut().began = None;
        self.store.set_epoch_deadline(1);
        self.guest
            .react(&mut self.store, stimulus, memory, ANSWER_BYTES_MAX)
    }

    /// Whether it holds more memory than when it was made.
    pub(super) fn has_grown(&self) -> bool {
        self.store.data().bound.memory_bytes() > self.made_bytes
    }
}

/// Whether a call that outlived a tick may go on. It is judged by the processor time of
/// its thread, not by the clock on the wall: on a busy machine a reflex that does
/// nothing wrong may wait for a long time. Reading that clock costs more than a whole
/// reaction, so it is read at ticks only.
fn go_on(mut context: StoreContextMut<'_, StoreData>, deadline: Duration) -> UpdateDeadline {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    let now = Duration::new(
        now.tv_sec.unsigned_abs(),
        u32::try_from(now.tv_nsec).unwrap_or_default(),
    );
    let began = *context.data_mut().began.get_or_insert(now);
    if now.saturating_sub(began) >= deadline.saturating_sub(TICK) {
        return UpdateDeadline::Interrupt;
    }
    UpdateDeadline::Continue(1)
}
