//! LRU cache of deployed reflexes. Components and their compiled code are stored on disk by
//! digest and loaded on first use. A reflex that is in use is never evicted.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak};

use super::config::ComponentCacheConfig;
use super::engine::{Precompiled, ReflexEngine};
use super::error::Error;
use super::manifest::Manifest;
use super::reflex::Reflex;
use super::usage::{
    CacheUsage, ExhaustedResource, MAPS_PER_INSTANCE, MAPS_PER_LOADED, maps_allowed,
};
use super::{Entry, Fault, Reaction, Stimulus};
use crate::cache::{self, Cache};
use crate::checksummed::Digest;

/// Memory mappings reserved for the rest of the process: threads, Spin applications, libraries.
const MAPS_RESERVED: usize = 12_000;

/// Linux's default `vm.max_map_count`, assumed if the setting cannot be read.
const MAPS_ALLOWED_DEFAULT: usize = 65_530;

/// One eviction removes 1/16 of the loaded reflexes, so that the LRU scan is rare.
const EVICTION_DIVISOR: usize = 16;

/// Deployed reflexes. Cheap to clone.
#[derive(Clone)]
pub struct ComponentCache(Arc<Inner>);

struct Inner {
    engine: ReflexEngine,
    folder: PathBuf,
    cache: Cache,
    memory_bytes_max: usize,
    maps_max: usize,
    known: Mutex<HashMap<Digest, Weak<Slot>>>,
    loaded: Mutex<Loaded>,
    /// Logical clock for `Slot::last_used`: the number of loads so far. Eviction happens only on a
    /// load, so the order of uses between two loads does not matter.
    clock: AtomicU64,
}

#[derive(Default)]
struct Loaded {
    slots: Vec<Weak<Slot>>,
    evicted: u64,
    short: Option<ExhaustedResource>,
}

/// One deployed reflex.
struct Slot {
    digest: Digest,
    manifest: Arc<Manifest>,
    last_used: AtomicU64,
    /// INVARIANT: a thread that holds `Inner::loaded` never blocks on this lock.
    reflex: Mutex<Option<Reflex>>,
}

/// Handle of a deployed reflex, which is loaded on demand. Cheap to clone.
#[derive(Clone)]
pub struct Deployed {
    slot: Arc<Slot>,
    shared: Arc<Inner>,
}

impl ComponentCache {
    /// Opens the cache folder, creating it with mode 0700 if needed. Loads nothing.
    pub fn open(engine: &ReflexEngine, config: &ComponentCacheConfig) -> Result<Self, Error> {
        let folder = config.folder.clone();
        let cache = Cache::open(&folder).map_err(|error| file_error(&folder, &error))?;
        let allowed = maps_allowed().unwrap_or(MAPS_ALLOWED_DEFAULT);
        let maps_max = config.maps_max;
        Ok(Self(Arc::new(Inner {
            engine: engine.clone(),
            folder,
            cache,
            memory_bytes_max: config.memory_bytes_max,
            maps_max: maps_max.unwrap_or_else(|| allowed.saturating_sub(MAPS_RESERVED)),
            known: Mutex::default(),
            loaded: Mutex::default(),
            clock: AtomicU64::new(0),
        })))
    }

    /// Stores a reflex on disk and loads it, so that a broken reflex fails now. `code` is the
    /// output of [`ReflexEngine::precompile`]; without it the component is compiled here. If the
    /// reflex is already deployed, returns the existing handle.
    pub fn deploy(&self, component: &[u8], code: Option<&[u8]>) -> Result<Deployed, Error> {
        let shared = &self.0;
        let digest = Digest::of(component);
        if let Some(deployed) = self.known(&digest) {
            return Ok(deployed);
        }
        let manifest = Arc::new(Manifest::read(component)?);
        let compatibility = shared.engine.compatibility();
        let usable =
            |code: &&[u8]| crate::checksummed::open(code, compatibility, &digest).is_some();
        let compiled;
        let code = match code.filter(usable) {
            Some(code) => code,
            None => {
                compiled = shared.engine.precompile(component)?;
                &compiled
            }
        };
        shared.evict_if_full();
        let reflex = shared.engine.load(component, Some(code))?;
        shared.cache.store(compatibility, &digest, code);
        let path = shared.component(&digest);
        cache::write(&shared.folder, &path, component)
            .map_err(|error| file_error(&path, &error))?;
        Ok(self.insert(digest, manifest, Some(reflex)))
    }

    /// Finds a reflex that this or an earlier process deployed, without loading it. Fails if its
    /// file is unreadable or does not match the digest.
    pub fn find(&self, digest: &Digest) -> Result<Option<Deployed>, Error> {
        if let Some(deployed) = self.known(digest) {
            return Ok(Some(deployed));
        }
        let path = self.0.component(digest);
        if !path.exists() {
            return Ok(None);
        }
        let component = self.0.read(digest)?;
        let manifest = Arc::new(Manifest::read(&component)?);
        Ok(Some(self.insert(*digest, manifest, None)))
    }

    /// Deletes a reflex's files. Existing handles work until the reflex is evicted.
    pub fn remove(&self, digest: &Digest) -> Result<(), Error> {
        lock(&self.0.known).remove(digest);
        let shared = &self.0;
        shared.cache.forget(shared.engine.compatibility(), digest);
        let path = shared.component(digest);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error(&path, &error)),
            _ => Ok(()),
        }
    }

    /// [Removes](Self::remove) every reflex for which `keep` returns false.
    pub fn retain(&self, keep: impl Fn(&Digest) -> bool) -> Result<(), Error> {
        let folder = &self.0.folder;
        for entry in fs::read_dir(folder)
            .map_err(|error| file_error(folder, &error))?
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            let digest = name
                .strip_suffix(".wasm")
                .and_then(|name| name.parse().ok());
            if let Some(digest) = digest.filter(|digest| !keep(digest)) {
                self.remove(&digest)?;
            }
        }
        Ok(())
    }

    /// Returns the cache's usage and limits.
    pub fn figures(&self) -> CacheUsage {
        let usage = self.0.engine.usage();
        let mut known = lock(&self.0.known);
        known.retain(|_, slot| slot.strong_count() > 0);
        let deployed = known.len();
        drop(known);
        let mut loaded = lock(&self.0.loaded);
        loaded.slots.retain(|slot| slot.strong_count() > 0);
        let Loaded { evicted, short, .. } = *loaded;
        CacheUsage {
            deployed,
            loaded: usage.loaded(),
            instances: usage.instances(),
            memory_bytes: usage.memory_bytes(),
            memory_bytes_max: self.0.memory_bytes_max,
            maps: usage.maps(),
            maps_max: self.0.maps_max,
            evicted,
            short,
        }
    }

    fn known(&self, digest: &Digest) -> Option<Deployed> {
        let slot = lock(&self.0.known).get(digest).and_then(Weak::upgrade)?;
        Some(self.deployed(slot))
    }

    fn deployed(&self, slot: Arc<Slot>) -> Deployed {
        Deployed {
            slot,
            shared: Arc::clone(&self.0),
        }
    }

    fn insert(&self, digest: Digest, manifest: Arc<Manifest>, reflex: Option<Reflex>) -> Deployed {
        let is_loaded = reflex.is_some();
        let slot = Arc::new(Slot {
            digest,
            manifest,
            last_used: AtomicU64::new(self.0.clock.load(Relaxed)),
            reflex: Mutex::new(reflex),
        });
        lock(&self.0.known).insert(digest, Arc::downgrade(&slot));
        if is_loaded {
            self.0.record_load(&slot);
        }
        self.deployed(slot)
    }
}

impl Deployed {
    /// Returns the reflex's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.slot.manifest
    }

    /// Returns the component's digest, the key for [`ComponentCache::find`].
    pub fn digest(&self) -> &Digest {
        &self.slot.digest
    }

    /// Compiles the reflex for an engine without a compiler. Takes about 15 ms. Fails if the file
    /// on disk is missing or modified.
    pub fn precompiled(&self) -> Result<Precompiled, Error> {
        let component = self.shared.read(self.digest())?;
        let engine = &self.shared.engine;
        Ok(Precompiled {
            code: engine.precompile(&component)?,
            compatibility: engine.compatibility().to_owned(),
            component,
        })
    }

    /// Calls [`Reflex::react`], after loading the reflex if needed, which takes under 1 ms.
    pub fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        self.reflex()?.react(stimulus, memory)
    }

    /// Like [`Self::react`], for a reflex whose manifest has `calls`.
    pub fn inspect(
        &self,
        call: &super::call::Call,
        memory: &[Entry],
    ) -> Result<Result<super::call::Reaction, Fault>, Error> {
        self.reflex()?.inspect(call, memory)
    }

    /// Returns the reflex, loading it if needed. It is not evicted while the result is held.
    /// Fails if the file on disk is missing or modified.
    pub fn reflex(&self) -> Result<Reflex, Error> {
        let now = self.shared.clock.load(Relaxed);
        // Skip a redundant store, which would invalidate a cache line that other threads read.
        if self.slot.last_used.load(Relaxed) != now {
            self.slot.last_used.store(now, Relaxed);
        }
        let mut reflex = lock(&self.slot.reflex);
        if let Some(reflex) = &*reflex {
            return Ok(reflex.clone());
        }
        self.shared.evict_if_full();
        let loaded = self.shared.load(&self.slot)?;
        *reflex = Some(loaded.clone());
        self.shared.record_load(&self.slot);
        Ok(loaded)
    }
}

impl Inner {
    fn component(&self, digest: &Digest) -> PathBuf {
        self.folder.join(format!("{digest}.wasm"))
    }

    /// Reads a component from disk and verifies its digest.
    fn read(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        let path = self.component(digest);
        let component = fs::read(&path).map_err(|error| file_error(&path, &error))?;
        if Digest::of(&component) == *digest {
            return Ok(component);
        }
        Err(Error::File {
            path: path.display().to_string(),
            detail: "does not match the digest of the deployed reflex; deploy it again".to_owned(),
        })
    }

    fn load(&self, slot: &Slot) -> Result<Reflex, Error> {
        let cached = self
            .engine
            .load_cached(&self.cache, &slot.manifest, &slot.digest);
        if let Some(cached) = cached {
            return cached;
        }
        // No machine code is cached for this engine, so compile the component.
        let component = self.read(&slot.digest)?;
        let code = self.engine.precompile(&component)?;
        let compatibility = self.engine.compatibility();
        self.cache.store(compatibility, &slot.digest, &code);
        self.engine.load(&component, Some(&code))
    }

    /// Adds a newly loaded reflex to the LRU list.
    fn record_load(&self, slot: &Arc<Slot>) {
        let now = self.clock.fetch_add(1, Relaxed) + 1;
        slot.last_used.store(now, Relaxed);
        lock(&self.loaded).slots.push(Arc::downgrade(slot));
    }

    /// Returns the resource that is too low for one more reflex and its instance, if any.
    fn exhausted_resource(&self) -> Option<ExhaustedResource> {
        let usage = self.engine.usage();
        if usage.maps() + MAPS_PER_LOADED + MAPS_PER_INSTANCE > self.maps_max {
            return Some(ExhaustedResource::Maps);
        }
        (usage.memory_bytes() >= self.memory_bytes_max).then_some(ExhaustedResource::Memory)
    }

    /// Evicts the least recently used reflexes if there is no room for another.
    fn evict_if_full(&self) {
        let Some(short) = self.exhausted_resource() else {
            return;
        };
        let mut loaded = lock(&self.loaded);
        // Another thread may have evicted while this one waited for the lock.
        if self.exhausted_resource().is_none() {
            return;
        }
        if loaded.short != Some(short) {
            self.log_eviction(short);
        }
        loaded.short = Some(short);
        let mut slots: Vec<Arc<Slot>> = loaded.slots.iter().filter_map(Weak::upgrade).collect();
        slots.sort_by_cached_key(|slot| slot.last_used.load(Relaxed));
        let mut to_evict = slots.len().div_ceil(EVICTION_DIVISOR);
        slots.retain(|slot| {
            if to_evict == 0 {
                return true;
            }
            let unloaded = slot.try_unload();
            to_evict -= usize::from(unloaded);
            loaded.evicted += u64::from(unloaded);
            !unloaded
        });
        loaded.slots = slots.iter().map(Arc::downgrade).collect();
    }

    fn log_eviction(&self, short: ExhaustedResource) {
        let usage = self.engine.usage();
        match short {
            ExhaustedResource::Maps => tracing::warn!(
                loaded = usage.loaded(),
                maps_max = self.maps_max,
                "out of memory mappings; evicting the least recently used reflexes; raise \
                 `vm.max_map_count` to keep more loaded"
            ),
            ExhaustedResource::Memory => tracing::info!(
                loaded = usage.loaded(),
                memory_bytes_max = self.memory_bytes_max,
                "reflex memory limit reached; evicting the least recently used reflexes"
            ),
        }
    }
}

impl Slot {
    /// Drops the code and instances unless the reflex is in use. Returns whether it is unloaded.
    fn try_unload(&self) -> bool {
        let mut reflex = match self.reflex.try_lock() {
            Ok(reflex) => reflex,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // Another thread is about to call it.
            Err(TryLockError::WouldBlock) => return false,
        };
        // INVARIANT: a reflex is cloned only under this lock or from an existing clone.
        reflex.take_if(|reflex| reflex.is_idle());
        reflex.is_none()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn file_error(path: &Path, error: &io::Error) -> Error {
    Error::File {
        path: path.display().to_string(),
        detail: error.to_string(),
    }
}
