//! Applies a rule's redactions to a request, and masks the values that the rule has masked for its caller
//! before.

use super::call_rule::take_edits;
use super::executor::RequestDecision;
use super::masked_values::{MaskedValues, Sighting};
use super::matched::Matched;
use super::probe::Probe;
use kgents_content::{self as content, Masking, Masks, Text};
use kgents_engine::reflexes::call::Change;
use kgents_engine::reflexes::{Manifest, ReflexAction};
use kgents_ports::InterceptedCall;
use kgents_records::store::MaskHolder;
use kgents_types::{Call, Operation};
use std::sync::Arc;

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
    pub now_ms: u64,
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
    let holder = MaskHolder {
        rule: manifest.name.clone(),
        caller: seen.who.svid().to_owned(),
        origin: seen.who.origin().svid().to_owned(),
    };
    let recall = state.remembered.recall(&holder);
    if matches.is_empty() && recall.count() == 0 {
        return one_way().transpose();
    }
    // No input of a call has the byte 0xFF, so no audit event shows one of these hashes.
    let hash = |value: &str| {
        let input = ["mask", &holder.caller, &holder.origin, value].map(str::as_bytes);
        seen.audit.input_hash(&input.join(&0xFF)).to_string()
    };
    let model = seen.model.unwrap_or_default();
    let model_hash = hash(&format!("model:{model}"));
    let is_guarded = state.remembered.guards(&holder, &model_hash);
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
        version: &manifest.version,
        hash: &hash,
        review: &probe,
    };
    let masks = Arc::make_mut(state.masks.get_or_insert_default());
    let masked = masks.apply(seen.call, (matches, others), &rule)?;
    // While it is shared, remembering would copy it.
    drop(recall);
    let sighting = Sighting {
        traces: masked.traces,
        guarded_model: needs_guard.then_some(model_hash),
        subject: seen.subject_pseudonym,
        now_ms: state.now_ms,
    };
    state.remembered.remember(&holder, sighting);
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
            restore_at: own.restore_at.clone(),
        });
    maskings.map(Arc::new).collect()
}
