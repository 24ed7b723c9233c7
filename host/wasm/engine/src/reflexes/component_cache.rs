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
use super::usage::{ExhaustedResource, Figures, MAPS_PER_INSTANCE, MAPS_PER_LOADED, maps_allowed};
use super::{Entry, Fault, Reaction, Stimulus};
use crate::cache::{self, Cache};
use crate::checksummed::Digest;

/// Mappings that are left to the rest of the process: threads, applications and their
/// instances, libraries.
const MAPS_LEFT: usize = 12_000;

/// What may be taken where the system does not say: Linux' default.
const MAPS_ALLOWED: usize = 65_530;

/// Part of those loaded that make room at once, so that looking for them is done rarely.
const EVICTED_PART: usize = 16;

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
    /// Reflexes loaded since the start: the time that `Slot::used` is told in. Between
    /// two of them nobody has to make room, so it does not matter who was used when.
    time: AtomicU64,
}

#[derive(Default)]
struct Loaded {
    places: Vec<Weak<Slot>>,
    evicted: u64,
    short: Option<ExhaustedResource>,
}

/// One deployed reflex.
struct Slot {
    digest: Digest,
    manifest: Arc<Manifest>,
    used: AtomicU64,
    /// INVARIANT: never waited for by who holds `Inner::loaded`.
    reflex: Mutex<Option<Reflex>>,
}

/// A deployed reflex, loaded or not. Cheap to clone; it can be called as long as somebody
/// has it.
#[derive(Clone)]
pub struct Deployed {
    place: Arc<Slot>,
    shelf: Arc<Inner>,
}

impl ComponentCache {
    /// Opens the folder; nothing is loaded yet.
    ///
    /// # Errors
    /// [`Error::File`] when it cannot be made or closed to others.
    pub fn open(engine: &ReflexEngine, config: &ComponentCacheConfig) -> Result<Self, Error> {
        let folder = config.folder.clone();
        let cache = Cache::open(&folder).map_err(|error| at(&folder, &error))?;
        let allowed = maps_allowed().unwrap_or(MAPS_ALLOWED);
        let maps_max = config.maps_max;
        Ok(Self(Arc::new(Inner {
            engine: engine.clone(),
            folder,
            cache,
            memory_bytes_max: config.memory_bytes_max,
            maps_max: maps_max.unwrap_or_else(|| allowed.saturating_sub(MAPS_LEFT)),
            known: Mutex::default(),
            loaded: Mutex::default(),
            time: AtomicU64::new(0),
        })))
    }

    /// Deploys a reflex: it is written down and loaded, so that one that cannot run is told
    /// now. `code` is what [`ReflexEngine::precompile`] made of it; without it that is done
    /// here. What is deployed already is only found again.
    ///
    /// # Errors
    /// As [`ReflexEngine::load`], and [`Error::File`].
    pub fn deploy(&self, component: &[u8], code: Option<&[u8]>) -> Result<Deployed, Error> {
        let shelf = &self.0;
        let digest = Digest::of(component);
        if let Some(deployed) = self.known(&digest) {
            return Ok(deployed);
        }
        let manifest = Arc::new(Manifest::read(component)?);
        let compatibility = shelf.engine.compatibility();
        let usable =
            |code: &&[u8]| crate::checksummed::open(code, compatibility, &digest).is_some();
        let made;
        let code = match code.filter(usable) {
            Some(code) => code,
            None => {
                made = shelf.engine.precompile(component)?;
                &made
            }
        };
        shelf.make_room();
        let reflex = shelf.engine.load(component, Some(code))?;
        shelf.cache.store(compatibility, &digest, code);
        let path = shelf.component(&digest);
        cache::write(&shelf.folder, &path, component).map_err(|error| at(&path, &error))?;
        Ok(self.place(digest, manifest, Some(reflex)))
    }

    /// A reflex that was deployed before, perhaps by an earlier process; `None` if there is
    /// none of this digest. It is not loaded yet.
    ///
    /// # Errors
    /// [`Error::File`] when it cannot be read, or is not what was deployed.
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
        Ok(Some(self.place(*digest, manifest, None)))
    }

    /// Deletes what was deployed. Who still has it can call it until it makes room for
    /// others.
    ///
    /// # Errors
    /// [`Error::File`].
    pub fn remove(&self, digest: &Digest) -> Result<(), Error> {
        lock(&self.0.known).remove(digest);
        let shelf = &self.0;
        shelf.cache.forget(shelf.engine.compatibility(), digest);
        let path = shelf.component(digest);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(&path, &error)),
            _ => Ok(()),
        }
    }

    /// Deletes everything but what `stays`; as [`remove`](Self::remove).
    ///
    /// # Errors
    /// [`Error::File`].
    pub fn retain(&self, stays: impl Fn(&Digest) -> bool) -> Result<(), Error> {
        let folder = &self.0.folder;
        for entry in fs::read_dir(folder)
            .map_err(|error| at(folder, &error))?
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            let digest = name
                .strip_suffix(".wasm")
                .and_then(|name| name.parse().ok());
            if let Some(digest) = digest.filter(|digest| !stays(digest)) {
                self.remove(&digest)?;
            }
        }
        Ok(())
    }

    /// How full it is.
    pub fn figures(&self) -> Figures {
        let usage = self.0.engine.usage();
        let mut known = lock(&self.0.known);
        known.retain(|_, place| place.strong_count() > 0);
        let deployed = known.len();
        drop(known);
        let mut loaded = lock(&self.0.loaded);
        loaded.places.retain(|place| place.strong_count() > 0);
        let Loaded { evicted, short, .. } = *loaded;
        Figures {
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
        let place = lock(&self.0.known).get(digest).and_then(Weak::upgrade)?;
        Some(self.deployed(place))
    }

    fn deployed(&self, place: Arc<Slot>) -> Deployed {
        Deployed {
            place,
            shelf: Arc::clone(&self.0),
        }
    }

    fn place(&self, digest: Digest, manifest: Arc<Manifest>, reflex: Option<Reflex>) -> Deployed {
        let is_loaded = reflex.is_some();
        let place = Arc::new(Slot {
            digest,
            manifest,
            used: AtomicU64::new(self.0.time.load(Relaxed)),
            reflex: Mutex::new(reflex),
        });
        lock(&self.0.known).insert(digest, Arc::downgrade(&place));
        if is_loaded {
            self.0.note(&place);
        }
        self.deployed(place)
    }
}

impl Deployed {
    /// What it says of itself.
    pub fn manifest(&self) -> &Manifest {
        &self.place.manifest
    }

    /// Digest of its component, to [find](Shelf::find) it again.
    pub fn digest(&self) -> &Digest {
        &self.place.digest
    }

    /// The reflex for an engine without a compiler. Takes some 15 ms.
    ///
    /// # Errors
    /// [`Error::File`] when it is not on disk as it was deployed.
    pub fn precompiled(&self) -> Result<Precompiled, Error> {
        let (component, engine) = (self.shelf.read(self.digest())?, &self.shelf.engine);
        Ok(Precompiled {
            code: engine.precompile(&component)?,
            compatibility: engine.compatibility().to_owned(),
            component,
        })
    }

    /// Lets it react, as [`Reflex::react`]; if it is not loaded, that takes less than a
    /// millisecond more.
    ///
    /// # Errors
    /// As [`Reflex::react`] and [`reflex`](Self::reflex).
    pub fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        self.reflex()?.react(stimulus, memory)
    }

    /// The reflex, loaded. While somebody has it, it makes no room for others.
    ///
    /// # Errors
    /// [`Error::File`] when it is not on disk as it was deployed.
    pub fn reflex(&self) -> Result<Reflex, Error> {
        let now = self.shelf.time.load(Relaxed);
        // Written only when it changed: others read what lies beside it.
        if self.place.used.load(Relaxed) != now {
            self.place.used.store(now, Relaxed);
        }
        let mut reflex = lock(&self.place.reflex);
        if let Some(reflex) = &*reflex {
            return Ok(reflex.clone());
        }
        self.shelf.make_room();
        let loaded = self.shelf.load(&self.place)?;
        *reflex = Some(loaded.clone());
        self.shelf.note(&self.place);
        Ok(loaded)
    }
}

impl Inner {
    fn component(&self, digest: &Digest) -> PathBuf {
        self.folder.join(format!("{digest}.wasm"))
    }

    /// A component, if it is what was deployed.
    fn read(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        let path = self.component(digest);
        let component = fs::read(&path).map_err(|error| at(&path, &error))?;
        if Digest::of(&component) == *digest {
            return Ok(component);
        }
        Err(Error::File {
            path: path.display().to_string(),
            detail: "does not match the digest of the deployed reflex; deploy it again".to_owned(),
        })
    }

    fn load(&self, place: &Slot) -> Result<Reflex, Error> {
        let kept = self
            .engine
            .load_kept(&self.cache, &place.manifest, &place.digest);
        if let Some(kept) = kept {
            return kept;
        }
        // No machine code, or none for this engine: it is made from the component.
        let component = self.read(&place.digest)?;
        let code = self.engine.precompile(&component)?;
        let compatibility = self.engine.compatibility();
        self.cache.store(compatibility, &place.digest, &code);
        self.engine.load(&component, Some(&code))
    }

    /// Counts a reflex that was just loaded.
    fn note(&self, place: &Arc<Slot>) {
        let now = self.time.fetch_add(1, Relaxed) + 1;
        place.used.store(now, Relaxed);
        lock(&self.loaded).places.push(Arc::downgrade(place));
    }

    /// What there is not enough of for one more reflex and its instance.
    fn short(&self) -> Option<ExhaustedResource> {
        let usage = self.engine.usage();
        if usage.maps() + MAPS_PER_LOADED + MAPS_PER_INSTANCE > self.maps_max {
            return Some(ExhaustedResource::Maps);
        }
        (usage.memory_bytes() >= self.memory_bytes_max).then_some(ExhaustedResource::Memory)
    }

    /// Lets those go that were not used for longest, if there is no room for another.
    fn make_room(&self) {
        let Some(short) = self.short() else { return };
        let mut loaded = lock(&self.loaded);
        // Somebody else may just have done it.
        if self.short().is_none() {
            return;
        }
        if loaded.short != Some(short) {
            self.tell(short);
        }
        loaded.short = Some(short);
        let mut places: Vec<Arc<Slot>> = loaded.places.iter().filter_map(Weak::upgrade).collect();
        places.sort_by_cached_key(|place| place.used.load(Relaxed));
        let mut left = places.len().div_ceil(EVICTED_PART);
        places.retain(|place| {
            if left == 0 {
                return true;
            }
            let gone = place.let_go();
            left -= usize::from(gone);
            loaded.evicted += u64::from(gone);
            !gone
        });
        loaded.places = places.iter().map(Arc::downgrade).collect();
    }

    fn tell(&self, short: ExhaustedResource) {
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
    /// Drops its code and instances, unless it is in use. Whether it is gone.
    fn let_go(&self) -> bool {
        let mut reflex = match self.reflex.try_lock() {
            Ok(reflex) => reflex,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // Somebody is about to call it.
            Err(TryLockError::WouldBlock) => return false,
        };
        // INVARIANT: a reflex is cloned under this lock only, or from a clone.
        reflex.take_if(|reflex| reflex.is_idle());
        reflex.is_none()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn at(path: &Path, error: &io::Error) -> Error {
    Error::File {
        path: path.display().to_string(),
        detail: error.to_string(),
    }
}
