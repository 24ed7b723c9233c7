//! Finds and deletes a data subject's data in this cluster.
//!
//! INVARIANT: every step is idempotent, and the subject's addresses and key are deleted last. After a
//! crash, the next attempt therefore finds the subject again, and finishes the work.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::callers::Callers;
use crate::context::unavailable;
use kgents_audit::event::Spec;
use kgents_audit::{AgentAuditEvent, Position, Record};
use kgents_codecs::card::declarations::SUBJECT_LABEL;
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::audit::ActionType;

use super::ErasedCounts;
use crate::retention::Handles;

/// Less than the default timeout of a request.
const RETRAIN_WAIT: Duration = Duration::from_secs(45);

/// The names under which data subjects appear.
pub(super) struct Identifiers {
    /// Their IDs, as far as these are known.
    pub ids: BTreeSet<String>,
    pub pseudonyms: BTreeSet<String>,
}

impl Identifiers {
    fn has_pseudonym(&self, pseudonym: Option<&String>) -> bool {
        pseudonym.is_some_and(|pseudonym| self.pseudonyms.contains(pseudonym))
    }
}

/// A subject's entries in the trail.
#[derive(Default)]
pub(super) struct Found {
    /// The events under its pseudonym.
    events: HashSet<String>,
    /// Those events, its own calls, and the calls that agents made for it.
    calls: HashSet<String>,
    /// The approvals of the events under its pseudonym.
    approvals: HashSet<String>,
    /// The caller and time of each call that an agent made for it.
    delegated: Vec<(String, RangeInclusive<u64>)>,
    /// The callers under whose keys the decision history may have its text.
    callers: HashSet<String>,
    /// Its tasks, with their agents.
    tasks: HashSet<(String, String)>,
    /// The source and time of its emissions, for pheromones that earlier releases stored.
    emissions: Vec<(String, RangeInclusive<u64>)>,
}

/// Deletes the subject's data, and counts it. Blocks.
pub(super) fn destroy(
    handles: &Handles,
    subject: &str,
    callers: &Callers,
) -> Result<ErasedCounts, Failure> {
    let key = handles.subjects.get(subject).map_err(unavailable)?;
    let pseudonym = key.map(|key| key.pseudonym());
    let is_known = pseudonym.is_some() || !callers.known.is_empty();
    if !is_known && callers.possible.is_empty() {
        return Ok(ErasedCounts::default());
    }
    let mut ids = &callers.known | &callers.possible;
    ids.insert(subject.to_owned());
    let subjects = Identifiers {
        ids,
        pseudonyms: pseudonym.into_iter().collect(),
    };
    let mut found = Found::default();
    if is_known {
        find(handles, &subjects, &mut found)?;
    }
    let mut counts = delete_data(handles, &subjects, &found)?;
    if is_known || counts != ErasedCounts::default() {
        remove_copies(handles)?;
    }
    let addresses = &handles.api_keys.addresses;
    // The doubtful links go too. Otherwise a repeated erasure could take the last one for hers.
    let logins = addresses.erase(|user, _, _| {
        subjects.ids.contains(user.as_str()) || callers.doubtful.contains(user)
    });
    counts.logins = logins.map_err(unavailable)?;
    counts.keys += usize::from(handles.subjects.destroy(subject).map_err(unavailable)?);
    Ok(counts)
}

/// Deletes all that is stored under the subjects' names, except their own keys.
pub(super) fn delete_data(
    handles: &Handles,
    subjects: &Identifiers,
    found: &Found,
) -> Result<ErasedCounts, Failure> {
    let mut counts = ErasedCounts {
        events: found.events.len(),
        feedback: handles.trainer.erase("", &found.calls)?,
        ..ErasedCounts::default()
    };
    let pheromones = handles
        .pheromones
        .erase(|origin, source, at_ms| match origin {
            Some(origin) => {
                subjects.ids.contains(&origin.caller)
                    || subjects.has_pseudonym(origin.subject.as_ref())
                    || is_during(&found.delegated, &origin.caller, at_ms)
            }
            None => is_during(&found.emissions, source, at_ms),
        });
    counts.pheromones = pheromones.map_err(unavailable)?;
    let principal = |id: &String| Principal::parse(id, handles.context.trust_domain()).ok();
    let owners: Vec<_> = subjects
        .ids
        .iter()
        .filter_map(principal)
        .map(|owner| kgents_ports::ownership::caller(&owner))
        .collect();
    counts.push_configs = handles.push.erase(|key| {
        owners.contains(&key.caller) || found.tasks.contains(&(key.task.clone(), key.agent.clone()))
    })?;
    counts.held_calls = handles.approvals.erase(
        |approval, subject| {
            owners.iter().any(|owner| approval.is_by_or_for(owner))
                || subjects.has_pseudonym(subject)
                || found.approvals.contains(&approval.id)
        },
        handles.context.now_ms(),
    )?;
    for id in &subjects.ids {
        counts.feedback += handles.trainer.erase(id, &HashSet::new())?;
        handles
            .journal
            .chains()
            .erase(id, handles.context.now_ms())
            .map_err(unavailable)?;
        let erasing = handles
            .connections
            .erase(id, |name| handles.context.login_server(name));
        counts.connections += tokio::runtime::Handle::current().block_on(erasing)?;
    }
    let is_hers = |id: &str| subjects.ids.contains(id);
    let masked = handles
        .reflexes
        .erase_masked_values(is_hers, &subjects.pseudonyms);
    counts.masked_values = masked.map_err(unavailable)?;
    for caller in found.callers.iter().chain(&subjects.ids) {
        counts.keys += usize::from(delete_history(handles, caller)?);
    }
    Ok(counts)
}

/// Destroys the key of a caller's text in the decision history. Returns whether there was one.
pub(super) fn delete_history(handles: &Handles, caller: &str) -> Result<bool, Failure> {
    kgents_history::Secrets::of(&handles.history_dir)
        .destroy(caller)
        .map_err(unavailable)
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

/// Adds the subjects' entries to `found`, which has the earlier ones even if the trail is damaged.
pub(super) fn find(
    handles: &Handles,
    subjects: &Identifiers,
    found: &mut Found,
) -> Result<(), Failure> {
    let mut unfinished = HashMap::new();
    for item in handles.log.replay(Position::START) {
        match item.map_err(unavailable)?.1 {
            Record::Outcome(outcome) => {
                unfinished.remove(&outcome.event.metadata.name);
                found.add(handles, subjects, *outcome.event);
            }
            Record::Intent(intent) => {
                unfinished.insert(intent.event.clone(), intent);
            }
        }
    }
    // A crash has cut these calls off, or they are running.
    for intent in unfinished.values() {
        let event = intent.interrupted_event(handles.context.cluster());
        found.add(handles, subjects, event);
    }
    Ok(())
}

impl Found {
    fn add(&mut self, handles: &Handles, subjects: &Identifiers, event: AgentAuditEvent) {
        let chain = event.metadata.chain.as_ref();
        let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
        let is_delegated = origin.is_some_and(|origin| subjects.ids.contains(origin.svid.as_str()));
        let name = event.metadata.name.to_string();
        let spec = event.spec;
        let is_own = subjects.ids.contains(spec.agent.svid.as_str());
        let is_about = subjects.has_pseudonym(spec.processing.subject.as_ref());
        if spec.action.kind == ActionType::Emit && (is_about || is_own) {
            self.emissions
                .extend(during(&spec).map(|during| (spec.agent.name.to_string(), during)));
        }
        if is_about || is_own || is_delegated {
            self.calls.insert(name.clone());
        }
        if is_delegated {
            let caller = spec.agent.svid.to_string();
            self.delegated
                .extend(during(&spec).map(|during| (caller.clone(), during)));
            // The history has the text under the key of the calling agent.
            self.callers.insert(caller);
        }
        if is_about || is_delegated {
            let task = spec.processing.task.clone();
            self.tasks
                .extend(task.map(|task| (task, spec.action.target.to_string())));
        }
        if !is_about {
            return;
        }
        self.approvals.extend(spec.action.approval.clone());
        // A card's subject label applies only after routing. By then the history has stored the
        // text under the caller's key.
        let directory = handles.registry.directory();
        let may_be_labelled = directory
            .agent(&spec.action.target)
            .is_none_or(|agent| agent.card.labels.contains_key(SUBJECT_LABEL));
        if may_be_labelled && spec.action.kind == ActionType::Invoke && spec.action.target != "mesh"
        {
            self.callers.insert(spec.agent.svid.into());
        }
        self.events.insert(name);
    }
}

fn is_during(calls: &[(String, RangeInclusive<u64>)], caller: &str, at_ms: u64) -> bool {
    let mut calls = calls.iter();
    calls.any(|(name, during)| name == caller && during.contains(&at_ms))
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
