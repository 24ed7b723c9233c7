//! Applies a rule's redactions to a request, and remembers for each caller the values that were masked.
//!
//! Only hashes are kept, in memory, with a key that ends with the process. No search sees another
//! caller's hashes.

use super::call_rule::take_edits;
use super::executor::RequestDecision;
use super::matched::Matched;
use super::probe::Probe;
use kgents_content::{self as content, Masking, Masks, Recall, Text, Trace};
use kgents_engine::reflexes::call::Change;
use kgents_engine::reflexes::{Manifest, ReflexAction};
use kgents_ports::InterceptedCall;
use kgents_types::{Call, Operation};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

/// The most values of all callers. Each takes about 100 bytes.
const VALUES_MAX: usize = 64 * Recall::VALUES_MAX;
/// The most models of one holder.
const MODELS_MAX: usize = 16;

/// A rule and a caller. An agent that serves several users is another caller for each, so that none
/// of them can test a guess.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Holder {
    rule: String,
    caller: String,
    origin: String,
}

struct Held {
    recall: Arc<Recall>,
    /// The version of the rule at the holder's last request.
    version: String,
    /// The number of the holder's last request that had a value.
    used: u64,
    /// The hashes of the models for which the rule found values, and a [`Probe`] would not have. Its
    /// condition looks for some other text, which the client may drop.
    models: Vec<u64>,
}

#[derive(Default)]
struct Holders {
    all: HashMap<Holder, Held>,
    values: usize,
    requests: u64,
}

/// The values that rules have masked since the process started.
#[derive(Default)]
pub(super) struct MaskedValues {
    key: RandomState,
    holders: Mutex<Holders>,
}

/// The state that masking reads and updates.
pub(super) struct MaskState<'a> {
    pub remembered: &'a MaskedValues,
    /// The values of this request.
    pub masks: &'a mut Option<Arc<Masks>>,
    /// What the audit event records of the rule.
    pub matched: &'a mut Matched,
    /// As [`Probe::run`].
    pub rerun: &'a dyn Fn(Text) -> Option<RequestDecision>,
    pub has_fired: bool,
    /// The text that the rule saw.
    pub text: &'a str,
}

impl MaskedValues {
    /// Returns the holder's values, which are searched without a lock.
    fn recall(&self, holder: &Holder, version: &str) -> Arc<Recall> {
        let mut holders = self.holders.lock();
        let Some(held) = holders.all.get_mut(holder) else {
            return self.empty();
        };
        if held.version != version {
            Arc::make_mut(&mut held.recall).outdate();
            version.clone_into(&mut held.version);
        }
        Arc::clone(&held.recall)
    }

    /// Whether the holder's values stay masked for this model whatever the rule's condition says.
    fn guards(&self, holder: &Holder, model: &str) -> bool {
        let holders = self.holders.lock();
        let held = holders.all.get(holder);
        held.is_some_and(|held| held.models.contains(&self.key.hash_one(model)))
    }

    fn note_guarded(&self, holder: &Holder, model: &str) {
        let model = self.key.hash_one(model);
        if let Some(held) = self.holders.lock().all.get_mut(holder) {
            if held.models.len() == MODELS_MAX {
                held.models.remove(0);
            }
            held.models.push(model);
        }
    }

    fn empty(&self) -> Arc<Recall> {
        Arc::new(Recall::new(self.key.clone()))
    }

    fn remember(&self, holder: &Holder, version: &str, traces: Vec<Trace>) {
        if traces.is_empty() {
            return;
        }
        let holders = &mut *self.holders.lock();
        holders.requests += 1;
        let held = holders.all.entry(holder.clone()).or_insert_with(|| Held {
            recall: self.empty(),
            version: version.to_owned(),
            used: 0,
            models: Vec::new(),
        });
        held.used = holders.requests;
        holders.values -= held.recall.count();
        Arc::make_mut(&mut held.recall).remember(traces);
        holders.values += held.recall.count();
        holders.shrink_to(VALUES_MAX);
    }
}

impl Holders {
    /// Halves the largest holders, so that a flood of values evicts only its sender's.
    fn shrink_to(&mut self, values_max: usize) {
        if self.values <= values_max {
            return;
        }
        tracing::warn!(
            values_max,
            "too many masked values to remember; forgetting the oldest of the callers with the most"
        );
        // Leaves room, so that the next request need not sort again.
        let target = values_max - values_max / 16;
        let mut largest: Vec<_> = self.all.values_mut().collect();
        while self.values > target {
            largest
                .sort_unstable_by_key(|held| (std::cmp::Reverse(held.recall.count()), held.used));
            let kept = largest.first().map_or(0, |held| held.recall.count() / 2);
            for held in largest.iter_mut() {
                let count = held.recall.count();
                if count <= kept || self.values <= target {
                    break;
                }
                Arc::make_mut(&mut held.recall).shrink_to(kept);
                self.values -= count - kept;
            }
        }
        self.all.retain(|_, held| held.recall.count() > 0);
    }
}

/// Takes the redactions out of `changes`, and returns the request with them, if it differs.
pub(super) fn redact(
    manifest: &Manifest,
    seen: &InterceptedCall<'_>,
    changes: &mut Vec<Change>,
    state: MaskState<'_>,
) -> Result<Option<Call>, content::Error> {
    let maskings = maskings(manifest, seen.call);
    let mut matches = Vec::new();
    changes.retain(|change| {
        let Change::Redact(found) = change else {
            return true;
        };
        let masking = maskings.iter().find(|own| *own.category == found.category);
        let range = found.start as usize..found.end as usize;
        matches.extend(masking.map(|own| (range, Arc::clone(own))));
        masking.is_none()
    });
    let others = take_edits(changes).redactions;
    let one_way = || (!others.is_empty()).then(|| content::redact_request(seen.call, &others));
    if maskings.is_empty() {
        return one_way().transpose();
    }
    let holder = Holder {
        rule: manifest.name.clone(),
        caller: seen.who.svid().to_owned(),
        origin: seen.who.origin().svid().to_owned(),
    };
    let recall = state.remembered.recall(&holder, &manifest.version);
    if matches.is_empty() && recall.count() == 0 {
        return one_way().transpose();
    }
    // No input of a call has the byte 0xFF, so no audit event shows one of these hashes.
    let hash = |value: &str| {
        let input = ["mask", &holder.caller, &holder.origin, value].map(str::as_bytes);
        seen.audit.input_hash(&input.join(&0xFF)).to_string()
    };
    let model = seen.model.unwrap_or_default();
    let is_guarded = state.remembered.guards(&holder, model);
    let probe = Probe {
        run: state.rerun,
        has_fired: state.has_fired,
        is_certain: is_guarded || !matches.is_empty(),
    };
    let needs_guard = !is_guarded
        && matches.first().is_some_and(|(range, masking)| {
            let value = state.text.get(range.clone()).unwrap_or_default();
            probe.masks_such(&masking.category, value) != Some(true)
        });
    let rule = content::Rule {
        maskings: &maskings,
        recall: &recall,
        model,
        hash: &hash,
        review: &probe,
    };
    let masks = Arc::make_mut(state.masks.get_or_insert_default());
    let masked = masks.apply(seen.call, (matches, others), &rule)?;
    // While it is shared, remembering would copy it.
    drop(recall);
    state
        .remembered
        .remember(&holder, &manifest.version, masked.traces);
    if needs_guard {
        state.remembered.note_guarded(&holder, model);
    }
    for category in &masked.categories {
        state.matched.add_action(ReflexAction::Redact);
        state.matched.add_category(category);
    }
    Ok(masked.call)
}

/// Returns how the rule masks each category that it restores in this call.
fn maskings(manifest: &Manifest, call: &Call) -> Vec<Arc<Masking>> {
    let calls = manifest.calls.iter();
    let calls = calls.filter(|_| matches!(call.operation, Operation::Infer(_)));
    let restored = calls.flat_map(|calls| &calls.placeholders);
    let maskings = restored
        .filter(|own| own.text.is_none())
        .map(|own| Masking {
            rule: manifest.name.as_str().into(),
            category: own.category.as_str().into(),
            restore_in: own.restore_in.clone(),
        });
    maskings.map(Arc::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_types::{InferenceApi, InferenceCall, Payload, Target};

    fn holder(caller: &str) -> Holder {
        Holder {
            rule: "mask".to_owned(),
            caller: caller.to_owned(),
            origin: caller.to_owned(),
        }
    }

    /// Masks `count` values for a caller.
    fn send(remembered: &MaskedValues, caller: &str, count: usize) {
        let text: String = (0..count).map(|number| format!("v{number:06} ")).collect();
        let body = Payload::of(&serde_json::json!({ "input": text }));
        let call = Call {
            target: Target::Mesh,
            tenant: None,
            operation: Operation::Infer(InferenceCall::new(InferenceApi::Responses, body)),
            traceparent: None,
            propagated: Vec::new(),
            extensions: None,
            headers: Vec::new(),
        };
        let masking = Arc::new(Masking {
            rule: "mask".into(),
            category: "secret".into(),
            restore_in: None,
        });
        let matches = (0..count).map(|number| (number * 8..number * 8 + 7, Arc::clone(&masking)));
        let rule = content::Rule {
            maskings: &[],
            recall: &remembered.recall(&holder(caller), "1"),
            model: "",
            hash: &str::to_owned,
            review: &Probe {
                run: &|_| None,
                has_fired: true,
                is_certain: true,
            },
        };
        let masked = Masks::default().apply(&call, (matches.collect(), Vec::new()), &rule);
        remembered.remember(&holder(caller), "1", masked.unwrap().traces);
    }

    #[test]
    fn a_flood_of_values_evicts_only_its_senders() {
        let remembered = MaskedValues::default();
        send(&remembered, "ada@acme.test", 20);
        send(&remembered, "eve@acme.test", Recall::VALUES_MAX + 100);
        let count = |caller| remembered.recall(&holder(caller), "1").count();
        assert_eq!(count("eve@acme.test"), Recall::VALUES_MAX);
        remembered.holders.lock().shrink_to(100);
        assert_eq!((count("ada@acme.test"), count("eve@acme.test")), (20, 64));
        assert_eq!(remembered.holders.lock().values, 84);
        remembered.holders.lock().shrink_to(0);
        assert!(remembered.holders.lock().all.is_empty());
    }
}
