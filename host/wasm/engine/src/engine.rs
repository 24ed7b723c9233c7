//! The wasmtime engine for deciders, with its epoch ticker thread and the loader thread
//! that replaces discarded instances.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use wasmtime::{Config, EngineWeak};

use crate::checksummed::Digest;
#[cfg(feature = "compile")]
pub use crate::compiler::fingerprint;
use crate::config::{EngineConfig, TICK};
use crate::error::Error;

/// Stack limit of a decider: twice wasmtime's default, because policies nest deeply, and half
/// of a host thread's stack.
const STACK_BYTES_MAX: usize = 1024 * 1024;

/// Address space reserved per instance: the full 32-bit range. It costs no memory and removes
/// bounds checks, so 100 policies evaluate in 595 µs instead of 835, with a quarter less
/// machine code. `MemoryLimiter` limits the actual use.
const ADDRESS_BYTES: u64 = 4 << 30;

/// Work for the loader thread.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// The engine that runs the deciders. Cheap to clone. Its threads exit when the last clone
/// and the last decider are dropped.
#[derive(Clone)]
pub struct Engine {
    wasmtime: wasmtime::Engine,
    config: EngineConfig,
    loader: Sender<Job>,
    instances_needed: Arc<Mutex<BTreeMap<String, Arc<AtomicUsize>>>>,
    replaced: Arc<ArcSwapOption<BTreeMap<String, String>>>,
    #[cfg(feature = "compile")]
    compatibility: Arc<str>,
}

impl Engine {
    /// Creates the engine and starts its threads.
    pub fn new(config: EngineConfig) -> Result<Self, Error> {
        let wasmtime = new_wasmtime().map_err(setup_error)?;
        let (loader, jobs) = channel();
        spawn("kgents-tick", {
            let engine = wasmtime.weak();
            move || tick(&engine)
        })?;
        spawn("kgents-loader", move || run_loader(&jobs))?;
        Ok(Self {
            #[cfg(feature = "compile")]
            compatibility: fingerprint(&wasmtime).into(),
            wasmtime,
            config,
            loader,
            instances_needed: Arc::default(),
            replaced: Arc::default(),
        })
    }

    /// Returns the pool sizes and call limits.
    pub fn config(&self) -> &EngineConfig {
        &self.config
    }

    /// Returns the hex SHA-256 of everything that compiled code must match: wasmtime's version,
    /// target and settings.
    #[cfg(feature = "compile")]
    pub fn compatibility(&self) -> &str {
        &self.compatibility
    }

    /// Returns the `sha256:HEX` of each active replacement by its decider's name; `None` if all
    /// deciders are the built-in ones.
    pub fn replaced(&self) -> Option<Arc<BTreeMap<String, String>>> {
        self.replaced.load_full()
    }

    pub(crate) fn set_replaced(&self, decider: &str, digest: Option<Digest>) {
        self.replaced.rcu(|before| {
            let mut all = before.as_deref().cloned().unwrap_or_default();
            all.remove(decider);
            all.extend(digest.map(|digest| (decider.to_owned(), format!("sha256:{digest}"))));
            (!all.is_empty()).then(|| Arc::new(all))
        });
    }

    pub(crate) fn wasmtime(&self) -> &wasmtime::Engine {
        &self.wasmtime
    }

    /// Returns the most instances that a pool of this decider has grown to.
    pub(crate) fn instances_needed(&self, decider: &str) -> Arc<AtomicUsize> {
        let mut all = self.instances_needed.lock();
        Arc::clone(all.entry(decider.to_owned()).or_default())
    }

    pub(crate) fn loader(&self) -> Sender<Job> {
        self.loader.clone()
    }
}

/// Builds the wasmtime engine. Precompiling and running use the same configuration.
fn new_wasmtime() -> wasmtime::Result<wasmtime::Engine> {
    let mut config = Config::new();
    // An explicit target disables CPU feature detection, so precompiled code is portable.
    config.target(&target_lexicon::HOST.to_string())?;
    #[cfg(feature = "compile")]
    crate::compiler::configure(&mut config);
    #[cfg(all(feature = "compile", target_arch = "x86_64"))]
    crate::compiler::enable_x86_64_v2(&mut config);
    crate::in_place::configure(&mut config);
    config
        .wasm_component_model(true)
        .epoch_interruption(true)
        .wasm_relaxed_simd(false)
        .max_wasm_stack(STACK_BYTES_MAX)
        .memory_reservation(ADDRESS_BYTES)
        .memory_may_move(false)
        .generate_address_map(false)
        .wasm_backtrace_max_frames(None);
    wasmtime::Engine::new(&config)
}

fn setup_error(error: impl std::fmt::Display) -> Error {
    Error::Setup {
        detail: format!("{error:#}"),
    }
}

pub(crate) fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), Error> {
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(body)
        .map(drop)
        .map_err(setup_error)
}

/// Increments the epoch, the unit of deadlines, until the engine is dropped.
pub(crate) fn tick(engine: &EngineWeak) {
    while let Some(engine) = engine.upgrade() {
        engine.increment_epoch();
        drop(engine);
        thread::sleep(TICK);
    }
}

/// Runs the jobs that replace discarded instances, until all senders are dropped.
fn run_loader(jobs: &Receiver<Job>) {
    for job in jobs {
        job();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "compile")]
    #[test]
    fn two_engines_have_the_same_fingerprint() {
        let first = Engine::new(EngineConfig::default()).unwrap();
        let second = Engine::new(EngineConfig::default()).unwrap();
        assert_eq!(first.compatibility(), second.compatibility());
        assert_eq!(first.compatibility().len(), 64);
    }

    #[test]
    fn the_tick_does_not_keep_the_engine_alive() {
        let engine = Engine::new(EngineConfig::default()).unwrap();
        let weak = engine.wasmtime().weak();
        drop(engine);
        // The ticker holds a strong reference only while it increments the epoch.
        let started = std::time::Instant::now();
        while weak.upgrade().is_some() {
            assert!(
                started.elapsed().as_secs() < 60,
                "watchdog: the engine is still alive"
            );
            thread::yield_now();
        }
    }
}
