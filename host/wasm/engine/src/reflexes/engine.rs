//! The wasmtime engine for reflexes: thousands of pooled instances of at most 1 MiB each.

use std::sync::Arc;

use wasmtime::{Config, Enabled, InstanceAllocationStrategy, PoolingAllocationConfig};

use super::config::ReflexConfig;
use super::error::Error;
use super::manifest::Manifest;
use super::reflex::Reflex;
use super::usage::Usage;
use super::world::{Compiled, World};
use crate::cache::Cache;
use crate::checksummed::{self, Code, Digest};
use crate::engine::{spawn, tick};

/// Stack that a reflex may use, in bytes: the calling thread has two mebibytes, and
/// rules are not deep.
const STACK_BYTES_MAX: usize = 256 * 1024;

/// Memory of an instance that is cleared in place when it is dropped, in bytes: giving
/// pages back and taking them again is most of what a fresh instance costs.
const KEEP_RESIDENT_BYTES: usize = 64 * 1024;

/// Functions that one reflex may call by pointer; the compiler makes a handful.
const TABLE_ELEMENTS_MAX: usize = 512;

/// A reflex with its machine code.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Precompiled {
    /// The component.
    pub component: Vec<u8>,
    /// What [`ReflexEngine::precompile`] made of it.
    pub code: Vec<u8>,
    /// The [`ReflexEngine::compatibility`] of the engine that did.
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
    /// Sets it up.
    ///
    /// # Errors
    /// [`Error::Setup`] when the machine cannot run it.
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
    ///
    /// # Errors
    /// [`Error::Setup`] when the machine cannot run it.
    pub fn without_compiler(config: ReflexConfig, compatibility: &str) -> Result<Self, Error> {
        let setup = |detail: String| Error::Setup { detail };
        let wasmtime = new_wasmtime(&config).map_err(|error| setup(format!("{error:#}")))?;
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

    /// The settings it was made with.
    pub fn config(&self) -> &ReflexConfig {
        &self.config
    }

    /// Machine code of a reflex, for [`load`](Self::load) of this engine and of every
    /// other with the same `memory_bytes_max`, version and architecture. It is run as it
    /// is: keep it where nobody else can write.
    ///
    /// # Errors
    /// [`Error::Manifest`] or [`Error::Component`].
    pub fn precompile(&self, component: &[u8]) -> Result<Vec<u8>, Error> {
        let manifest = Manifest::read(component)?;
        #[cfg(feature = "compile")]
        if self.can_compile {
            let code = match super::shell::module(component) {
                Some(module) => self.wasmtime.precompile_module(module),
                None => self.wasmtime.precompile_component(component),
            };
            let code = code.map_err(|error| broken(&manifest, &error))?;
            let digest = Digest::of(component);
            return Ok(checksummed::seal(&self.compatibility, &digest, &code));
        }
        Err(no_compiler(&manifest))
    }

    /// Loads a reflex: from `code` if [`precompile`](Self::precompile) made it for this
    /// component and this engine, else it is compiled now, which takes some 15 ms.
    ///
    /// # Errors
    /// [`Error::Manifest`], [`Error::Component`], [`Error::Imports`] or
    /// [`Error::World`].
    pub fn load(&self, component: &[u8], code: Option<&[u8]>) -> Result<Reflex, Error> {
        let manifest = Manifest::read(component)?;
        let digest = Digest::of(component);
        let code = code.and_then(|code| checksummed::open(code, &self.compatibility, &digest));
        let compiled = match code {
            Some(code) => self.compiled(code),
            #[cfg(feature = "compile")]
            None if self.can_compile => match super::shell::module(component) {
                Some(module) => wasmtime::Module::new(&self.wasmtime, module).map(Compiled::Own),
                None => wasmtime::component::Component::new(&self.wasmtime, component)
                    .map(Compiled::Foreign),
            },
            None => return Err(no_compiler(&manifest)),
        };
        let compiled = compiled.map_err(|error| broken(&manifest, &error))?;
        self.fit(manifest.into(), &compiled)
    }

    fn compiled(&self, code: Code<'_>) -> wasmtime::Result<Compiled> {
        match code.is_component() {
            true => code.load(&self.wasmtime).map(Compiled::Foreign),
            false => code.load_module(&self.wasmtime).map(Compiled::Own),
        }
    }

    /// Loads a reflex whose machine code is in `cache`; `None` if it is not.
    pub(super) fn load_kept(
        &self,
        cache: &Cache,
        manifest: &Arc<Manifest>,
        digest: &Digest,
    ) -> Option<Result<Reflex, Error>> {
        let compiled = cache.load_as(&self.compatibility, digest, |code| self.compiled(code))?;
        Some(self.fit(Arc::clone(manifest), &compiled))
    }

    /// What its reflexes take of the machine.
    pub(super) fn usage(&self) -> &Arc<Usage> {
        &self.usage
    }

    /// Hex SHA-256 over everything that machine code must agree on to be run by this
    /// engine.
    pub fn compatibility(&self) -> &str {
        &self.compatibility
    }

    fn fit(&self, manifest: Arc<Manifest>, compiled: &Compiled) -> Result<Reflex, Error> {
        if let Some(import) = compiled.import(&self.wasmtime) {
            return Err(Error::Imports {
                reflex: manifest.name.clone(),
                import,
            });
        }
        match World::of(&self.wasmtime, compiled) {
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

fn no_compiler(manifest: &Manifest) -> Error {
    Error::Component {
        reflex: manifest.name.clone(),
        detail: "it has no matching precompiled code, and this engine has no compiler".to_owned(),
    }
}

fn broken(manifest: &Manifest, error: &wasmtime::Error) -> Error {
    Error::Component {
        reflex: manifest.name.clone(),
        detail: format!("{error:#}"),
    }
}

/// Set for many small instances: a mapping costs more than a bounds check, since a process
/// may have few of them (see [`Usage`]). So no guards, and no images of first memories.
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
        .max_memory_size(config.memory_bytes_max)
        // A slot that was used keeps its mappings: it is taken before a new one.
        .max_unused_warm_slots(0)
        .table_elements(TABLE_ELEMENTS_MAX)
        .linear_memory_keep_resident(KEEP_RESIDENT_BYTES)
        // Where the kernel tells which pages were written (Linux 6.7), only these are
        // cleared; else all are, and each slot that was used holds a whole page of wasm.
        .pagemap_scan(Enabled::Auto)
        .table_keep_resident(TABLE_ELEMENTS_MAX * size_of::<usize>());
    let mut settings = Config::new();
    // The target is named, so that the compiler uses only what every processor of the
    // architecture has: code made on the build machine then runs on any other.
    settings.target(&target_lexicon::HOST.to_string())?;
    #[cfg(feature = "compile")]
    crate::compiler::configure(&mut settings);
    settings
        .wasm_component_model(true)
        .concurrency_support(false)
        .epoch_interruption(true)
        .wasm_relaxed_simd(false)
        .max_wasm_stack(STACK_BYTES_MAX)
        .allocation_strategy(InstanceAllocationStrategy::Pooling(pool))
        .memory_init_cow(false)
        .memory_reservation(config.memory_bytes_max as u64)
        .memory_guard_size(0)
        .memory_may_move(false)
        .generate_address_map(false)
        .wasm_backtrace_max_frames(None);
    // The system's list of what can be unwound is searched from its beginning whenever a
    // reflex is unloaded: a millisecond when there are ten thousand. Windows needs it.
    if cfg!(unix) {
        settings.native_unwind_info(false);
    }
    wasmtime::Engine::new(&settings)
}
