//! Deletes the data of erased subjects that a backup has brought back.
//!
//! The restore has already destroyed their keys. This runs before the mesh serves or trains, and every
//! step is idempotent.

use std::collections::{BTreeSet, HashSet};

use kgents_audit::erased::Erased;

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
