//! `kgents router forget`: erases a caller's question text from the history and from feedback.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use kgents_audit::Keys;
use kgents_audit::erased::Tombstone;
use kgents_audit::keys::INPUT_FILE;
use kgents_backup::unaudited::Command;
use kgents_history::Secrets;
use kgents_learning::{Feedback, StoredModel};
use kgents_nucleus::HISTORY;
use kgents_records::store::Store;
use kgents_types::NucleusOperation::{ListFeedback, UndoFeedback};
use serde_json::{Value, json};

use super::Context;
use super::replay::config;
use crate::cli::ForgetArgs;
use crate::client::chain;
use crate::config::paths::STATE_FILE;
use crate::config::run::{self, Found};
use crate::exit::{Exit, Failure};
use crate::output::safe;

pub async fn run(args: &ForgetArgs, context: &Context) -> Result<Exit, Failure> {
    let caller = if args.caller.contains("://") {
        args.caller.clone()
    } else {
        let trust_domain = config(context)?.mesh.trust_domain;
        // A bare name is a user name, as in `kgents token`.
        let prefix = if args.caller.starts_with('/') {
            ""
        } else {
            "/users/"
        };
        format!("spiffe://{}{prefix}{}", trust_domain.get(), args.caller)
    };
    write_tombstone(&caller, &context.data_dir)?;
    let history = context.data_dir.join(HISTORY);
    let had_key = Secrets::of(&history).destroy(&caller).map_err(|error| {
        let message = format!("cannot destroy the key of `{caller}`: {error}");
        Failure::new(Exit::Failed, "HISTORY", message)
    })?;
    let feedback = match run::find(&context.data_dir) {
        Found::Running(_) => undo_feedback(&caller, context).await?,
        _ => erase_stored_feedback(&caller, &context.data_dir)?,
    };
    let erased = had_key || feedback > 0;
    let result = json!({ "caller": caller, "erased": erased, "feedback": feedback });
    context.output.show(&result, |_| {
        let caller = safe(&caller);
        match (erased, feedback) {
            (false, _) => format!("no question text is stored for {caller}"),
            (true, 0) => format!("erased the question text of {caller}"),
            _ => format!("erased the question text and the feedback of {caller}"),
        }
    });
    Ok(Exit::Done)
}

/// Has later restores erase the same data in their backup, and the leader audit the erasure. A mesh that
/// has never run has no backup.
fn write_tombstone(caller: &str, data_dir: &Path) -> Result<(), Failure> {
    let failure = |error: &dyn std::error::Error| {
        let message = format!("cannot record the erasure for `{caller}`: {error}");
        Failure::new(Exit::Failed, "STATE", message)
    };
    let documents = kgents_cli_base::state::open(data_dir)?.documents();
    let identity = documents.folder("identity");
    if identity
        .read(INPUT_FILE)
        .map_err(|error| failure(&error))?
        .is_none()
    {
        return Ok(());
    }
    let keys = Keys::load_or_create(identity).map_err(|error| failure(&error))?;
    let at_ms = crate::clock::now_ms();
    let hash = keys.input_hash(caller.as_bytes()).to_string();
    let tombstone = Tombstone {
        at_ms,
        caller: Some(hash.clone()),
        is_questions_only: true,
        ..Tombstone::default()
    };
    let command = Command::ForgetQuestions {
        caller: hash,
        at_ms,
    };
    tombstone
        .write(&documents)
        .and_then(|()| command.submit(&documents, at_ms))
        .map_err(|error| failure(&error))
}

/// Deletes the caller's feedback in the running mesh, and counts it.
async fn undo_feedback(caller: &str, context: &Context) -> Result<usize, Failure> {
    let mesh = context.mesh()?;
    let mut count = 0;
    // Deleting an entry brings back the one that it superseded.
    loop {
        let listing: Value = mesh.call_route(ListFeedback.route(), "", &()).await?;
        let entries = listing.get("feedback").and_then(Value::as_array);
        let ids: Vec<&str> = (entries.into_iter().flatten())
            .filter(|entry| entry.get("who").and_then(Value::as_str) == Some(caller))
            .filter_map(|entry| entry.get("id")?.as_str())
            .collect();
        if ids.is_empty() {
            return Ok(count);
        }
        for id in ids {
            let _: Value = mesh.call_route(UndoFeedback.route(), id, &()).await?;
            count += 1;
        }
    }
}

/// Deletes the caller's feedback in a stopped mesh, with the stored model, and counts it.
fn erase_stored_feedback(caller: &str, data_dir: &Path) -> Result<usize, Failure> {
    let failure = |why: String| {
        let message = format!("cannot delete the feedback of `{caller}`: {why}");
        Failure::new(Exit::Failed, "STATE", message).hint("run this where the mesh is running")
    };
    let state = kgents_cli_base::state::open(data_dir)?;
    let path = data_dir.join(STATE_FILE);
    let store = match state.tables() {
        Some(tables) => Store::in_database(tables, data_dir),
        None if path.is_file() => Store::open(&path).map_err(|error| failure(chain(&error)))?,
        None => return Ok(0),
    };
    let feedback = Feedback::open(Arc::new(store)).map_err(|error| failure(chain(&error)))?;
    if feedback.all().iter().all(|entry| entry.who != caller) {
        return Ok(0);
    }
    if state.database().is_some() {
        return Err(failure(
            "only the leader may change it in a database".to_owned(),
        ));
    }
    // First, so that repeating an interrupted command finds the feedback again.
    let cleared = StoredModel::of(&state.documents()).clear();
    cleared.map_err(|error| failure(chain(&error)))?;
    let erased = feedback.erase(caller, &HashSet::new());
    erased.map_err(|error| failure(error.message))
}
