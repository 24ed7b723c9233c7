//! A loaded reflex and its instance pool.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::engine::ReflexEngine;
use super::error::Error;
use super::instance::Instance;
use super::manifest::Manifest;
use super::usage::LoadedShare;
use super::world::World;
use super::{Entry, Fault, Reaction, Stimulus};
use crate::memory_limiter::CallFailure;

/// A reflex that is loaded. Cheap to clone, and safe to call from any thread.
#[derive(Clone)]
pub struct Reflex(Arc<Loaded>);

struct Loaded {
    manifest: Arc<Manifest>,
    world: World,
    engine: ReflexEngine,
    warm: Mutex<Warm>,
    _share: LoadedShare,
}

/// Instances that did well and wait for the next call: as many as there were calls at once,
/// and so mostly one. That one lies in place: with ten thousand reflexes each step further is
/// a wait for memory.
#[derive(Default)]
struct Warm {
    first: Option<Instance>,
    more: Vec<Instance>,
}

impl Warm {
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
        let share = LoadedShare::new(engine.usage(), code_bytes);
        Self(Arc::new(Loaded {
            manifest,
            world,
            engine,
            warm: Mutex::default(),
            _share: share,
        }))
    }

    /// What it says of itself.
    pub fn manifest(&self) -> &Manifest {
        &self.0.manifest
    }

    /// Lets it react to `stimulus`, with what it remembers: in a warm instance, or a new
    /// one. It takes microseconds and never blocks, so async code may call it.
    ///
    /// # Errors
    /// [`Error::Room`], [`Error::Deadline`], [`Error::Memory`] or [`Error::Trapped`].
    /// That instance is gone then, and the next call has another.
    pub fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        let warm = self.warm().take();
        let mut instance = match warm {
            Some(instance) => instance,
            None => self.instance()?,
        };
        let answer = instance
            .react(stimulus, memory)
            .map_err(|error| self.fallen(&error))?;
        // One that grew for a large stimulus would hold that memory for ever.
        if !instance.has_grown() {
            self.warm().put(instance);
        }
        Ok(answer)
    }

    /// Drops the instances that wait for a call; the next one makes another.
    pub fn cool(&self) {
        let idle = std::mem::take(&mut *self.warm());
        drop(idle);
    }

    /// Whether nobody else has it: no call is under way, and none can begin.
    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    fn warm(&self) -> MutexGuard<'_, Warm> {
        self.0.warm.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn instance(&self) -> Result<Instance, Error> {
        Instance::make(&self.0.world, &self.0.engine).map_err(|error| {
            match CallFailure::of(&error) {
                CallFailure::Trapped(detail) => Error::Room {
                    reflex: self.name(),
                    detail,
                },
                fall => self.told(fall),
            }
        })
    }

    fn fallen(&self, error: &wasmtime::Error) -> Error {
        self.told(CallFailure::of(error))
    }

    fn told(&self, fall: CallFailure) -> Error {
        let (reflex, config) = (self.name(), self.0.engine.config());
        match fall {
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
