//! The wasmtime engine for reflexes: thousands of small pooled instances.

use std::sync::Arc;

use wasmtime::{Config, Enabled, InstanceAllocationStrategy, PoolingAllocationConfig};

use super::config::{ReflexConfig, SLOT_BYTES};
use super::error::Error;
use super::manifest::Manifest;
use super::reflex::Reflex;
use super::usage::Usage;
use super::world::{Compiled, World};
use crate::cache::Cache;
use crate::checksummed::{self, Code, Digest};
use crate::engine::{spawn, tick};

/// Stack limit of a reflex. The calling thread has 2 MiB, and rules do not nest deeply.
const STACK_BYTES_MAX: usize = 256 * 1024;

/// Memory that is zeroed in place when an instance is dropped. Releasing pages and faulting them
/// back in is most of the cost of a new instance.
const KEEP_RESIDENT_BYTES: usize = 64 * 1024;

/// Function table limit. Our compiler emits only a few entries.
const TABLE_ELEMENTS_MAX: usize = 512;

/// A pool that does not fit the address space is not made smaller than this. It reserves 8 GiB.
const INSTANCES_MIN: u32 = 256;

/// A reflex with its machine code.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Precompiled {
    /// The component.
    pub component: Vec<u8>,
    /// The output of [`ReflexEngine::precompile`].
    pub code: Vec<u8>,
    /// The [`ReflexEngine::compatibility`] of the engine that compiled it.
    pub compatibility: String,
}

/// The engine that reflexes run in. Cheap to clone.
#[derive(Clone)]
pub struct ReflexEngine {
    wasmtime: wasmtime::Engine,
    config: ReflexConfig,
    compatibility: Arc<str>,
    /// False for an engine made by `without_compiler`.
    #[cfg(feature = "compile")]
    can_compile: bool,
    usage: Arc<Usage>,
}

impl ReflexEngine {
    /// Creates an engine that can compile reflexes.
    #[cfg(feature = "compile")]
    pub fn new(config: ReflexConfig) -> Result<Self, Error> {
        let engine = Self::without_compiler(config, "")?;
        Ok(Self {
            compatibility: crate::compiler::fingerprint(&engine.wasmtime).into(),
            can_compile: true,
            ..engine
        })
    }

    /// Creates an engine that loads only code precompiled by another engine, whose
    /// [`compatibility`](Self::compatibility) is given. Code that does not suit this
    /// machine or `config` is rejected when it is loaded.
    pub fn without_compiler(config: ReflexConfig, compatibility: &str) -> Result<Self, Error> {
        let setup = |detail: String| Error::Setup { detail };
        let (wasmtime, config) =
            within_address_space(config).map_err(|error| setup(format!("{error:#}")))?;
        let weak = wasmtime.weak();
        spawn("kgents-reflex-tick", move || tick(&weak))
            .map_err(|error| setup(error.to_string()))?;
        Ok(Self {
            compatibility: compatibility.into(),
            #[cfg(feature = "compile")]
            can_compile: false,
            wasmtime,
            config,
            usage: Arc::default(),
        })
    }

    pub(super) fn wasmtime(&self) -> &wasmtime::Engine {
        &self.wasmtime
    }

    /// Returns the engine's limits.
    pub fn config(&self) -> &ReflexConfig {
        &self.config
    }

    /// Compiles a reflex for [`load`](Self::load) in any engine with the same
    /// version and architecture. The code runs unchecked, so store it where other users cannot
    /// write.
    pub fn precompile(&self, component: &[u8]) -> Result<Vec<u8>, Error> {
        let manifest = Manifest::read(component)?;
        #[cfg(feature = "compile")]
        if self.can_compile {
            let code = compile(component).map_err(|error| compile_error(&manifest, &error))?;
            let digest = Digest::of(component);
            return Ok(checksummed::seal(&self.compatibility, &digest, &code));
        }
        Err(no_compiler(&manifest))
    }

    /// Loads a reflex. Uses `code` if [`precompile`](Self::precompile) produced it for this
    /// component and engine. Otherwise compiles the component, which takes about 15 ms.
    pub fn load(&self, component: &[u8], code: Option<&[u8]>) -> Result<Reflex, Error> {
        let manifest = Manifest::read(component)?;
        let digest = Digest::of(component);
        let open = |sealed| checksummed::open(sealed, &self.compatibility, &digest);
        let sealed;
        let code = match code.and_then(open) {
            Some(code) => code,
            None => {
                sealed = self.precompile(component)?;
                open(&sealed).ok_or_else(|| no_compiler(&manifest))?
            }
        };
        let compiled = self.compiled(code);
        let compiled = compiled.map_err(|error| compile_error(&manifest, &error))?;
        self.link(manifest.into(), &compiled)
    }

    fn compiled(&self, code: Code<'_>) -> wasmtime::Result<Compiled> {
        if code.is_component() {
            code.load(&self.wasmtime).map(Compiled::Foreign)
        } else {
            code.load_module(&self.wasmtime).map(Compiled::Core)
        }
    }

    /// Loads a reflex whose machine code is in `cache`; `None` if it is not.
    pub(super) fn load_cached(
        &self,
        cache: &Cache,
        manifest: &Arc<Manifest>,
        digest: &Digest,
    ) -> Option<Result<Reflex, Error>> {
        let compiled = cache.load_as(&self.compatibility, digest, |code| self.compiled(code))?;
        Some(self.link(Arc::clone(manifest), &compiled))
    }

    /// Returns the resource counters of this engine's reflexes.
    pub(super) fn usage(&self) -> &Arc<Usage> {
        &self.usage
    }

    /// Returns the hex SHA-256 of all engine settings that compiled code must match.
    pub fn compatibility(&self) -> &str {
        &self.compatibility
    }

    fn link(&self, manifest: Arc<Manifest>, compiled: &Compiled) -> Result<Reflex, Error> {
        if let Some(import) = compiled.import(&self.wasmtime) {
            return Err(Error::Imports {
                reflex: manifest.name.clone(),
                import,
            });
        }
        match World::of(&self.wasmtime, compiled, &manifest) {
            Ok(world) => {
                let code = compiled.image();
                let code_bytes = (code.end as usize).saturating_sub(code.start as usize);
                Ok(Reflex::new(manifest, world, self.clone(), code_bytes))
            }
            Err(error) => Err(Error::World {
                reflex: manifest.name.clone(),
                detail: format!("{error:#}"),
            }),
        }
    }
}

/// Compiles in an engine of its own, because an engine keeps the compiler's buffers for the next time.
#[cfg(feature = "compile")]
fn compile(component: &[u8]) -> wasmtime::Result<Vec<u8>> {
    crate::compiler::on_own_threads(|| {
        let engine = wasmtime::Engine::new(&settings()?)?;
        match super::shell::module(component) {
            Some(module) => engine.precompile_module(module),
            None => engine.precompile_component(component),
        }
    })
}

fn no_compiler(manifest: &Manifest) -> Error {
    Error::Component {
        reflex: manifest.name.clone(),
        detail: "it has no matching precompiled code, and this engine has no compiler".to_owned(),
    }
}

fn compile_error(manifest: &Manifest, error: &wasmtime::Error) -> Error {
    Error::Component {
        reflex: manifest.name.clone(),
        detail: format!("{error:#}"),
    }
}

/// Builds the engine, with fewer instances if the process may not reserve their address space, as
/// under `ulimit -v` or valgrind. Each attempt asks for an eighth, which leaves room for the deciders.
fn within_address_space(
    wanted: ReflexConfig,
) -> wasmtime::Result<(wasmtime::Engine, ReflexConfig)> {
    let mut config = wanted;
    let engine = loop {
        match new_wasmtime(&config) {
            Err(_) if config.instances_max / 8 >= INSTANCES_MIN => config.instances_max /= 8,
            built => break built?,
        }
    };
    if config != wanted {
        tracing::warn!(
            instances_max = config.instances_max,
            "the address space is limited, so fewer reflexes can be in memory at once; raise `ulimit -v`"
        );
    }
    Ok((engine, config))
}

/// Builds an engine for many small instances.
fn new_wasmtime(config: &ReflexConfig) -> wasmtime::Result<wasmtime::Engine> {
    let slots = config.instances_max;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(slots)
        .total_core_instances(slots)
        .total_memories(slots)
        .total_tables(slots)
        .max_core_instances_per_component(1)
        .max_memories_per_component(1)
        .max_tables_per_component(1)
        .max_memory_size(SLOT_BYTES)
        // Prefer used slots to new ones, because a used slot keeps its mappings.
        .max_unused_warm_slots(0)
        .table_elements(TABLE_ELEMENTS_MAX)
        .linear_memory_keep_resident(KEEP_RESIDENT_BYTES)
        // With PAGEMAP_SCAN (Linux 6.7), only dirty pages are zeroed. Without it all are, so
        // every used slot keeps a 64 KiB Wasm page resident.
        .pagemap_scan(Enabled::Auto)
        .table_keep_resident(TABLE_ELEMENTS_MAX * size_of::<usize>());
    let mut settings = settings()?;
    settings.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    wasmtime::Engine::new(&settings)
}

/// Returns the settings that compiled code must match. Memory mappings are scarce (see [`Usage`]), so
/// it uses bounds checks instead of guard pages, and no copy-on-write memory images.
fn settings() -> wasmtime::Result<Config> {
    let mut settings = Config::new();
    // An explicit target disables CPU feature detection, so precompiled code is portable.
    settings.target(&target_lexicon::HOST.to_string())?;
    #[cfg(feature = "compile")]
    crate::compiler::configure(&mut settings);
    settings
        .wasm_component_model(true)
        .concurrency_support(false)
        .epoch_interruption(true)
        .wasm_relaxed_simd(false)
        .max_wasm_stack(STACK_BYTES_MAX)
        .memory_init_cow(false)
        .memory_reservation(SLOT_BYTES as u64)
        .memory_guard_size(0)
        .memory_may_move(false)
        .generate_address_map(false)
        .wasm_backtrace_max_frames(None);
    // Unloading a reflex scans the system's unwind table linearly, which takes 1 ms with 10,000
    // reflexes. Windows requires the table.
    if cfg!(unix) {
        settings.native_unwind_info(false);
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_beyond_the_address_space_gets_fewer_instances() {
        // 256 TiB, and a process has at most 128 on x86-64.
        let instances_max = 1 << 23;
        let config = ReflexConfig {
            instances_max,
            ..ReflexConfig::default()
        };
        let engine = ReflexEngine::without_compiler(config, "").unwrap();
        assert!((INSTANCES_MIN..instances_max).contains(&engine.config().instances_max));
    }
}
