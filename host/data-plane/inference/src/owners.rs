//! Looks up who received the ids in a request.
//!
//! A session repeats hundreds of ids in each turn, and on a standby each lookup is a call of the
//! leader. So the ids that only label something are cached. An id that gives access never is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_exchange::Interaction;
use kgents_ports::ownership::{ANY_CALLER, StoredState, TaskOwner};
use kgents_ports::principal::Principal;
use kgents_ports::{Catalog, blocking};
use kgents_types::Failure;
use quick_cache::sync::Cache;

use crate::request::Request;
use crate::stored;

/// The ids of about fifty long sessions.
const CACHE_ENTRIES: usize = 65_536;
/// How long another replica's record of a cached id can go unnoticed.
const CACHED_FOR: Duration = Duration::from_secs(300);

/// A caller, or [`ANY_CALLER`], and an id.
type Key = (String, String);
type Records = Arc<[TaskOwner]>;

/// The ids in a request that one provider issued to the caller.
pub(crate) type Owned = BTreeMap<String, Option<Box<StoredState>>>;

/// The owners of the ids in a request.
#[derive(Default)]
pub(crate) struct Found {
    /// The caller's own, by provider.
    pub owned: BTreeMap<String, Owned>,
    /// The labels that a provider issued to another caller.
    pub taken: BTreeSet<String>,
    /// The largest size that any caller's call has recorded for an id, by provider and id.
    pub sizes: BTreeMap<String, BTreeMap<String, u64>>,
}

pub(crate) struct Owners(Cache<Key, (Instant, Records)>);

impl Owners {
    pub fn new() -> Self {
        Self(Cache::new(CACHE_ENTRIES))
    }

    /// Records an owner.
    pub fn record(&self, interaction: &mut Interaction, owner: TaskOwner) {
        let keys = [owner.caller.as_str(), ANY_CALLER]
            .map(|caller| (caller.to_owned(), owner.task.clone()));
        interaction.record_state_owner(owner);
        for key in &keys {
            self.0.remove(key);
        }
    }

    /// `is_shared` tells whether every caller may use an id.
    pub async fn find(
        &self,
        catalog: &Arc<dyn Catalog>,
        principal: &Principal,
        request: &Request,
        is_shared: impl Fn(&str) -> bool,
    ) -> Result<Found, Failure> {
        let caller = stored::caller(principal);
        // Each lookup, and whether it may be cached.
        let mut keys = BTreeMap::new();
        for reference in request
            .references
            .iter()
            .filter(|reference| stored::is_valid(&reference.id))
        {
            // Other callers add to a shared history, so their records have its size.
            if reference.is_history() && is_shared(&reference.id) {
                keys.insert((ANY_CALLER.to_owned(), reference.id.clone()), false);
            }
            let owner = if reference.is_label {
                ANY_CALLER
            } else {
                &caller
            };
            let may_cache = keys
                .entry((owner.to_owned(), reference.id.clone()))
                .or_insert(true);
            *may_cache &= reference.has_content && (reference.is_label || reference.is_optional);
        }
        let mut found = Found::default();
        let mut own = BTreeSet::new();
        for records in self.records(catalog, keys).await? {
            for record in records.iter() {
                let Some(provider) = stored::provider_of(record) else {
                    continue;
                };
                let id = record.task.clone();
                if let Some(tokens) = record.stored.as_ref().and_then(|state| state.tokens) {
                    let sizes = found.sizes.entry(provider.to_owned()).or_default();
                    let size = sizes.entry(id.clone()).or_default();
                    *size = tokens.max(*size);
                }
                if record.belongs_to(&caller) && record.is_visible_to(principal, None) {
                    if !record.is_tombstone() {
                        let owned = found.owned.entry(provider.to_owned()).or_default();
                        owned.insert(id.clone(), record.stored.clone());
                    }
                    own.insert(id);
                } else {
                    found.taken.insert(id);
                }
            }
        }
        found.taken.retain(|id| !own.contains(id));
        Ok(found)
    }

    async fn records(
        &self,
        catalog: &Arc<dyn Catalog>,
        keys: BTreeMap<Key, bool>,
    ) -> Result<Vec<Records>, Failure> {
        let mut all = Vec::new();
        let mut missing = Vec::new();
        let now = Instant::now();
        for (key, may_cache) in keys {
            match self
                .0
                .get(&key)
                .filter(|(at, _)| may_cache && now - *at < CACHED_FOR)
            {
                Some((_, records)) => all.push(records),
                None => missing.push(key),
            }
        }
        if missing.is_empty() {
            return Ok(all);
        }
        let catalog = Arc::clone(catalog);
        let reading = blocking(move || {
            let read = |key: Key| Ok((Records::from(catalog.records(&key.0, &key.1)?), key));
            missing
                .into_iter()
                .map(read)
                .collect::<Result<Vec<_>, Failure>>()
        });
        for (records, key) in reading.await? {
            self.0.insert(key, (now, Arc::clone(&records)));
            all.push(records);
        }
        Ok(all)
    }
}
