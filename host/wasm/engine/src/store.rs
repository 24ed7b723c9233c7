//! The wasmtime store of one decider or reflex instance, with its memory and CPU time limits.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use wasmtime::{Store, UpdateDeadline};

use crate::config::TICK;
use crate::memory_limiter::MemoryLimiter;

/// Data of each store.
pub(crate) struct StoreData {
    limiter: MemoryLimiter,
    /// CPU time limit of the current call.
    deadline: Duration,
    /// The calling thread's CPU time at the first tick of the current call.
    cpu_time_started: Option<Duration>,
}

impl StoreData {
    /// Returns the current size of all linear memories.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.limiter.memory_bytes()
    }

    /// Sets the size to which the linear memories may grow.
    pub(crate) const fn limit_memory(&mut self, bytes_max: usize) {
        self.limiter.set_bytes_max(bytes_max);
    }

    /// Decides at each epoch tick whether a call may continue. It measures the thread's CPU time,
    /// because on a busy machine a correct guest may be descheduled for long. Reading that clock
    /// costs more than a typical call, so it is read only at ticks.
    fn check_deadline(&mut self) -> UpdateDeadline {
        let now = clock_gettime(ClockId::ThreadCPUTime);
        let now = Duration::new(
            now.tv_sec.unsigned_abs(),
            u32::try_from(now.tv_nsec).unwrap_or_default(),
        );
        let cpu_time_started = *self.cpu_time_started.get_or_insert(now);
        if now.saturating_sub(cpu_time_started) >= self.deadline.saturating_sub(TICK) {
            return UpdateDeadline::Interrupt;
        }
        UpdateDeadline::Continue(1)
    }
}

/// Creates a store whose instantiation may take `deadline` of CPU time.
pub(crate) fn new_store(
    engine: &wasmtime::Engine,
    memory_bytes_max: usize,
    deadline: Duration,
) -> Store<StoreData> {
    let data = StoreData {
        limiter: MemoryLimiter::new(memory_bytes_max),
        deadline,
        cpu_time_started: None,
    };
    let mut store = Store::new(engine, data);
    store.limiter(|data| &mut data.limiter);
    store.epoch_deadline_callback(|mut context| Ok(context.data_mut().check_deadline()));
    store.set_epoch_deadline(1);
    store
}

/// Gives the next call `deadline` of CPU time. The call must run on one thread.
pub(crate) fn start_call(store: &mut Store<StoreData>, deadline: Duration) {
    let data = store.data_mut();
    data.deadline = deadline;
    data.cpu_time_started = None;
    store.set_epoch_deadline(1);
}
