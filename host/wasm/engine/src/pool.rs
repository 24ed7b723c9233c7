//! Instance pool of one decider. A call has exclusive use of an instance. A failed instance
//! is dropped, a spare takes its place, and the loader thread creates the next spare. Calls
//! take microseconds, so the pool is synchronous.
//!
//! A pool starts small. When a call takes the last idle instance, the loader thread adds another,
//! up to the pool's size. No call creates one of those, since loading policies can take seconds.
//! A later pool of the same decider starts as large, so that a busy mesh can reload its policies.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use wasmtime::Store;

use crate::config::CallLimits;
use crate::engine::{Engine, Job};
use crate::error::Error;
use crate::memory_limiter::CallFailure;
use crate::store::{StoreData, new_store, start_call};

/// Instances that a pool starts with: for two concurrent calls, and a spare.
const INITIAL_INSTANCES: usize = 3;

/// One instance in its own store.
pub(crate) struct PooledInstance<T> {
    store: Store<StoreData>,
    guest: T,
    /// Memory size right after loading.
    loaded_bytes: usize,
}

impl<T> PooledInstance<T> {
    /// Creates a store with `limits`, and runs `load` to instantiate and initialize the guest.
    pub(crate) fn load(
        engine: &Engine,
        limits: &CallLimits,
        load: impl FnOnce(&mut Store<StoreData>) -> wasmtime::Result<T>,
    ) -> wasmtime::Result<Self> {
        let mut store = new_store(engine.wasmtime(), limits.memory_bytes_max, limits.deadline);
        let guest = load(&mut store)?;
        let loaded_bytes = store.data().memory_bytes();
        Ok(Self {
            store,
            guest,
            loaded_bytes,
        })
    }

    pub(crate) fn guest_mut(&mut self) -> &mut T {
        &mut self.guest
    }

    /// Drops the store, and returns the result of the `load` closure.
    pub(crate) fn into_guest(self) -> T {
        self.guest
    }

    fn grown_bytes(&self) -> usize {
        self.store
            .data()
            .memory_bytes()
            .saturating_sub(self.loaded_bytes)
    }
}

impl<T, E> PooledInstance<Result<T, E>> {
    /// Returns the instance, or the error that its `load` closure returned.
    pub(crate) fn transpose(self) -> Result<PooledInstance<T>, E> {
        let Self {
            store,
            guest,
            loaded_bytes,
        } = self;
        guest.map(|guest| PooledInstance {
            store,
            guest,
            loaded_bytes,
        })
    }
}

/// Creates a new instance for the pool.
type Make<T> = Box<dyn Fn() -> Result<PooledInstance<T>, Error> + Send + Sync>;

/// The instance pool of one decider. Cheap to clone.
pub(crate) struct Pool<T: Send + 'static>(Arc<Inner<T>>);

impl<T: Send + 'static> Clone for Pool<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

struct Inner<T> {
    decider: String,
    limits: CallLimits,
    size: usize,
    /// See [`Engine::instances_needed`].
    needed: Arc<AtomicUsize>,
    make: Make<T>,
    state: Mutex<PoolState<T>>,
    instance_returned: Condvar,
    loader: Sender<Job>,
}

/// INVARIANT: idle, in-use, loading, `missing` and `unneeded` instances add up to the pool's size.
struct PoolState<T> {
    /// Idle instances, used LIFO so that their memory is still in the CPU cache.
    idle: Vec<PooledInstance<T>>,
    /// Discarded instances whose replacement has not started.
    missing: usize,
    /// Instances that have not been needed yet.
    unneeded: usize,
    /// Whether the loader thread has a job to add one of those.
    is_growing: bool,
    /// Calls that wait for an instance.
    waiting: usize,
}

impl<T: Send + 'static> Pool<T> {
    /// Creates a pool of up to the engine's configured size plus a spare. `first`, if given, is one
    /// of its instances.
    pub(crate) fn new(
        engine: &Engine,
        decider: &str,
        limits: CallLimits,
        first: Option<PooledInstance<T>>,
        make: Make<T>,
    ) -> Result<Self, Error> {
        let instances = engine.config().instances;
        Self::with_size(instances, engine, decider, limits, first, make)
    }

    /// Like [`Self::new`], with `instances` plus a spare.
    pub(crate) fn with_size(
        instances: NonZeroUsize,
        engine: &Engine,
        decider: &str,
        limits: CallLimits,
        first: Option<PooledInstance<T>>,
        make: Make<T>,
    ) -> Result<Self, Error> {
        let size = instances.get() + 1;
        let needed = engine.instances_needed(decider);
        let initial = needed.load(Relaxed).max(INITIAL_INSTANCES);
        let idle = fill(size.min(initial), first, &make)?;
        Ok(Self(Arc::new(Inner {
            decider: decider.to_owned(),
            limits,
            size,
            needed,
            make,
            state: Mutex::new(PoolState {
                unneeded: size - idle.len(),
                is_growing: false,
                idle,
                missing: 0,
                waiting: 0,
            }),
            instance_returned: Condvar::new(),
            loader: engine.loader(),
        })))
    }

    /// Calls into one instance, within the pool's limits.
    pub(crate) fn call<R>(
        &self,
        run: impl FnOnce(&mut Store<StoreData>, &T) -> wasmtime::Result<R>,
    ) -> Result<R, Error> {
        let taken = self.0.take()?;
        let guard = DiscardGuard(&self.0);
        // Declared after the guard, so it is dropped first: a discarded instance frees its memory
        // before the replacement allocates.
        let mut instance = taken;
        start_call(&mut instance.store, self.0.limits.deadline);
        let result = run(&mut instance.store, &instance.guest)
            .map_err(|error| failure(&self.0.decider, &self.0.limits, &error))?;
        if instance.grown_bytes() <= self.0.limits.memory_bytes_kept {
            std::mem::forget(guard);
            self.0.put(instance);
        }
        Ok(result)
    }

    /// Creates and drops an instance, for benchmarks.
    pub(crate) fn instantiate_and_drop(&self) -> Result<(), Error> {
        (self.0.make)().map(drop)
    }
}

/// Counts a checked-out instance as discarded when dropped: after an error, after excessive
/// memory growth, or when the host panics. A successful call forgets the guard.
struct DiscardGuard<'a, T: Send + 'static>(&'a Arc<Inner<T>>);

impl<T: Send + 'static> Drop for DiscardGuard<'_, T> {
    fn drop(&mut self) {
        self.0.discard();
    }
}

impl<T: Send + 'static> Inner<T> {
    fn lock(&self) -> MutexGuard<'_, PoolState<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks out an idle instance. If there is none, creates a missing one, or else waits for one
    /// until the deadline.
    fn take(self: &Arc<Self>) -> Result<PooledInstance<T>, Error> {
        let mut state = self.lock();
        let mut wait_started = None;
        loop {
            if let Some(instance) = state.idle.pop() {
                if state.idle.is_empty() && state.unneeded > 0 && !state.is_growing {
                    state.is_growing = true;
                    drop(state);
                    self.schedule(Self::grow);
                }
                return Ok(instance);
            }
            if state.missing > 0 {
                state.missing -= 1;
                drop(state);
                return (self.make)().inspect_err(|_| self.lock().missing += 1);
            }
            let waited = wait_started.get_or_insert_with(Instant::now).elapsed();
            let Some(remaining) = self.limits.deadline.checked_sub(waited) else {
                return Err(Error::Busy {
                    decider: self.decider.clone(),
                    deadline_ms: milliseconds(self.limits.deadline),
                });
            };
            state.waiting += 1;
            state = self
                .instance_returned
                .wait_timeout(state, remaining)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
            state.waiting -= 1;
        }
    }

    fn put(&self, instance: PooledInstance<T>) {
        let mut state = self.lock();
        state.idle.push(instance);
        // Notifying costs a system call even without waiters.
        if state.waiting > 0 {
            self.instance_returned.notify_one();
        }
    }

    /// Counts an instance as discarded and schedules its replacement. If the loader thread has
    /// exited, the next call that finds no idle instance creates one.
    fn discard(self: &Arc<Self>) {
        let mut state = self.lock();
        state.missing += 1;
        if state.waiting > 0 {
            self.instance_returned.notify_one();
        }
        drop(state);
        self.schedule(Self::refill);
    }

    /// Runs `job` on the loader thread, unless the pool is dropped first.
    fn schedule(self: &Arc<Self>, job: fn(&Self)) {
        let pool: Weak<Self> = Arc::downgrade(self);
        let job = move || {
            if let Some(pool) = pool.upgrade() {
                job(&pool);
            }
        };
        if self.loader.send(Box::new(job)).is_err() {
            tracing::error!(decider = self.decider, "the loader thread has exited");
        }
    }

    /// Adds one instance. After a failure the pool keeps its size, so that it does not retry with
    /// every call.
    fn grow(&self) {
        match (self.make)() {
            Ok(instance) => {
                tracing::debug!(decider = self.decider, "adding an instance to the pool");
                let mut state = self.lock();
                state.unneeded -= 1;
                state.is_growing = false;
                self.needed.fetch_max(self.size - state.unneeded, Relaxed);
                drop(state);
                self.put(instance);
            }
            Err(error) => tracing::warn!(
                decider = self.decider,
                code = error.code(),
                %error,
                "failed to add an instance; calls share the existing ones",
            ),
        }
    }

    fn refill(&self) {
        loop {
            {
                let mut state = self.lock();
                if state.missing == 0 {
                    return;
                }
                state.missing -= 1;
            }
            match (self.make)() {
                Ok(instance) => self.put(instance),
                Err(error) => {
                    self.lock().missing += 1;
                    tracing::error!(
                        decider = self.decider,
                        code = error.code(),
                        %error,
                        "failed to replace a discarded instance; the next call retries",
                    );
                    return;
                }
            }
        }
    }
}

/// Loads `size` instances. All but the first load in parallel, because policies load slowly.
fn fill<T: Send>(
    size: usize,
    first: Option<PooledInstance<T>>,
    make: &Make<T>,
) -> Result<Vec<PooledInstance<T>>, Error> {
    let first = match first {
        Some(first) => first,
        None => make()?,
    };
    let mut instances = vec![first];
    std::thread::scope(|scope| {
        let loading: Vec<_> = (1..size).map(|_| scope.spawn(make)).collect();
        for loaded in loading {
            let loaded = loaded.join().map_err(|_| Error::Setup {
                detail: "a thread that loads instances panicked".to_owned(),
            })?;
            instances.push(loaded?);
        }
        Ok(instances)
    })
}

/// Converts a wasmtime error into the decider's [`Error`].
pub(crate) fn failure(decider: &str, limits: &CallLimits, error: &wasmtime::Error) -> Error {
    let decider = decider.to_owned();
    match CallFailure::of(error) {
        CallFailure::Memory => Error::Memory {
            decider,
            memory_bytes_max: limits.memory_bytes_max,
        },
        CallFailure::Deadline => Error::Deadline {
            decider,
            deadline_ms: milliseconds(limits.deadline),
        },
        CallFailure::Trapped(detail) => Error::Trapped { decider, detail },
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use wasmtime::Trap;

    use super::*;
    use crate::config::EngineConfig;

    /// Turns a hang into a failure.
    const WATCHDOG: Duration = Duration::from_secs(60);

    fn engine() -> Engine {
        engine_for(1)
    }

    fn engine_for(threads: usize) -> Engine {
        Engine::new(EngineConfig {
            instances: NonZeroUsize::new(threads).unwrap(),
            ..EngineConfig::default()
        })
        .unwrap()
    }

    /// Builds a pool of numbered instances. Creation fails for numbers that match `fails`.
    fn pool(engine: &Engine, fails: impl Fn(usize) -> bool + Send + Sync + 'static) -> Pool<usize> {
        let limits = CallLimits {
            deadline: Duration::from_millis(1),
            ..CallLimits::SMALL
        };
        let made = AtomicUsize::new(0);
        let make = {
            let engine = engine.clone();
            move || {
                let number = made.fetch_add(1, Relaxed);
                if fails(number) {
                    return Err(Error::Instance {
                        decider: "test".into(),
                        detail: number.to_string(),
                    });
                }
                Ok(PooledInstance::load(&engine, &limits, |_| Ok(number)).unwrap())
            }
        };
        Pool::new(engine, "test", limits, None, Box::new(make)).unwrap()
    }

    fn number(pool: &Pool<usize>) -> Result<usize, Error> {
        pool.call(|_, number| Ok(*number))
    }

    fn discard(pool: &Pool<usize>) {
        let lost = pool.call(|_, _| Err::<(), _>(Trap::UnreachableCodeReached.into()));
        assert_eq!(lost.unwrap_err().code(), "decider-trapped");
    }

    /// The loader runs jobs in order, so this one runs after the earlier ones.
    fn wait_for_loader(engine: &Engine) {
        let (done, wait) = mpsc::channel();
        engine
            .loader()
            .send(Box::new(move || done.send(()).unwrap()))
            .unwrap();
        wait.recv_timeout(WATCHDOG).unwrap();
    }

    /// Nests calls until the pool is busy, and returns how many ran at once.
    fn concurrent_calls_max(engine: &Engine, pool: &Pool<usize>) -> usize {
        wait_for_loader(engine);
        match pool.call(|_, _| Ok(concurrent_calls_max(engine, pool))) {
            Ok(inner) => inner + 1,
            Err(error) => {
                assert!(matches!(error, Error::Busy { .. }), "{error}");
                0
            }
        }
    }

    #[test]
    fn a_pool_grows_to_its_size_only_under_concurrent_calls() {
        let engine = engine_for(8);
        let pool = pool(&engine, |_| false);
        for _ in 0..20 {
            number(&pool).unwrap();
        }
        wait_for_loader(&engine);
        assert_eq!(pool.0.lock().idle.len(), INITIAL_INSTANCES);
        assert_eq!(concurrent_calls_max(&engine, &pool), 9);
    }

    #[test]
    fn the_successor_of_a_pool_that_has_grown_starts_as_large() {
        let engine = engine_for(8);
        concurrent_calls_max(&engine, &pool(&engine, |_| false));
        assert_eq!(pool(&engine, |_| false).0.lock().idle.len(), 9);
    }

    #[test]
    fn a_pool_that_cannot_grow_serves_with_the_instances_that_it_has() {
        let engine = engine_for(8);
        let pool = pool(&engine, |number| number >= INITIAL_INSTANCES);
        for _ in 0..2 {
            assert_eq!(concurrent_calls_max(&engine, &pool), INITIAL_INSTANCES);
        }
    }

    #[test]
    fn a_call_fails_as_busy_when_all_instances_are_in_use() {
        let pool = pool(&engine(), |_| false);
        let (done, wait) = mpsc::channel();
        let caller = pool.clone();
        std::thread::spawn(move || {
            done.send(caller.call(|_, _| Ok(caller.call(|_, _| Ok(number(&caller))))))
        });
        let result = wait.recv_timeout(WATCHDOG).unwrap();
        let busy = Error::Busy {
            decider: "test".into(),
            deadline_ms: 1,
        };
        assert_eq!(result, Ok(Ok(Err(busy))));
        assert!(number(&pool).is_ok());
    }

    #[test]
    #[cfg(feature = "compile")]
    fn a_call_that_stalls_past_its_deadline_without_computing_succeeds() {
        let engine = engine();
        let limits = CallLimits {
            deadline: Duration::from_millis(100),
            ..CallLimits::SMALL
        };
        // The loop makes the guest check the epoch.
        let wasm = r#"(module (func (export "one") (result i32) (loop) i32.const 1))"#;
        let wasm = wat::parse_str(wasm).unwrap();
        let module = wasmtime::Module::new(engine.wasmtime(), wasm).unwrap();
        let make = {
            let engine = engine.clone();
            move || {
                let instance = PooledInstance::load(&engine, &limits, |store| {
                    wasmtime::Instance::new(&mut *store, &module, &[])?
                        .get_typed_func::<(), i32>(store, "one")
                });
                Ok(instance.unwrap())
            }
        };
        let pool = Pool::new(&engine, "test", limits, None, Box::new(make)).unwrap();
        let sum = pool.call(|store, one| {
            let mut stall_and_call = || {
                std::thread::sleep(limits.deadline * 2);
                one.call(&mut *store, ())
            };
            Ok(stall_and_call()? + stall_and_call()?)
        });
        assert_eq!(sum, Ok(2));
    }

    #[test]
    fn a_discarded_instance_is_replaced_in_the_background() {
        let engine = engine();
        let pool = pool(&engine, |_| false);
        discard(&pool);
        discard(&pool);
        wait_for_loader(&engine);
        assert_eq!(pool.0.lock().idle.len(), 2);
        assert_eq!(pool.0.lock().missing, 0);
    }

    #[test]
    fn a_later_call_retries_a_failed_replacement() {
        let engine = engine();
        // Creation fails for the loader's attempts and for the first few calls, then succeeds.
        let pool = pool(&engine, |number| (2..8).contains(&number));
        discard(&pool);
        discard(&pool);
        let errors = (0..20).filter(|_| number(&pool).is_err()).count();
        assert!(errors <= 6, "{errors}");
        assert!(number(&pool).unwrap() >= 8);
    }

    #[test]
    fn a_host_panic_during_a_call_discards_only_that_instance() {
        let engine = engine();
        let pool = pool(&engine, |_| false);
        for _ in 0..3 {
            let caller = pool.clone();
            let unwound = std::thread::spawn(move || {
                let _ = caller.call(|_, _| -> wasmtime::Result<()> { panic!("on purpose") });
            });
            assert!(unwound.join().is_err());
        }
        assert!(number(&pool).is_ok());
    }

    #[test]
    fn a_dropped_pool_is_not_refilled() {
        let engine = engine();
        let pool = pool(&engine, |_| false);
        let weak = Arc::downgrade(&pool.0);
        discard(&pool);
        drop(pool);
        wait_for_loader(&engine);
        assert!(weak.upgrade().is_none());
    }
}
