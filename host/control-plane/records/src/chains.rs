//! Stores the chains of open tasks and the stopped requests, so that both outlast a restart.
//!
//! Chains are written in the background, and a crash loses those of the last moment. An ended chain
//! that comes back does no harm, since its agent is asked about the task before it is used.

use std::sync::Arc;

use kgents_ports::delegation::{CallRecord, OpenCalls};

use crate::store::{Error, Store};

const TASK: &str = "task/";
const STOPPED: &str = "stopped/";
/// A stop outlasts every chain of its request: `delegation.max_age` is at most a day.
const STOPPED_FOR_MS: u64 = 25 * 60 * 60 * 1000;

/// Loads the stored rows into `calls`. Blocks.
pub fn load(store: &Store, calls: &Arc<OpenCalls>) -> Result<(), Error> {
    for (key, row) in store.chains()? {
        let loaded = match key.strip_prefix(STOPPED) {
            Some(request) => serde_json::from_slice(&row).map(|at_ms| {
                calls.change_stopped(|stopped| stopped.extend([(request.to_owned(), at_ms)]));
            }),
            None => serde_json::from_slice(&row).map(|it: CallRecord| drop(calls.restore(it))),
        };
        if let Err(error) = loaded {
            tracing::warn!(%error, "cannot read a stored chain; its agent's calls lose their caller");
        }
    }
    drop(calls.take_changes());
    Ok(())
}

/// Stops a request, durably. It is stopped in this process even if the write fails. Blocks.
pub fn stop(store: &Store, calls: &OpenCalls, request: &str, now_ms: u64) -> Result<(), Error> {
    calls.change_stopped(|stopped| stopped.extend([(request.to_owned(), now_ms)]));
    let row = now_ms.to_string().into_bytes();
    store.change_chains(&[(format!("{STOPPED}{request}"), Some(row))])
}

/// Writes what has changed, and forgets old stops. After a failure the next call retries. Blocks.
pub fn save(store: &Store, calls: &OpenCalls, now_ms: u64) -> Result<(), Error> {
    let changes = calls.take_changes();
    let mut expired = calls.stopped();
    expired.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) > STOPPED_FOR_MS);
    let tasks = changes.iter().map(|(token, record)| {
        let row = record.as_ref().and_then(|it| serde_json::to_vec(it).ok());
        (format!("{TASK}{}", token.text()), row)
    });
    let stops = expired.keys().map(|it| (format!("{STOPPED}{it}"), None));
    let rows: Vec<_> = tasks.chain(stops).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let written = store.change_chains(&rows);
    match written {
        Ok(()) => calls.change_stopped(|all| all.retain(|it, _| !expired.contains_key(it))),
        Err(_) => calls.restore_changes(changes.iter().map(|(token, _)| *token)),
    }
    written
}
