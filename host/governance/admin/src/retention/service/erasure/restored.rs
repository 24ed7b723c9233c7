//! Deletes the data of erased subjects that a backup has brought back, and the data that no erasure
//! could find after a loss of audit records.
//!
//! The restore has already destroyed their keys. This runs before the mesh serves or trains, and every
//! step is idempotent.

use std::collections::{BTreeSet, HashMap, HashSet};

use kgents_audit::erased::{self, Erased};
use kgents_audit::{Position, Record};

use kgents_audit::event::read_timestamp;
use kgents_types::Failure;

use super::callers::known_callers;
use super::destroy::{Found, Identifiers, delete_data, delete_history, find};
use crate::context::unavailable;
use crate::retention::Handles;

/// Blocks.
pub(in crate::retention) fn erase_again(handles: &Handles, erased: &Erased) -> Result<(), Failure> {
    if *erased == Erased::default() {
        return Ok(());
    }
    let mut callers = BTreeSet::new();
    if !erased.callers.is_empty() || !erased.questions.is_empty() {
        callers = known_callers(handles);
    }
    let matching = |hashes: &BTreeSet<String>| -> BTreeSet<String> {
        let is_erased = |id: &&String| hashes.contains(&*handles.log.input_hash(id.as_bytes()));
        callers.iter().filter(is_erased).cloned().collect()
    };
    for caller in matching(&erased.questions) {
        handles.trainer.erase(&caller, &HashSet::new())?;
        delete_history(handles, &caller)?;
    }
    let subjects = Identifiers {
        ids: matching(&erased.callers),
        pseudonyms: erased.pseudonyms.clone(),
    };
    let mut found = Found::default();
    if let Err(failure) = find(handles, &subjects, &mut found) {
        tracing::error!(
            problem = failure.message,
            "cannot find the events of erased subjects; deleting all routing feedback instead"
        );
        delete_all_feedback(handles)?;
    }
    delete_data(handles, &subjects, &found)?;
    if !erased.pseudonyms.is_empty() || !erased.callers.is_empty() {
        handles.reflexes.erase_request_text().map_err(unavailable)?;
    }
    handles.store.scrub().map_err(unavailable)
}

/// Only its event links feedback to a data subject. So if the mesh has had subjects, this deletes the
/// feedback whose event the log lacks, unless that has expired. Blocks.
pub(in crate::retention) fn delete_untraceable_feedback(handles: &Handles) -> Result<(), Failure> {
    let documents = handles.context.state.documents();
    let list = |folder| documents.folder(folder).list().map_err(unavailable);
    if list("subjects")?.is_empty() && list(erased::FOLDER)?.is_empty() {
        return Ok(());
    }
    // Deleting an entry brings back the one that it superseded.
    loop {
        let count = handles
            .trainer
            .erase("", &feedback_without_event(handles))?;
        if count == 0 {
            return handles.store.scrub().map_err(unavailable);
        }
        tracing::warn!(
            count,
            "deleted routing feedback whose audit events are lost"
        );
    }
}

fn feedback_without_event(handles: &Handles) -> HashSet<String> {
    let feedback = handles.trainer.feedback().into_iter();
    let mut times: HashMap<_, _> = feedback.map(|entry| (entry.id, entry.when_ms)).collect();
    let mut expired_until_ms = None;
    let has_expired = handles
        .log
        .segments()
        .first()
        .is_some_and(|it| it.first > 0);
    for (_, record) in handles.log.replay(Position::START).map_while(Result::ok) {
        times.remove(record.event());
        if let Record::Outcome(outcome) = record
            && has_expired
            && expired_until_ms.is_none()
            && outcome.event.spec.action.kind != kgents_audit::ActionType::Gap
        {
            expired_until_ms = read_timestamp(&outcome.event.spec.timestamp);
        }
    }
    times.retain(|_, when_ms| Some(*when_ms) >= expired_until_ms);
    times.into_keys().collect()
}

fn delete_all_feedback(handles: &Handles) -> Result<(), Failure> {
    // Deleting an entry brings back the one that it superseded.
    loop {
        let feedback = handles.trainer.feedback().into_iter();
        let ids: HashSet<_> = feedback.map(|entry| entry.id).collect();
        if handles.trainer.erase("", &ids)? == 0 {
            return Ok(());
        }
    }
}
