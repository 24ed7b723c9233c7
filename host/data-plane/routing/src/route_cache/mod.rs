//! The route cache: earlier decisions for the same caller, policies and model. It only supplies
//! evidence; the router decides.
//!
//! Each entry records the registry state at which it is known to be valid. A lookup checks the
//! changes since then, and drops the entry only if one could affect it (see `changes`).
//!
//! [`RouteCache::lookup`] returns a decision, or a [`Flight`] to the one caller that must
//! compute it and call [`Flight::keep`]. Identical requests wait for that result
//! (singleflight). Waiting blocks, and so may the shared store: on an async thread pass no
//! timeout, or use the blocking pool. [`RouteCache::nearest`] returns the most similar cached
//! text. Call [`RouteCache::fleet_changed`] in the background after cards or health change, so
//! that requests do not wait for the new cards to be encoded.

mod changes;
mod counts;
mod entry;
mod key;
mod quantized;
#[cfg(feature = "redis")]
mod redis;
mod registry_digest;
mod scan;
pub mod shared;
mod similar;
mod singleflight;
mod size;
#[cfg(test)]
mod tests;
mod texts;

pub use counts::Counts;
pub use entry::{Basis, CacheHit, Decided, Next};
pub use key::{Key, Scope, ScopeInputs, TEXT_BYTES_MAX};
pub use quantized::{DIMENSIONS, Encode, QuantizedVector};
#[cfg(feature = "redis")]
pub use redis::{Error, InvalidUrl, Redis, RedisUrl};
pub use shared::{Shared, SharedCounts, SharedError};
pub use similar::{ALL_MAX, SCOPE_MAX};
pub use singleflight::Flight;

use changes::{Changes, Found};
use counts::Counters;
use entry::Entry;
use kgents_directory::successor;
use kgents_directory::{Directory, Status};
use parking_lot::RwLock;
use quick_cache::sync::GuardResult;
use similar::Similar;
use singleflight::{Slot, Slots};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Default capacity of the in-memory cache. An entry takes about 2 KB at most.
pub const ENTRIES: usize = 16_384;
/// Attempts to catch up with concurrent changes before a request bypasses the cache.
const TRIES: usize = 4;

/// Route cache settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Capacity of the in-memory cache; 0 disables caching.
    pub entries: usize,
    /// The Redis server that shares decisions between processes.
    #[cfg(feature = "redis")]
    pub shared: Option<RedisUrl>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            entries: ENTRIES,
            #[cfg(feature = "redis")]
            shared: None,
        }
    }
}

/// The result of a lookup.
pub enum Lookup<'a> {
    /// A valid cached decision.
    Hit(CacheHit),
    /// A miss. The caller decides, and stores the result through the flight.
    Lead(Flight<'a>),
    /// A miss that is not to be cached: the wait for an identical request timed out or gave nothing
    /// cacheable, or the caller's directory is outdated.
    Pass,
}

/// The route cache.
pub struct RouteCache {
    slots: Slots,
    changes: RwLock<Changes>,
    similar: Similar,
    encode: Option<Arc<Encode>>,
    shared: Option<Arc<dyn Shared>>,
    /// False if the capacity is 0.
    is_enabled: bool,
    /// Whether an invalid value in the shared store has been logged.
    /// Whether a question has been looked up.
    is_used: AtomicBool,
    has_logged_invalid: AtomicBool,
    counters: Counters,
}

impl RouteCache {
    /// Creates an empty cache for `entries` decisions. `encode` is the untuned static encoder.
    /// Without it, every registry change invalidates all entries that are not purely lexical.
    pub fn new(
        entries: usize,
        directory: &Arc<Directory>,
        encode: Option<Arc<Encode>>,
        shared: Option<Arc<dyn Shared>>,
    ) -> Self {
        Self {
            slots: Slots::new(entries),
            changes: RwLock::new(Changes::new(directory, shared.is_some())),
            similar: Similar::default(),
            encode,
            shared,
            is_enabled: entries > 0,
            is_used: AtomicBool::new(false),
            has_logged_invalid: AtomicBool::new(false),
            counters: Counters::default(),
        }
    }

    /// Looks up a question. Without `timeout` it reads only local memory and takes microseconds.
    /// With one, it waits up to that long for an identical request in flight, and a few
    /// milliseconds for the shared store.
    pub fn lookup(
        &self,
        key: &Key,
        directory: &Arc<Directory>,
        timeout: Option<Duration>,
    ) -> Lookup<'_> {
        if !self.is_enabled || !self.catch_up(directory) {
            self.counters.misses.add();
            return Lookup::Pass;
        }
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        let deadline = timeout.map(|timeout| (Instant::now(), timeout));
        for _ in 0..TRIES {
            let (found, waited) = match self.slots.get(&key.digest) {
                Some(slot) => (GuardResult::Value(slot), false),
                None => {
                    let left = deadline.map(|(at, timeout)| timeout.saturating_sub(at.elapsed()));
                    let left = left.unwrap_or_default();
                    (self.slots.get_value_or_guard(&key.digest, Some(left)), true)
                }
            };
            match found {
                GuardResult::Value(Slot::Decided(entry)) => {
                    if let Some(served) = self.serve(&entry, directory) {
                        self.counters.hits.add();
                        if waited {
                            self.counters.waited.add();
                        }
                        return Lookup::Hit(served);
                    }
                    self.drop_entry(key, &entry);
                }
                GuardResult::Value(Slot::Nothing) | GuardResult::Timeout => break,
                GuardResult::Guard(guard) => {
                    let Some(state) = self.state(directory) else {
                        break;
                    };
                    let flight = Flight::new(self, key.clone(), guard, state);
                    return self.lead_flight(flight, directory, timeout.is_some());
                }
            }
        }
        self.counters.misses.add();
        Lookup::Pass
    }

    /// Returns the most similar cached text in `scope`, with its cosine, which is positive and at
    /// least `cosine_min`. `to` must come from the same encoder as the vectors in [`Flight::keep`].
    pub fn nearest(
        &self,
        scope: &Scope,
        to: &QuantizedVector,
        cosine_min: f32,
        directory: &Arc<Directory>,
    ) -> Option<(f32, CacheHit)> {
        if !self.catch_up(directory) {
            return None;
        }
        let serve = |entry: &Arc<Entry>| self.serve(entry, directory);
        let nearest = self.similar.nearest(scope, to, cosine_min, serve)?;
        self.counters.similar.add();
        Some(nearest)
    }

    /// Applies changes of cards and of agents' health. Takes microseconds per text of a changed
    /// card, and a nanosecond or two per agent.
    pub fn fleet_changed(&self, directory: &Arc<Directory>) {
        if self.catch_up(directory) {
            self.changes.write().apply_health(self.encode_changes());
        }
    }

    /// Forgets all decisions, also in the shared store. Blocks.
    ///
    /// # Errors
    /// As [`Shared::clear`].
    pub fn clear(&self) -> Result<(), SharedError> {
        self.slots.clear();
        self.similar.clear();
        self.shared.as_ref().map_or(Ok(()), |shared| shared.clear())
    }

    /// Returns the cache statistics.
    pub fn counts(&self) -> Counts {
        let shared = self.shared.as_ref();
        Counts {
            entries: self.slots.len(),
            texts: self.similar.len(),
            hits: self.counters.hits.get(),
            waited: self.counters.waited.get(),
            shared_hits: self.counters.shared_hits.get(),
            misses: self.counters.misses.get(),
            similar: self.counters.similar.get(),
            invalidated: self.counters.invalidated.get(),
            shared: shared.map_or_else(SharedCounts::default, |shared| shared.counts()),
        }
    }

    /// Returns the encoder for changed cards, once there can be entries to compare them with. So a
    /// sidecar whose agent calls by name never loads it.
    fn encode_changes(&self) -> Option<&Encode> {
        let is_used = self.is_used.load(Ordering::Relaxed);
        self.encode.as_deref().filter(|_| is_used)
    }

    /// Advances the change log to `directory`. Returns false if the log is already past it.
    fn catch_up(&self, directory: &Arc<Directory>) -> bool {
        for _ in 0..TRIES {
            let known = Arc::clone(self.changes.read().directory());
            if Arc::ptr_eq(&known, directory) {
                return true;
            }
            if directory.revision <= known.revision {
                return directory.revision == known.revision;
            }
            // Computed outside the lock, because it may encode texts.
            let found = Found::between(&known, directory, self.encode_changes());
            if self.changes.write().apply(found) {
                return true;
            }
        }
        false
    }

    /// Resolves an entry to an agent. Returns `None` if the entry may be stale or its agent is
    /// unavailable.
    fn serve(&self, entry: &Arc<Entry>, directory: &Arc<Directory>) -> Option<CacheHit> {
        let is_valid = {
            let changes = self.changes.read();
            changes.directory().revision == directory.revision
                && changes.is_valid(entry, self.encode.as_deref())
        };
        let agent = directory.agent(&entry.decided.agent).filter(|_| is_valid)?;
        let (responder, instead_of) = match agent.card.deprecated() {
            None => (agent, None),
            Some(_) => (successor(directory, agent)?, Some(agent.name.clone())),
        };
        (responder.status() != Status::Failed).then(|| CacheHit {
            agent: Arc::clone(responder),
            instead_of,
            entry: Arc::clone(entry),
        })
    }

    fn drop_entry(&self, key: &Key, entry: &Arc<Entry>) {
        let is_same_entry =
            |slot: &Slot| matches!(slot, Slot::Decided(known) if Arc::ptr_eq(known, entry));
        if self.slots.remove_if(&key.digest, is_same_entry).is_some() {
            self.counters.invalidated.add();
        }
    }

    /// Returns the registry state to store with a new entry; `None` if `directory` is outdated.
    fn state(&self, directory: &Arc<Directory>) -> Option<singleflight::State> {
        let changes = self.changes.read();
        let is_same = changes.directory().revision == directory.revision;
        is_same.then(|| singleflight::State {
            now: changes.now(),
            fleet: changes.fleet(),
        })
    }

    /// Tries the shared store before the caller has to decide.
    fn lead_flight<'a>(
        &'a self,
        flight: Flight<'a>,
        directory: &Arc<Directory>,
        may_wait: bool,
    ) -> Lookup<'a> {
        if may_wait && let Some(decided) = self.shared_decision(&flight) {
            let entry = flight.store_locally(decided);
            if let Some(served) = self.serve(&entry, directory) {
                self.counters.shared_hits.add();
                return Lookup::Hit(served);
            }
            // The agent is failing here, but was not in the process that stored the entry.
            self.counters.misses.add();
            return Lookup::Pass;
        }
        self.counters.misses.add();
        Lookup::Lead(flight)
    }

    fn shared_decision(&self, flight: &Flight<'_>) -> Option<Decided> {
        let shared = self.shared.as_ref()?;
        let fleet = flight.fleet()?;
        let bytes = shared.get(&shared::name(flight.key()))?;
        shared::read(&bytes, fleet).unwrap_or_else(|foreign| {
            if !self.has_logged_invalid.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    %foreign,
                    "ignoring an invalid entry in the shared route cache; further ones are not \
                     logged"
                );
            }
            None
        })
    }
}
