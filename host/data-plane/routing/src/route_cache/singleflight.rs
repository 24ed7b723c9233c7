//! Request coalescing (singleflight): on a cache miss one request computes the route, and
//! identical ones wait for it.

use super::RouteCache;
use super::entry::{Decided, Entry};
use super::key::{Key, KeyDigest};
use super::quantized::QuantizedVector;
use super::shared;
use super::size::Size;
use quick_cache::sync::{Cache, DefaultLifecycle, PlaceholderGuard};
use quick_cache::{DefaultHashBuilder, UnitWeighter};
use std::sync::Arc;

/// The cache value for a question.
#[derive(Clone)]
pub(super) enum Slot {
    /// A cached decision.
    Decided(Arc<Entry>),
    /// Tells waiting requests that the result is not cacheable. Removed immediately.
    Nothing,
}

pub(super) type Slots = Cache<KeyDigest, Slot, UnitWeighter, DefaultHashBuilder>;
type Guard<'a> = PlaceholderGuard<
    'a,
    KeyDigest,
    Slot,
    UnitWeighter,
    DefaultHashBuilder,
    DefaultLifecycle<KeyDigest, Slot>,
>;

/// The registry state that a decision is made from.
pub(super) struct State {
    pub(super) now: (u64, Size),
    pub(super) fleet: Option<String>,
}

/// The leader's handle for computing a decision that other requests may be waiting for. If it is
/// dropped, for example on an error, one of the waiters becomes the leader.
pub struct Flight<'a> {
    cache: &'a RouteCache,
    key: Key,
    guard: Guard<'a>,
    state: State,
}

impl<'a> Flight<'a> {
    pub(super) fn new(cache: &'a RouteCache, key: Key, guard: Guard<'a>, state: State) -> Self {
        Self {
            cache,
            key,
            guard,
            state,
        }
    }

    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    pub(super) fn fleet(&self) -> Option<&str> {
        self.state.fleet.as_deref()
    }

    /// Caches the decision locally and in the shared store. With `direction`, also adds the text to
    /// the similarity index, unless the decision came from that index. Skips a decision that has no
    /// agent or an invalid probability.
    pub fn keep(self, decided: Decided, direction: Option<&QuantizedVector>) {
        let Some(decided) = decided.checked() else {
            return self.nothing();
        };
        let cache = self.cache;
        let scope = *self.key.scope();
        if let (Some(shared), Some(fleet)) = (&cache.shared, self.fleet()) {
            shared.put(shared::name(&self.key), shared::write(&decided, fleet));
        }
        let entry = self.store_locally(decided);
        if let Some(direction) = direction.filter(|_| entry.decided.is_indexable()) {
            cache.similar.insert(scope, direction, entry);
        }
    }

    /// Marks the result as not cacheable. All waiting requests then decide for themselves.
    pub fn nothing(self) {
        let Self {
            cache, key, guard, ..
        } = self;
        // Fails if the placeholder was evicted, and then no request is waiting.
        let _ = guard.insert(Slot::Nothing);
        let is_nothing = |slot: &Slot| matches!(slot, Slot::Nothing);
        cache.slots.remove_if(&key.digest, is_nothing);
    }

    /// Caches a decision in this process only.
    pub(super) fn store_locally(self, decided: Decided) -> Arc<Entry> {
        let entry = Arc::new(Entry::new(decided, &self.key, self.state.now));
        // Fails if the placeholder was evicted.
        let _ = self.guard.insert(Slot::Decided(Arc::clone(&entry)));
        entry
    }
}
