//! The wasmtime engine for applications: pooled memory, an epoch tick that makes guests yield,
//! and a concurrency limit.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kgents_engine::cache::Cache;
use kgents_engine::checksummed::{self, Digest, seal};
use kgents_engine::engine::fingerprint;
use rayon::{ThreadBuilder, ThreadPool, ThreadPoolBuilder};
use tokio::sync::Semaphore;
use wasmtime::component::Component;
use wasmtime::{
    Config, Enabled, EngineWeak, InstanceAllocationStrategy, OptLevel, PoolingAllocationConfig,
    format_err,
};

use crate::error::RunError;

/// Interval at which busy guests yield, as in Spin. It is precise enough for timeouts, and 100
/// wake-ups a second have no measurable cost.
const TICK: Duration = Duration::from_millis(10);

/// Default limit on running instances, as in Spin.
const INSTANCES_MAX: u32 = 1000;

/// Limit on idle instances across all components. It is low because each keeps its memory.
const IDLE_INSTANCES_MAX: u32 = 256;

/// The limit on running instances is not lowered below this to fit the address space.
const INSTANCES_MIN: u32 = 8;

/// Limit on the linear memories of a composed component, as in Spin. Each dependency adds one.
const MEMORIES_PER_COMPONENT_MAX: u32 = 32;

/// Memory slots reserved per instance, on average. They cost only address space, and most
/// components have one memory.
const MEMORIES_PER_INSTANCE: u32 = 2;

/// Address space reserved per memory: the full 32-bit range, which removes bounds checks. The
/// component's memory limit caps the actual use.
const ADDRESS_BYTES: usize = 4 << 30;

/// Memory of a finished instance that is zeroed in place instead of released. Page faults
/// dominate instantiation: a small guest takes 12 µs without this and 4 µs with it.
const KEEP_RESIDENT_BYTES: usize = 128 * 1024;

/// Stack limit for a guest's Wasm frames.
const WASM_STACK_BYTES: usize = 1 << 20;

/// Total stack size, including the host functions that a guest calls.
const STACK_BYTES: usize = 2 << 20;

/// How an [`Engine`] is set up.
#[derive(Clone, Debug)]
pub struct EngineSettings {
    /// Limit on running instances across all applications; further requests wait. Default: 1000.
    /// A chained call uses two instances, the caller's and the callee's.
    pub instances_max: u32,
    /// Cache folder for compiled components, created with mode 0700. It holds executable code, so
    /// other users must not be able to write to it. `None` compiles at every start.
    pub cache: Option<PathBuf>,
}

impl Default for EngineSettings {
    fn default() -> Self {
        Self {
            instances_max: INSTANCES_MAX,
            cache: None,
        }
    }
}

/// Runs guests. Cheap to clone. [`crate::Runner`]s with the same engine share its memory pool
/// and limits.
#[derive(Clone)]
pub struct Engine {
    wasmtime: wasmtime::Engine,
    compatibility: Arc<str>,
    cache: Option<Arc<Cache>>,
    instances: u32,
    instance_permits: Arc<Semaphore>,
    idle: Arc<Semaphore>,
}

impl Engine {
    /// Creates the engine and starts its epoch ticker. Fails if the machine lacks the address space
    /// for a few instances, or the cache folder is unusable.
    pub fn new(settings: &EngineSettings) -> Result<Self, RunError> {
        let wanted = Slots {
            running: settings.instances_max.max(1),
            idle: IDLE_INSTANCES_MAX,
        };
        let (wasmtime, slots) = within_address_space(wanted).map_err(|error| {
            let detail = format!("{error:#}; raise the limit on address space, `ulimit -v`");
            RunError::Engine { detail }
        })?;
        let cache = settings.cache.as_deref().map(|folder| {
            Cache::open(folder).map_err(|source| RunError::Cache {
                folder: folder.to_owned(),
                source,
            })
        });
        let cache = cache.transpose()?;
        let weak = wasmtime.weak();
        thread::Builder::new()
            .name("kgents-run-tick".to_owned())
            .spawn(move || tick(&weak))
            .map_err(|error| RunError::Engine {
                detail: error.to_string(),
            })?;
        let semaphore = |count: u32| Arc::new(Semaphore::new(count as usize));
        Ok(Self {
            compatibility: fingerprint(&wasmtime).into(),
            wasmtime,
            cache: cache.map(Arc::new),
            instance_permits: semaphore(slots.running),
            idle: semaphore(slots.idle),
            instances: slots.running,
        })
    }

    pub(crate) fn wasmtime(&self) -> &wasmtime::Engine {
        &self.wasmtime
    }

    /// Returns the limit on one component's running instances: the engine's limit for a lone
    /// component, otherwise half, so that it cannot starve the others.
    pub(crate) fn instances_per_component(&self, components: usize) -> usize {
        let all = self.instances as usize;
        if components < 2 { all } else { all.div_ceil(2) }
    }

    /// Returns the semaphore that limits running instances.
    pub(crate) fn instance_permits(&self) -> &Arc<Semaphore> {
        &self.instance_permits
    }

    /// Returns the semaphore that limits idle instances.
    pub(crate) fn idle(&self) -> &Arc<Semaphore> {
        &self.idle
    }

    /// Loads a component from the cache, or compiles and caches it. May block for seconds.
    pub(crate) fn compile(&self, id: &str, wasm: &[u8]) -> wasmtime::Result<Component> {
        let digest = Digest::of(wasm);
        let cache = self.cache.as_deref();
        let cached = || cache?.load(&self.wasmtime, &self.compatibility, &digest);
        if let Some(component) = cached() {
            return Ok(component);
        }
        tracing::info!(component = id, bytes = wasm.len(), "compiling");
        let sealed = seal(&self.compatibility, &digest, &precompile(wasm)?);
        if let Some(cache) = cache {
            cache.store(&self.compatibility, &digest, &sealed);
        }
        if let Some(component) = cached() {
            return Ok(component);
        }
        checksummed::open(&sealed, &self.compatibility, &digest)
            .ok_or_else(|| format_err!("the compiled code failed its checksum"))?
            .load(&self.wasmtime)
    }
}

/// Compiles a component in an engine and on threads that end with the call. An engine keeps the
/// compiler's buffers, and an idle thread keeps the memory that it has freed.
fn precompile(wasm: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let compiler = wasmtime::Engine::new(&code_config())?;
    let compile = |pool: &ThreadPool| pool.install(|| compiler.precompile_component(wasm));
    ThreadPoolBuilder::new()
        .thread_name(|_| "kgents-compile".to_owned())
        .build_scoped(ThreadBuilder::run, compile)?
}

/// The numbers of instances that the memory pool holds.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Slots {
    running: u32,
    idle: u32,
}

/// Builds the engine, with fewer slots if the process may not reserve their address space. The
/// default takes 10 TiB, and some ARM kernels give a process 512 GiB. Each attempt asks for an eighth.
fn within_address_space(wanted: Slots) -> wasmtime::Result<(wasmtime::Engine, Slots)> {
    let mut slots = wanted;
    let engine = loop {
        match wasmtime::Engine::new(&config(slots.running.saturating_add(slots.idle))) {
            Err(_) if slots.running / 8 >= INSTANCES_MIN => {
                slots.running /= 8;
                slots.idle /= 8;
            }
            built => break built?,
        }
    };
    if slots != wanted {
        tracing::warn!(
            instances_max = slots.running,
            "the address space is limited, so fewer requests can run at once; raise `ulimit -v`"
        );
    }
    Ok((engine, slots))
}

fn config(slots: u32) -> Config {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(slots)
        .total_core_instances(slots.saturating_mul(16))
        .total_memories(slots.saturating_mul(MEMORIES_PER_INSTANCE))
        .total_tables(slots.saturating_mul(MEMORIES_PER_INSTANCE * 2))
        .total_stacks(slots)
        .max_core_instances_per_component(128)
        .max_memories_per_component(MEMORIES_PER_COMPONENT_MAX)
        .max_tables_per_component(MEMORIES_PER_COMPONENT_MAX * 4)
        .max_component_instance_size(4 << 20)
        .max_core_instance_size(4 << 20)
        .max_memory_size(ADDRESS_BYTES)
        .table_elements(kgents_engine::TABLE_ELEMENTS_MAX)
        .linear_memory_keep_resident(KEEP_RESIDENT_BYTES)
        .table_keep_resident(KEEP_RESIDENT_BYTES)
        // With PAGEMAP_SCAN (Linux 6.7), wasmtime keeps the dirty pages resident. Otherwise it keeps the
        // first pages, which are mostly unused stack.
        .pagemap_scan(Enabled::Auto);
    let mut config = code_config();
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    config
}

/// The settings that the compiling engine and the running engine share.
fn code_config() -> Config {
    let mut config = Config::new();
    config
        .wasm_component_model(true)
        // WASI 0.3 is not supported, and stores are cheaper without its concurrency.
        .concurrency_support(false)
        .epoch_interruption(true)
        .cranelift_opt_level(OptLevel::Speed)
        // The map gives only the offsets in a backtrace, and takes an eighth of the compiled code.
        .generate_address_map(false)
        .memory_init_cow(true)
        .memory_reservation(ADDRESS_BYTES as u64)
        .memory_may_move(false)
        .max_wasm_stack(WASM_STACK_BYTES)
        .async_stack_size(STACK_BYTES);
    config
}

/// Increments the epoch, which makes guests yield, until the engine is dropped.
fn tick(engine: &EngineWeak) {
    while let Some(engine) = engine.upgrade() {
        engine.increment_epoch();
        drop(engine);
        thread::sleep(TICK);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_engines_have_the_same_fingerprint() {
        let settings = EngineSettings {
            instances_max: 2,
            cache: None,
        };
        let first = Engine::new(&settings).unwrap();
        let second = Engine::new(&settings).unwrap();
        assert_eq!(first.compatibility, second.compatibility);
        assert_eq!(first.compatibility.len(), 64);
    }

    #[test]
    fn a_component_loads_without_a_cache_and_if_the_cache_cannot_be_written() {
        let folder = tempfile::tempdir().unwrap();
        let deleted = folder.path().join("cache");
        for cache in [None, Some(deleted.clone())] {
            let settings = EngineSettings {
                instances_max: 1,
                cache,
            };
            let engine = Engine::new(&settings).unwrap();
            let _ = std::fs::remove_dir(&deleted);
            let wasm = wat::parse_str("(component (core module (memory 1) (func)))").unwrap();
            engine.compile("empty", &wasm).unwrap();
            assert!(engine.compile("cut", &wasm[..wasm.len() - 1]).is_err());
        }
    }

    #[test]
    fn the_tick_does_not_keep_the_engine_alive() {
        let engine = Engine::new(&EngineSettings {
            instances_max: 1,
            cache: None,
        });
        let weak = engine.unwrap().wasmtime().weak();
        // The ticker holds a strong reference only while it increments the epoch.
        while weak.upgrade().is_some() {
            thread::yield_now();
        }
    }
}
