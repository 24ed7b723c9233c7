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
#[cfg(test)]
mod tests;
mod texts;

pub use counts::Counts;
pub use entry::{Basis, Decided, Next, Served};
pub use key::{Key, Scope, ScopeInputs, TEXT_BYTES_MAX};
pub use quantized::{DIMENSIONS, Encode, QuantizedVector};
#[cfg(feature = "redis")]
pub use redis::{Error, Redis, RedisUrl};
pub use shared::{Shared, SharedCounts};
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

/// Decisions in memory unless somebody says otherwise; each some two kilobytes at
/// most.
pub const ENTRIES: usize = 16_384;
/// Directories that may come between looking and taking in, before a question goes
/// on without the cache.
const TRIES: usize = 4;

/// How it is set up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Decisions in memory, at most; 0 remembers none.
    pub entries: usize,
    /// Where decisions are shared with other processes, if they are.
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

/// What a lookup gives.
pub enum Lookup<'a> {
    /// What was decided.
    Hit(Served),
    /// Nobody knows: decide, and keep the outcome by this.
    Lead(Flight<'a>),
    /// Decide, and keep nothing: somebody else is at it and the timeout has run out, or
    /// found nothing to be kept; or the directory is not the newest any more.
    Pass,
}

/// The decisions.
pub struct RouteCache {
    slots: Slots,
    changes: RwLock<Changes>,
    similar: Similar,
    encode: Option<Arc<Encode>>,
    shared: Option<Arc<dyn Shared>>,
    /// Whether anything is to be remembered.
    remembers: bool,
    /// Whether a value of the shared store was refused.
    foreign: AtomicBool,
    counters: Counters,
}

impl RouteCache {
    /// Begins with this fleet and no decision: at most `entries` of them are kept.
    /// `encode` is the static encoder as it is shipped; without it a decision that
    /// rests on more than words is made anew after every change.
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
            remembers: entries > 0,
            foreign: AtomicBool::new(false),
            counters: Counters::default(),
        }
    }

    /// What was decided for this question, seen from this directory. Without
    /// `timeout` it takes microseconds and looks into this process's memory alone;
    /// with it, it waits so long for who is deciding the same, and some milliseconds
    /// for the shared store.
    pub fn lookup(
        &self,
        key: &Key,
        directory: &Arc<Directory>,
        timeout: Option<Duration>,
    ) -> Lookup<'_> {
        if !self.remembers || !self.is_newest(directory) {
            self.counters.misses.add();
            return Lookup::Pass;
        }
        let begun = timeout.map(|timeout| (Instant::now(), timeout));
        for _ in 0..TRIES {
            let (found, waited) = match self.slots.get(&key.digest) {
                Some(slot) => (GuardResult::Value(slot), false),
                None => {
                    let left = begun.map(|(at, timeout)| timeout.saturating_sub(at.elapsed()));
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

    /// The nearest decided text of a scope, with its cosine: above 0.0, `cosine_min` at least,
    /// at most 1.0. The direction has to be of the encoder that [`Flight::keep`] was given.
    pub fn nearest(
        &self,
        scope: &Scope,
        (to, cosine_min): (&QuantizedVector, f32),
        directory: &Arc<Directory>,
    ) -> Option<(f32, Served)> {
        if !self.is_newest(directory) {
            return None;
        }
        let serve = |entry: &Arc<Entry>| self.serve(entry, directory);
        let nearest = self.similar.nearest(scope, (to, cosine_min), serve)?;
        self.counters.similar.add();
        Some(nearest)
    }

    /// Takes in what changed since it was last told: cards, and which agents fail
    /// their probes. Takes microseconds for each text of a changed card, and a
    /// nanosecond or two for each agent.
    pub fn fleet_changed(&self, directory: &Arc<Directory>) {
        if self.is_newest(directory) {
            self.changes.write().take_health(self.encode.as_deref());
        }
    }

    /// Forgets all decisions, also in the shared store. Blocks.
    ///
    /// # Errors
    /// As [`Shared::clear`].
    pub fn clear(&self) -> Result<(), &'static str> {
        self.slots.clear();
        self.similar.clear();
        self.shared.as_ref().map_or(Ok(()), |shared| shared.clear())
    }

    /// How it does.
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

    /// Brings the changes up to this directory; false when they are beyond it.
    fn is_newest(&self, directory: &Arc<Directory>) -> bool {
        for _ in 0..TRIES {
            let known = Arc::clone(self.changes.read().directory());
            if Arc::ptr_eq(&known, directory) {
                return true;
            }
            if directory.revision <= known.revision {
                return directory.revision == known.revision;
            }
            // Without a lock: texts may have to be encoded.
            let found = Found::between(&known, directory, self.encode.as_deref());
            if self.changes.write().take(found) {
                return true;
            }
        }
        false
    }

    /// What an entry leads to now; `None` when it may not hold any more, and when its
    /// agent cannot be taken.
    fn serve(&self, entry: &Arc<Entry>, directory: &Arc<Directory>) -> Option<Served> {
        let holds = {
            let changes = self.changes.read();
            changes.directory().revision == directory.revision
                && changes.hold(entry, self.encode.as_deref())
        };
        let agent = directory.agent(&entry.decided.agent).filter(|_| holds)?;
        let (taken, instead_of) = match agent.card.deprecated() {
            None => (agent, None),
            Some(_) => (successor(directory, agent)?, Some(agent.name.clone())),
        };
        (taken.status() != Status::Failed).then(|| Served {
            agent: Arc::clone(taken),
            instead_of,
            entry: Arc::clone(entry),
        })
    }

    fn drop_entry(&self, key: &Key, entry: &Arc<Entry>) {
        let is_it = |slot: &Slot| matches!(slot, Slot::Decided(known) if Arc::ptr_eq(known, entry));
        if self.slots.remove_if(&key.digest, is_it).is_some() {
            self.counters.invalidated.add();
        }
    }

    /// The state that a decision made from this directory belongs to.
    fn state(&self, directory: &Arc<Directory>) -> Option<singleflight::State> {
        let changes = self.changes.read();
        let is_same = changes.directory().revision == directory.revision;
        is_same.then(|| singleflight::State {
            now: changes.now(),
            fleet: changes.fleet(),
        })
    }

    /// Before it is decided anew: the shared store.
    fn lead_flight<'a>(
        &'a self,
        flight: Flight<'a>,
        directory: &Arc<Directory>,
        may_wait: bool,
    ) -> Lookup<'a> {
        if may_wait && let Some(decided) = self.shared_decision(&flight) {
            let entry = flight.take_over(decided);
            if let Some(served) = self.serve(&entry, directory) {
                self.counters.shared_hits.add();
                return Lookup::Hit(served);
            }
            // Its agent fails here, which the other process has not seen yet.
            self.counters.misses.add();
            return Lookup::Pass;
        }
        self.counters.misses.add();
        Lookup::Lead(flight)
    }

    fn shared_decision(&self, flight: &Flight<'_>) -> Option<Decided> {
        let (shared, fleet) = (self.shared.as_ref()?, flight.fleet()?);
        let bytes = shared.get(&shared::name(flight.key()))?;
        shared::read(&bytes, fleet).unwrap_or_else(|foreign| {
            if !self.foreign.swap(true, Ordering::Relaxed) {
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
