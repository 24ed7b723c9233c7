//! Remembers for each caller the values that a rule has masked, as keyed hashes in memory and in the store.
//!
//! No search sees another caller's hashes. A call waits for [`MaskedValues::save`] before it is forwarded,
//! so no client gets a value back that a restart or a failover could forget.

#[cfg(test)]
mod tests;

use super::write_buffer::WriteBuffer;
use kgents_content::{Recall, Trace};
use kgents_records::store::{self, MaskHolder, Store};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::sync::Arc;

/// The most values of all callers. Each takes about 120 bytes of memory, and 250 in the store.
const VALUES_MAX: usize = 64 * Recall::VALUES_MAX;
/// The most models of one holder.
const MODELS_MAX: usize = 16;
/// How long a value that no request has is remembered. Clients resume conversations after months.
const UNUSED_MS_MAX: u64 = 365 * 24 * 3600 * 1000;
/// The name of the row with a holder's models. The other rows are named by a trace's id.
const MODELS_ROW: &str = "";

#[derive(Default)]
struct Held {
    recall: Arc<Recall>,
    /// When the holder's last request had a value.
    used_ms: u64,
    /// The hashes of the models for which the rule found values, and a probe would not have. Its
    /// condition looks for some other text, which the client may drop.
    models: Vec<String>,
}

/// The values of one request.
pub(super) struct Sighting<'a> {
    pub traces: Vec<Trace>,
    /// The hash of the request's model, if the values must stay masked for it whatever the rule's
    /// condition says.
    pub guarded_model: Option<String>,
    /// The pseudonym of the request's data subject.
    pub subject: Option<&'a str>,
    pub now_ms: u64,
}

#[derive(Default)]
struct Holders {
    all: HashMap<MaskHolder, Held>,
    values: usize,
}

/// The values that rules have masked.
#[derive(Default)]
pub(super) struct MaskedValues {
    /// `None` in a sidecar and a standby, which leave the calls that a rule masks to the leader.
    store: Option<Arc<Store>>,
    holders: Mutex<Holders>,
    /// INVARIANT: written with `holders` locked, so that the store gets the changes in their order.
    unsaved: WriteBuffer,
}

impl MaskedValues {
    pub fn new(store: Arc<Store>) -> Self {
        Self {
            store: Some(store),
            ..Self::default()
        }
    }

    /// Reads the stored values. Blocks.
    pub fn load(&self) -> Result<(), store::Error> {
        let rows = self.store.as_ref().map(|store| store.masked_values());
        let mut all = HashMap::<_, Held>::new();
        for (key, row) in rows.transpose()?.into_iter().flatten() {
            let Some((holder, name)) = MaskHolder::of_key(&key) else {
                continue;
            };
            let held = all.entry(holder).or_default();
            if name == MODELS_ROW {
                held.models = decode(&key, &row)?;
            } else {
                let trace: Trace = decode(&key, &row)?;
                held.used_ms = held.used_ms.max(trace.used_ms());
                Arc::make_mut(&mut held.recall).insert(trace);
            }
        }
        let values = all.values().map(|held| held.recall.count()).sum();
        *self.holders.lock() = Holders { all, values };
        Ok(())
    }

    /// Whether all that is remembered is durable.
    pub fn is_saved(&self) -> bool {
        self.unsaved.is_saved()
    }

    /// Returns once all that was remembered or forgotten before is durable. Blocks.
    pub fn save(&self) -> Result<(), store::Error> {
        self.unsaved.save(|writes| {
            let writes = writes.iter().map(|(key, row)| (&**key, row.as_deref()));
            let store = self.store.as_ref();
            store.map_or(Ok(()), |store| store.change_masked_values(writes))
        })
    }

    /// Returns the holder's values, which are searched without a lock.
    pub fn recall(&self, holder: &MaskHolder) -> Arc<Recall> {
        let holders = self.holders.lock();
        let held = holders.all.get(holder);
        held.map(|held| Arc::clone(&held.recall))
            .unwrap_or_default()
    }

    /// Whether the holder's values stay masked for the model with this hash, whatever the rule's condition
    /// says.
    pub fn guards(&self, holder: &MaskHolder, model: &str) -> bool {
        let holders = self.holders.lock();
        let held = holders.all.get(holder);
        held.is_some_and(|held| held.models.iter().any(|own| own == model))
    }

    pub fn remember(&self, holder: &MaskHolder, sighting: Sighting<'_>) {
        if sighting.traces.is_empty() {
            return;
        }
        let holders = &mut *self.holders.lock();
        let held = holders.all.entry(holder.clone()).or_default();
        held.used_ms = sighting.now_ms;
        holders.values -= held.recall.count();
        self.change(holder, held, |recall| {
            recall.remember(sighting.traces, sighting.subject, sighting.now_ms)
        });
        holders.values += held.recall.count();
        if let Some(model) = sighting
            .guarded_model
            .filter(|own| !held.models.contains(own))
        {
            if held.models.len() >= MODELS_MAX {
                held.models.remove(0);
            }
            held.models.push(model);
            let row = serde_json::to_vec(&held.models).ok();
            self.unsaved.queue([(holder.key(MODELS_ROW), row)]);
        }
        self.shrink_to(holders, VALUES_MAX);
    }

    /// Forgets the values that `is_gone` selects, and returns their number.
    pub fn forget(&self, is_gone: impl Fn(&MaskHolder, &Trace) -> bool) -> usize {
        let holders = &mut *self.holders.lock();
        for (holder, held) in &mut holders.all {
            self.change(holder, held, |recall| {
                recall.forget(|trace| is_gone(holder, trace))
            });
        }
        let before = holders.values;
        self.remove_empty(holders);
        before - holders.values
    }

    pub fn expire(&self, now_ms: u64) {
        let count = self.forget(|_, trace| now_ms.saturating_sub(trace.used_ms()) > UNUSED_MS_MAX);
        tracing::debug!(
            count,
            "forgot the masked values that were unused for a year"
        );
    }

    /// Changes a holder's values, and queues the rows whose ids `change` returns.
    fn change(
        &self,
        holder: &MaskHolder,
        held: &mut Held,
        change: impl FnOnce(&mut Recall) -> Vec<u64>,
    ) {
        let ids = change(Arc::make_mut(&mut held.recall));
        let row = |id| {
            held.recall
                .get(id)
                .and_then(|trace| serde_json::to_vec(trace).ok())
        };
        let ids = ids.into_iter();
        self.unsaved
            .queue(ids.map(|id| (holder.key(&format!("{id:016x}")), row(id))));
    }

    /// Halves the largest holders, so that a flood of values evicts only its sender's.
    fn shrink_to(&self, holders: &mut Holders, values_max: usize) {
        if holders.values <= values_max {
            return;
        }
        tracing::warn!(
            values_max,
            "too many masked values to remember; forgetting the oldest of the callers with the most"
        );
        // Leaves room, so that the next request need not sort again.
        let target = values_max - values_max / 16;
        let mut largest: Vec<_> = holders.all.iter_mut().collect();
        while holders.values > target {
            largest.sort_unstable_by_key(|(_, held)| {
                (std::cmp::Reverse(held.recall.count()), held.used_ms)
            });
            let kept = largest
                .first()
                .map_or(0, |(_, held)| held.recall.count() / 2);
            for (holder, held) in &mut largest {
                let count = held.recall.count();
                if count <= kept || holders.values <= target {
                    break;
                }
                self.change(holder, held, |recall| recall.shrink_to(kept));
                holders.values -= count - kept;
            }
        }
        self.remove_empty(holders);
    }

    fn remove_empty(&self, holders: &mut Holders) {
        let empty = holders.all.extract_if(|_, held| held.recall.count() == 0);
        self.unsaved
            .queue(empty.map(|(holder, _)| (holder.key(MODELS_ROW), None)));
        holders.values = holders.all.values().map(|held| held.recall.count()).sum();
    }
}

fn decode<T: DeserializeOwned>(key: &str, row: &[u8]) -> Result<T, store::Error> {
    serde_json::from_slice(row).map_err(|source| store::Error::Unreadable {
        key: key.replace('\0', " "),
        source,
    })
}
