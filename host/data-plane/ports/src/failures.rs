//! Failures that every adapter reports alike.

use kgents_types::{Failure, FailureKind};

/// The failure for a state that the code should never reach.
pub fn bug() -> Failure {
    Failure::new(
        FailureKind::Internal,
        "internal error; see the mesh's log for details",
    )
}

/// The failure of a request that shutdown aborts.
pub fn stopping() -> Failure {
    Failure::new(FailureKind::Unavailable, "the mesh is shutting down")
}

/// Runs `work` on the blocking pool.
///
/// # Errors
/// Its own, or `Unavailable` when the runtime is shutting down.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        tracing::error!(%error, "a blocking task was interrupted");
        stopping()
    })?
}
