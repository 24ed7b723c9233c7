//! Finds and deletes a data subject's data in this cluster.
//!
//! INVARIANT: every step is idempotent, and the subject's key is deleted last. After a crash, the
//! next attempt therefore finds the subject again, and finishes the work.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::context::unavailable;
use kgents_audit::event::Spec;
use kgents_audit::{Position, Record};
use kgents_codecs::card::declarations::SUBJECT_LABEL;
use kgents_ports::principal::Principal;
use kgents_types::Failure;

use super::ErasedCounts;
use crate::retention::Handles;

/// Less than the default timeout of a request.
const RETRAIN_WAIT: Duration = Duration::from_secs(45);

/// A subject's entries in the trail.
#[derive(Default)]
struct Found {
    /// The events under its pseudonym.
    events: HashSet<String>,
    /// The callers under whose keys the decision history may have its text.
    callers: HashSet<String>,
    /// Its tasks, with their agents.
    tasks: HashSet<(String, String)>,
    /// The source and time of its emissions, for pheromones that earlier releases stored.
    emissions: Vec<(String, RangeInclusive<u64>)>,
}

/// Deletes the subject's data, and counts it. Blocks.
pub(super) fn destroy(handles: &Handles, subject: &str) -> Result<ErasedCounts, Failure> {
    let key = handles.subjects.get(subject).map_err(unavailable)?;
    let pseudonym = key.map(|key| key.pseudonym());
    if pseudonym.is_none() && !subject.starts_with("spiffe://") {
        return Ok(ErasedCounts::default());
    }
    let found = find(handles, subject, pseudonym.as_ref())?;
    let feedback = handles.trainer.erase(subject, &found.events)?;
    let pheromones = handles
        .pheromones
        .erase(|origin, source, at_ms| match origin {
            Some(origin) => {
                origin.caller == subject || (pseudonym.is_some() && origin.subject == pseudonym)
            }
            None => (found.emissions.iter())
                .any(|(name, during)| name == source && during.contains(&at_ms)),
        });
    let pheromones = pheromones.map_err(unavailable)?;
    let owner = Principal::parse(subject, handles.context.trust_domain()).ok();
    let owner = owner.as_ref().map(kgents_ports::ownership::caller);
    let push_configs = handles.push.erase(|key| {
        Some(&key.caller) == owner.as_ref()
            || found.tasks.contains(&(key.task.clone(), key.agent.clone()))
    })?;
    (handles.journal.chains())
        .erase(subject, handles.context.now_ms())
        .map_err(unavailable)?;
    let erasing = (handles.connections).erase(subject, |name| handles.context.login_server(name));
    let connections = tokio::runtime::Handle::current().block_on(erasing)?;
    remove_copies(handles)?;

    let mut keys = 0;
    for caller in found.callers.iter().map(String::as_str).chain([subject]) {
        keys += usize::from(
            kgents_history::Secrets::of(&handles.history_dir)
                .destroy(caller)
                .map_err(unavailable)?,
        );
    }
    keys += usize::from(handles.subjects.destroy(subject).map_err(unavailable)?);
    Ok(ErasedCounts {
        events: found.events.len(),
        feedback,
        pheromones,
        push_configs,
        connections,
        keys,
    })
}

/// Clears the stores that hold request text without recording its subject.
fn remove_copies(handles: &Handles) -> Result<(), Failure> {
    handles.reflexes.erase_request_text().map_err(unavailable)?;
    handles.store.scrub().map_err(unavailable)?;
    if handles.store.has_stale_vectors().map_err(unavailable)? {
        // First, since a training in progress could still store embeddings of deleted feedback.
        if !handles.trainer.retrain(RETRAIN_WAIT) {
            return Err(unavailable(
                "the routing model is still being trained without the erased feedback",
            )
            .hint("repeat the erasure in a minute"));
        }
        handles.store.clear_vectors().map_err(unavailable)?;
    }
    handles.routing.clear_caches()
}

fn find(handles: &Handles, subject: &str, pseudonym: Option<&String>) -> Result<Found, Failure> {
    let (directory, mut found) = (handles.registry.directory(), Found::default());
    for item in handles.log.replay(Position::START) {
        let (_, Record::Outcome(outcome)) = item.map_err(unavailable)? else {
            continue;
        };
        let spec = outcome.event.spec;
        let is_about = pseudonym.is_some() && spec.processing.subject.as_ref() == pseudonym;
        if spec.action.kind == "EMIT" && (is_about || spec.agent.svid == subject) {
            found
                .emissions
                .extend(during(&spec).map(|during| (spec.agent.name.to_string(), during)));
        }
        if !is_about {
            continue;
        }
        // A card's subject label applies only after routing. By then the history has stored the
        // text under the caller's key.
        let may_be_labelled = directory
            .agent(&spec.action.target)
            .is_none_or(|agent| agent.card.labels.contains_key(SUBJECT_LABEL));
        if may_be_labelled && spec.action.kind == "INVOKE" && spec.action.target != "mesh" {
            found.callers.insert(spec.agent.svid.into());
        }
        found.tasks.extend(
            spec.processing
                .task
                .map(|task| (task, spec.action.target.into())),
        );
        found.events.insert(outcome.event.metadata.name.into());
    }
    Ok(found)
}

/// When a request ran, in milliseconds since the epoch. Its latency is rounded down.
fn during(spec: &Spec) -> Option<RangeInclusive<u64>> {
    let began = spec
        .timestamp
        .parse::<jiff::Timestamp>()
        .ok()?
        .as_millisecond()
        .unsigned_abs();
    Some(
        began
            ..=began
                .saturating_add(spec.decision.latency_ms)
                .saturating_add(1),
    )
}
