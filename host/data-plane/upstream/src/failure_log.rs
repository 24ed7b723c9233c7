//! Logs failed requests with their text for the operator, at a bounded rate.

use kgents_types::Failure;
use quick_cache::sync::Cache;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The shortest time between two lines for one callee and cause.
const INTERVAL: Duration = Duration::from_secs(60);
/// Enough for every agent of a large mesh.
const KEYS_MAX: usize = 16_384;

/// When each callee and cause was last logged.
static LOGGED: LazyLock<Cache<(String, &'static str), Instant>> =
    LazyLock::new(|| Cache::new(KEYS_MAX));

/// Logs a failed request to `callee`, unless the same cause was logged for it in the last minute.
pub fn log_failure(callee: &str, failure: &Failure) {
    let cause = failure.cause().map_or(failure.kind.code(), |it| it.code());
    let key = (callee.to_owned(), cause);
    if LOGGED.get(&key).is_some_and(|at| at.elapsed() < INTERVAL) {
        return;
    }
    LOGGED.insert(key, Instant::now());
    // The message of an agent's own error can hold content.
    let problem = failure.agent_error.is_none().then_some(&failure.message);
    let detail = failure.detail.as_deref();
    tracing::warn!(callee, cause, problem, detail, "an upstream request failed");
}
