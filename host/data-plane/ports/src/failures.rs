//! Failures that every adapter reports alike.

use kgents_types::{Cause, Failure, FailureKind};
use std::any::Any;
use std::panic::Location;
use tokio::task::JoinError;

/// The hint of a call that an agent did not answer in time.
pub const RAISE_TIMEOUT: &str =
    "if it needs longer, raise the `timeout` in its card, or `upstreams.timeout` in mesh.yaml";

/// The failure for a state that the code should never reach. Logs the caller's location, so call
/// it only once that state is reached. Write `|| bug()`: passed by name, it logs a place in `core`.
#[track_caller]
pub fn bug() -> Failure {
    let location = Location::caller();
    tracing::error!(%location, "internal error; this is a bug in kgents");
    Failure::new(
        FailureKind::Internal,
        "internal error; see the mesh's log for details",
    )
}

/// The failure of a request that shutdown aborts.
pub fn stopping() -> Failure {
    Failure::new(FailureKind::Unavailable, "the mesh is shutting down")
}

/// The failure of a request whose code panicked with `payload`. Logs the panic's message.
pub fn panicked(payload: Box<dyn Any + Send>) -> Failure {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let text = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
    let failure = Failure::new(FailureKind::Internal, "internal error: the mesh panicked")
        .hint("this is a bug in kgents; report it with the panic in the mesh's log")
        .caused_by(Cause::Panic)
        .with_detail(text.unwrap_or("a panic without a message"));
    let panic = failure.detail.as_deref();
    tracing::error!(panic, "a request panicked; this is a bug in kgents");
    failure
}

/// The failure of a task that did not end: it panicked, or the runtime is shutting down.
pub fn interrupted(error: JoinError) -> Failure {
    error.try_into_panic().map_or_else(|_| stopping(), panicked)
}

/// Runs `work` on the blocking pool.
///
/// # Errors
/// Its own, `Internal` if it panics, or `Unavailable` when the runtime is shutting down.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(interrupted)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::runtime::Builder;

    /// Returns the result of `work`, and what it has logged on this thread.
    fn with_log<T>(work: impl FnOnce() -> T) -> (T, String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(Arc::new(file.reopen().unwrap()))
            .finish();
        let result = tracing::subscriber::with_default(subscriber, work);
        (result, std::fs::read_to_string(file.path()).unwrap())
    }

    #[test]
    fn a_bug_logs_the_location_of_its_caller() {
        let ((failure, line), log) = with_log(|| (bug(), line!()));
        assert_eq!(failure.kind, FailureKind::Internal);
        let location = format!("location={}:{line}:", file!());
        assert!(log.contains(&location), "{log}");
    }

    #[test]
    fn a_panic_in_blocking_work_is_an_internal_error() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let work = blocking::<()>(|| panic!("broken work"));
        let (result, log) = with_log(|| runtime.block_on(work));
        let failure = result.unwrap_err();
        assert_eq!(failure.kind, FailureKind::Internal);
        assert_eq!(failure.cause(), Some(Cause::Panic));
        assert_eq!(failure.detail.as_deref(), Some("broken work"));
        assert!(log.contains("broken work"), "{log}");
    }

    #[test]
    fn blocking_work_is_unavailable_after_shutdown() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);
        let (result, _) = with_log(|| handle.block_on(blocking(|| Ok(()))));
        assert_eq!(result.unwrap_err().kind, FailureKind::Unavailable);
    }
}
