//! A decider's built-in component and its replacement. Each call goes to the replacement if that
//! exports the interface, and else to the built-in component.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, RwLock};
use wasmtime::Store;

use super::replacement::{Replaceable, Replacement};
use super::version::{Version, interface};
use super::world::{Interface, World};
use crate::artifact::{Artifact, Origin, prepare};
use crate::checksummed::Digest;
use crate::config::CallLimits;
use crate::engine::Engine;
use crate::error::Error;
use crate::pool::{Pool, PooledInstance, failure};
use crate::store::StoreData;

pub(super) struct Slot<W: World> {
    built_in: Loaded<W>,
    origin: Origin,
    replacement: ArcSwapOption<Loaded<W>>,
    generation: AtomicU64,
    dependents: Mutex<Vec<Weak<dyn Dependent<W>>>>,
    /// Held to switch, and shared to add a dependent, so that no dependent misses a switch.
    switching: RwLock<()>,
}

/// Where the calls of a decider run, apart from those of its dependents.
#[derive(Clone, Copy)]
pub(super) enum Instances {
    Pooled,
    /// Each call gets a new instance with these limits. For a large decider that is rarely called.
    OnePerCall(CallLimits),
}

/// Data that lives in instances of its own: a policy set, or a model.
pub(super) trait Dependent<W: World>: Send + Sync {
    /// Loads the data into `replacement`, and returns the function that switches to the result.
    fn prepare(self: Arc<Self>, replacement: Option<&Arc<Version<W>>>) -> Result<Switch, Error>;
}

pub(super) type Switch = Box<dyn FnOnce()>;

struct Loaded<W: World> {
    version: Arc<Version<W>>,
    runner: Runner<W>,
}

enum Runner<W: World> {
    Pool(Pool<W>),
    NewInstance(CallLimits),
}

impl<W: World> Slot<W> {
    /// Loads the built-in component.
    pub fn load(
        engine: &Engine,
        artifact: &Artifact<'_>,
        instances: Instances,
    ) -> Result<Arc<Self>, Error> {
        let prepared = prepare(engine, artifact)?;
        Ok(Arc::new(Self {
            origin: prepared.origin,
            built_in: Loaded::new(Version::new(engine, prepared, None)?, instances)?,
            replacement: ArcSwapOption::empty(),
            generation: AtomicU64::new(0),
            dependents: Mutex::default(),
            switching: RwLock::default(),
        }))
    }

    /// Returns the origin of the built-in component's machine code.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    pub fn is_replaced(&self) -> bool {
        self.replacement.load().is_some()
    }

    /// Whether a replacement exports the interface.
    pub fn replaces<I: Interface<W>>(&self) -> bool {
        let replacement = self.replacement.load();
        replacement
            .as_ref()
            .is_some_and(|loaded| loaded.version.exports::<I>())
    }

    /// Calls a function of the interface `I`.
    pub fn call<I: Interface<W>, R>(
        &self,
        run: impl FnOnce(&I, &mut Store<StoreData>) -> wasmtime::Result<R>,
    ) -> Result<R, Error> {
        let replacement = self.replacement.load();
        match replacement.as_deref() {
            Some(loaded) if loaded.version.exports::<I>() => loaded.call(run),
            _ => self.built_in.call(run),
        }
    }

    /// Like [`Self::call`], but returns `None` if neither component exports the interface.
    pub fn call_if_exported<I: Interface<W>, R>(
        &self,
        run: impl FnOnce(&I, &mut Store<StoreData>) -> wasmtime::Result<R>,
    ) -> Result<Option<R>, Error> {
        if self.built_in.version.exports::<I>() || self.replaces::<I>() {
            self.call(run).map(Some)
        } else {
            Ok(None)
        }
    }

    /// Like [`Self::call`], but never in a replacement.
    pub fn call_built_in<I: Interface<W>, R>(
        &self,
        run: impl FnOnce(&I, &mut Store<StoreData>) -> wasmtime::Result<R>,
    ) -> Result<R, Error> {
        self.built_in.call(run)
    }

    /// Creates and drops an instance of the built-in component, for benchmarks.
    pub fn instantiate(&self) -> Result<(), Error> {
        let version = &self.built_in.version;
        version.instance(&version.engine.config().small).map(drop)
    }

    /// Creates a dependent from the built-in component and the replacement, and keeps it current.
    pub fn add_dependent<D: Dependent<W> + 'static, E>(
        &self,
        load: impl FnOnce(&Arc<Version<W>>, Option<&Arc<Version<W>>>) -> Result<D, E>,
    ) -> Result<Arc<D>, E> {
        let _no_switch = self.switching.read();
        let replacement = self.replacement.load_full();
        let replacement = replacement.as_ref().map(|loaded| &loaded.version);
        let dependent = Arc::new(load(&self.built_in.version, replacement)?);
        let mut dependents = self.dependents.lock();
        dependents.retain(|other| other.strong_count() > 0);
        dependents.push(Arc::downgrade(&dependent) as _);
        Ok(dependent)
    }

    fn load_replacement(&self, replacement: &Replacement) -> Result<Arc<Loaded<W>>, Error> {
        let prepared = replacement.prepared.clone();
        let version = Version::new(self.engine(), prepared, Some(replacement.clone()))?;
        let instances = match self.built_in.runner {
            Runner::Pool(_) => Instances::Pooled,
            Runner::NewInstance(limits) => {
                // The types of the functions are checked only in an instance.
                version.instance(&limits)?;
                Instances::OnePerCall(limits)
            }
        };
        Loaded::new(version, instances).map(Arc::new)
    }
}

impl<W: World> Replaceable for Slot<W> {
    fn name(&self) -> &'static str {
        W::NAME
    }

    fn engine(&self) -> &Engine {
        &self.built_in.version.engine
    }

    fn replace(&self, replacement: Option<&Replacement>) -> Result<(), Error> {
        let load = |replacement: &Replacement| {
            let loaded = self.load_replacement(replacement);
            loaded.map_err(|error| error.of_replacement(replacement.source()))
        };
        let loaded = replacement.map(load).transpose()?;
        let version = loaded.as_ref().map(|loaded| &loaded.version);
        let _one_at_a_time = self.switching.write();
        let dependents = self.dependents.lock().clone();
        let dependents = dependents.iter().filter_map(Weak::upgrade);
        let switches = dependents.map(|dependent| dependent.prepare(version));
        for switch in switches.collect::<Result<Vec<Switch>, Error>>()? {
            switch();
        }
        self.replacement.store(loaded);
        let digest = replacement.map(Replacement::digest);
        self.engine().set_replaced(W::NAME, digest);
        // INVARIANT: last, so that a call that reads the new generation gets the new component.
        self.generation.fetch_add(1, Ordering::Release);
        Ok(())
    }

    fn replacement(&self) -> Option<Replacement> {
        self.replacement
            .load()
            .as_ref()?
            .version
            .replacement
            .clone()
    }

    fn built_in_digest(&self) -> Digest {
        self.built_in.version.digest
    }

    fn replacement_digest(&self) -> Option<Digest> {
        Some(self.replacement.load().as_ref()?.version.digest)
    }

    fn recent_failure(&self) -> Option<Error> {
        self.replacement.load().as_ref()?.version.recent_failure()
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    fn interfaces(&self) -> Vec<(String, bool)> {
        let replacement = self.replacement.load();
        let replaced = replacement
            .as_ref()
            .map(|loaded| &loaded.version.interfaces);
        let describe = |name: &&str| {
            let is_replaced = replaced.is_some_and(|replaced| replaced.contains(name));
            (name.replace('_', "-"), is_replaced)
        };
        W::INTERFACES.iter().map(describe).collect()
    }
}

impl<W: World> Loaded<W> {
    fn new(version: Arc<Version<W>>, instances: Instances) -> Result<Self, Error> {
        let runner = match instances {
            Instances::Pooled => Runner::Pool(version.pool()?),
            Instances::OnePerCall(limits) => Runner::NewInstance(limits),
        };
        Ok(Self { version, runner })
    }

    fn call<I: Interface<W>, R>(
        &self,
        run: impl FnOnce(&I, &mut Store<StoreData>) -> wasmtime::Result<R>,
    ) -> Result<R, Error> {
        let version = &self.version;
        let result = match &self.runner {
            Runner::Pool(pool) => pool.call(|store, world| run(interface(world)?, store)),
            Runner::NewInstance(limits) => PooledInstance::load(&version.engine, limits, |store| {
                let world = version.instantiate(store)?;
                run(interface(&world)?, store)
            })
            .map(PooledInstance::into_guest)
            .map_err(|error| failure(&version.decider, limits, &error)),
        };
        result.map_err(|error| version.blame(error))
    }
}
