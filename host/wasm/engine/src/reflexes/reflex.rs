//! A loaded reflex and its instance pool.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wasmtime::Store;

use super::engine::ReflexEngine;
use super::error::Error;
use super::instance::Instance;
use super::manifest::Manifest;
use super::usage::LoadedGuard;
use super::world::{Guest, World};
use super::{Cause, Entry, Fault, Reaction, ReflexConfig, Stimulus, call};
use crate::memory_limiter::CallFailure;
use crate::store::StoreData;

/// A reflex that is loaded. Cheap to clone, and safe to call from any thread.
#[derive(Clone)]
pub struct Reflex(Arc<Loaded>);

struct Loaded {
    manifest: Arc<Manifest>,
    world: World,
    engine: ReflexEngine,
    idle: Mutex<IdleInstances>,
    _usage: LoadedGuard,
}

/// Idle instances. There are as many as the peak number of concurrent calls, usually one. The
/// first is stored inline: with 10,000 reflexes, each pointer indirection is a CPU cache miss.
#[derive(Default)]
struct IdleInstances {
    first: Option<Instance>,
    more: Vec<Instance>,
}

impl IdleInstances {
    fn take(&mut self) -> Option<Instance> {
        self.first.take().or_else(|| self.more.pop())
    }

    fn put(&mut self, instance: Instance) {
        match &mut self.first {
            Some(_) => self.more.push(instance),
            first => *first = Some(instance),
        }
    }
}

impl Reflex {
    pub(super) fn new(
        manifest: Arc<Manifest>,
        world: World,
        engine: ReflexEngine,
        code_bytes: usize,
    ) -> Self {
        let usage = LoadedGuard::new(engine.usage(), code_bytes);
        Self(Arc::new(Loaded {
            manifest,
            world,
            engine,
            idle: Mutex::default(),
            _usage: usage,
        }))
    }

    /// Returns the reflex's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.0.manifest
    }

    /// Runs the reflex on `stimulus` and its stored `memory`. Takes microseconds on a short text and
    /// never blocks, so async code may call it.
    pub fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        let content_bytes = match &stimulus.cause {
            Cause::Request(request) => request.text.len(),
            _ => 0,
        };
        self.run(content_bytes, |guest, store, result_bytes_max| {
            guest.react(store, stimulus, memory, result_bytes_max)
        })
    }

    /// Like [`Self::react`], for a reflex whose manifest has `calls`.
    pub fn inspect(
        &self,
        call: &call::Call,
        memory: &[Entry],
    ) -> Result<Result<call::Reaction, Fault>, Error> {
        self.run(call.content_bytes(), |guest, store, _| {
            guest.inspect(store, call, memory)
        })
    }

    /// Calls `run` in an idle or a new instance. An error discards the instance.
    fn run<T>(
        &self,
        content_bytes: usize,
        run: impl FnOnce(&mut Guest, &mut Store<StoreData>, usize) -> wasmtime::Result<T>,
    ) -> Result<T, Error> {
        let idle = self.idle().take();
        let mut instance = match idle {
            Some(instance) => instance,
            None => self.instance()?,
        };
        let limits = self.0.engine.config().for_content(content_bytes);
        let result = instance
            .run(&limits, run)
            .map_err(|error| self.to_error(CallFailure::of(&error), &limits))?;
        // Discard an instance that grew, because linear memory never shrinks.
        if !instance.has_grown() {
            self.idle().put(instance);
        }
        Ok(result)
    }

    /// Drops the idle instances. The next call creates a new one.
    pub fn drop_idle_instances(&self) {
        let idle = std::mem::take(&mut *self.idle());
        drop(idle);
    }

    /// Whether this is the only handle, so no call is running or can start.
    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    fn idle(&self) -> MutexGuard<'_, IdleInstances> {
        self.0.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn instance(&self) -> Result<Instance, Error> {
        Instance::new(&self.0.world, &self.0.engine).map_err(|error| {
            match CallFailure::of(&error) {
                CallFailure::Trapped(detail) => Error::Room {
                    reflex: self.name(),
                    detail,
                },
                failure => self.to_error(failure, self.0.engine.config()),
            }
        })
    }

    fn to_error(&self, failure: CallFailure, config: &ReflexConfig) -> Error {
        let reflex = self.name();
        match failure {
            CallFailure::Memory => Error::Memory {
                reflex,
                memory_bytes_max: config.memory_bytes_max,
            },
            CallFailure::Deadline => Error::Deadline {
                reflex,
                deadline_ms: u64::try_from(config.deadline.as_millis()).unwrap_or(u64::MAX),
            },
            CallFailure::Trapped(detail) => Error::Trapped { reflex, detail },
        }
    }

    fn name(&self) -> String {
        self.0.manifest.name.clone()
    }
}
