//! Aborts requests in flight when the mesh shuts down.

use super::Exchange;
use kgents_types::{Failure, FailureKind};
use tokio::sync::watch;

/// Whether it has come.
pub(super) struct Stop(watch::Sender<bool>);

impl Default for Stop {
    fn default() -> Self {
        Self(watch::Sender::new(false))
    }
}

impl Exchange {
    /// Cuts off what is under way, and what still comes, but for changes of the mesh itself:
    /// callers are told `Unavailable`, and that is recorded.
    pub fn cut_off(&self) {
        self.0.stop.0.send_replace(true);
    }

    /// Resolves when what is under way is cut off.
    pub(super) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stop = self.0.stop.0.subscribe();
        async move {
            // It is as good as true when nobody can say so any more.
            let _ = stop.wait_for(|stop| *stop).await;
        }
    }
}

/// What whoever is cut off is told.
pub(super) fn stopping() -> Failure {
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
